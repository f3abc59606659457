//! Carries out the requests of Linux AIO while their programs go on.
//!
//! A request takes up to three steps: the transfer, the sync and the completion. The seed chooses
//! when each step is due, so requests overtake each other on the disk and again in their completions.

use std::io;
use std::ops::Range;

use afterimage_disk::disk::is_injected;
use afterimage_disk::fs::SyncMode;
use libc::{O_APPEND, O_DIRECT};

use super::Aio;
use crate::data_dir::DataDir;
use crate::interface::GuestError;
use crate::kernel::Kernel;
use crate::kernel::calls::files::Opened;
use crate::kernel::calls::syncs::EARLY_SYNC_EVERY;
use crate::kernel::calls::transfers::{Transfer, read_bytes};
use crate::kernel::calls::{CallError, Handled};
use crate::memory::Memory;
use crate::objects::ObjectId;

/// Each step waits up to this long in the queues of the kernel and the device.
const QUEUE_NS: u64 = 200_000;
/// One step in this many also waits for as long as a sync takes, and so can miss a later sync.
const SLOW_STEP_EVERY: u64 = 8;

pub(super) struct Request {
    /// The serial number of its context.
    pub context: u64,
    pub tag: u64,
    pub block_at: u64,
    pub eventfd: Option<ObjectId>,
    pub step: Step,
    pub due_ns: u64,
    /// Its sync takes effect at once, and the completion waits for the time that the sync takes.
    pub is_sync_early: bool,
}

/// What a request does next.
pub(super) enum Step {
    Read(Transfer),
    Write {
        transfer: Transfer,
        /// The buffers' bytes at the submission. Linux pins the pages, so they may be unmapped.
        submitted: Vec<u8>,
    },
    Sync {
        opened: Opened,
        mode: SyncMode,
        /// The bytes of a write with `O_DSYNC`, or `None` for the whole file.
        written: Option<Range<u64>>,
    },
    /// With a count, or a negated error.
    Complete(i64),
}

impl Step {
    /// An error for the program ends the request.
    pub fn or_failure(step: Handled<Step>) -> Handled<Step> {
        match step {
            Err(CallError::Errno(errno)) => Ok(Step::Complete(-i64::from(errno.raw_os_error()))),
            step => step,
        }
    }
}

impl Aio {
    pub fn next_due_ns(&self) -> Option<u64> {
        self.requests.iter().map(|request| request.due_ns).min()
    }

    pub fn move_requests(&mut self, due_ns: impl Fn(u64) -> u64) {
        for request in &mut self.requests {
            request.due_ns = due_ns(request.due_ns);
        }
    }

    /// The end of a process does not take back what the device has been given. After a power cut,
    /// these writes are kept or lost like any that are not synced.
    pub fn finish_writes(&mut self, data: &DataDir) -> io::Result<()> {
        self.requests.sort_by_key(|request| request.due_ns);
        for request in self.requests.drain(..) {
            if let Step::Write {
                transfer,
                submitted,
            } = request.step
                && let Some(file) = &transfer.opened.file
                && let Err(error) = data.write(
                    file,
                    &transfer.opened.real,
                    &submitted,
                    transfer.offset,
                    true,
                )?
            {
                // No program is left that could be told of a fault.
                let is_fault =
                    is_injected(&error) || data.disk.crash_fired() || data.disk.is_read_only();
                if !is_fault && error.kind() != io::ErrorKind::FileTooLarge {
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

impl Kernel<'_> {
    /// As in Linux, only a direct transfer is left for later, and an append never is.
    pub(super) fn begin_transfer(
        &mut self,
        mut transfer: Transfer,
        is_write: bool,
    ) -> Handled<Step> {
        let is_deferred = transfer.opened.has(O_DIRECT) && !transfer.opened.has(O_APPEND);
        let step = match (transfer.len(), is_write) {
            (0, _) => return Ok(Step::Complete(0)),
            (_, true) => {
                let submitted = self.check_write(&mut transfer)?;
                Step::Write {
                    transfer,
                    submitted,
                }
            }
            (_, false) => {
                self.check_read(&transfer)?;
                Step::Read(transfer)
            }
        };
        if is_deferred {
            return Ok(step);
        }
        self.take_step(step, Some(self.memory()))
    }

    /// Puts a request in flight, and chooses when its next step is due.
    pub(super) fn schedule(&mut self, mut request: Request) {
        let mut delay_ns = self.hardware.rng.below(QUEUE_NS);
        let mut disk_ns = |is_sync| (self.disk_us)(is_sync) * 1000;
        if self.hardware.rng.below(SLOW_STEP_EVERY) == 0 {
            delay_ns += disk_ns(true);
        }
        delay_ns += match request.step {
            Step::Read(_) | Step::Write { .. } => disk_ns(false),
            Step::Sync { .. } if self.hardware.rng.below(EARLY_SYNC_EVERY) == 0 => {
                request.is_sync_early = true;
                0
            }
            Step::Sync { .. } => disk_ns(true),
            Step::Complete(_) if request.is_sync_early => disk_ns(true),
            Step::Complete(_) => 0,
        };
        request.due_ns = self.now_ns() + delay_ns;
        self.system.aio.requests.push(request);
    }

    /// Takes the steps that are due, up to the first that uses the simulated disk.
    pub(in crate::kernel) fn advance_aio(&mut self) -> Result<(), GuestError> {
        while !self.system.has_used_disk
            && let Some(due_ns) = self
                .system
                .aio
                .next_due_ns()
                .filter(|ns| *ns <= self.now_ns())
        {
            let aio = &mut self.system.aio;
            let index = aio
                .requests
                .iter()
                .position(|request| request.due_ns == due_ns);
            let request = aio.requests.remove(index.expect("a request is due then"));
            if let Step::Complete(result) = request.step {
                self.complete(&request, result);
                continue;
            }
            let context = aio
                .contexts
                .iter()
                .find(|context| context.serial == request.context);
            let memory = context.map(|context| context.process.memory());
            match Step::or_failure(self.take_step(request.step, memory)) {
                Ok(step) => self.schedule(Request { step, ..request }),
                Err(CallError::Fatal(error)) => return Err(error),
                // The power is off, so the request never completes.
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the next step. `memory` is `None` once the program has ended.
    fn take_step(&mut self, step: Step, memory: Option<Memory>) -> Handled<Step> {
        match step {
            Step::Read(transfer) => {
                let bytes = read_bytes(&transfer.opened, transfer.offset, transfer.len())?;
                if let Some(memory) = memory {
                    memory.scatter(&transfer.buffers, &bytes)?;
                }
                Ok(Step::Complete(bytes.len() as i64))
            }
            Step::Write {
                transfer,
                submitted,
            } => {
                // The device reads the buffers only now, so a program must not reuse them earlier.
                let current = memory.and_then(|memory| transfer.gather(memory).ok());
                let bytes = &current.as_ref().unwrap_or(&submitted)[..submitted.len()];
                self.write_for_request(transfer.opened, bytes, transfer.offset)
            }
            Step::Sync {
                opened,
                mode,
                written,
            } => {
                let count = written.as_ref().map_or(0, |bytes| bytes.end - bytes.start);
                if let Some(file) = &opened.file {
                    self.sync_file(file, &opened.path(), mode, written)?;
                } else {
                    self.sync_outside(&opened, mode)?;
                }
                Ok(Step::Complete(count.cast_signed()))
            }
            Step::Complete(_) => Ok(step),
        }
    }

    fn write_for_request(&mut self, opened: Opened, bytes: &[u8], offset: u64) -> Handled<Step> {
        let Some(file) = &opened.file else {
            // The file is in the machine's own memory, like those of `/tmp`.
            let count = rustix::io::pwrite(&opened.real, bytes, offset)?;
            self.follow_write(&opened, offset, count as u64)?;
            return Ok(Step::Complete(count as i64));
        };
        let earlier_stores = self.write_back_small_maps();
        self.disk_result(earlier_stores)?;
        let count = self.write_bytes(file, &opened, bytes, offset)?;
        Ok(match opened.sync_mode() {
            Some(mode) => Step::Sync {
                opened,
                mode,
                written: Some(offset..offset + count),
            },
            None => Step::Complete(count.cast_signed()),
        })
    }

    fn complete(&mut self, request: &Request, result: i64) {
        let mut contexts = self.system.aio.contexts.iter_mut();
        if let Some(context) = contexts.find(|context| context.serial == request.context) {
            let completion = [request.tag, request.block_at, result.cast_unsigned(), 0];
            context.completions.push_back(completion);
            self.wake_aio_waiters();
        }
        if let Some(eventfd) = request.eventfd {
            self.hardware.objects.increment(eventfd);
        }
    }
}
