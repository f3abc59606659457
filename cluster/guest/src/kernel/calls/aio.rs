//! The calls of Linux AIO. They check and queue requests, which `requests` carries out.

mod requests;

use std::collections::VecDeque;

use afterimage_disk::fs::SyncMode;
use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{CallError, Handled, SUCCESS, require};
use crate::data_dir::PAGE;
use crate::kernel::{Kernel, NEVER, State, Wait};
use crate::objects::ObjectId;
use crate::tracee::Tracee;
use requests::{Request, Step};

/// The default of `fs.aio-max-nr`.
const EVENTS_MAX: u64 = 65536;
/// Linux gives a context twice the room that it was asked for, and at least about this much.
const ROOM_MIN: usize = 128;
const READ: u16 = 0;
const WRITE: u16 = 1;
const SYNC: u16 = 2;
const SYNC_DATA: u16 = 3;
const POLL: u16 = 5;
const READ_VECTOR: u16 = 7;
const WRITE_VECTOR: u16 = 8;
const HAS_EVENTFD: u32 = 1;

/// A `struct io_event`: the program's tag, the address of the control block, the result, and 0.
type Completion = [u64; 4];

/// The contexts and requests of a machine.
#[derive(Default)]
pub struct Aio {
    contexts: Vec<AioContext>,
    /// A request outlives its process, as in Linux.
    requests: Vec<Request>,
    /// The number of contexts that were ever set up.
    setups: u64,
}

struct AioContext {
    /// Unlike the address, it is never used again.
    serial: u64,
    process: Tracee,
    /// The program's name for the context.
    address: u64,
    /// The number of requests that may be in flight or unreaped.
    room: usize,
    completions: VecDeque<Completion>,
}

/// A `struct iocb`.
struct ControlBlock {
    tag: u64,
    transfer_flags: c_int,
    operation: u16,
    descriptor: u64,
    buffer_at: u64,
    count: u64,
    offset: u64,
    reserved: u64,
    eventfd: Option<u64>,
}

impl ControlBlock {
    fn decode(words: [u64; 8]) -> ControlBlock {
        let [
            tag,
            key_and_flags,
            command,
            buffer_at,
            count,
            offset,
            reserved,
            notification,
        ] = words;
        ControlBlock {
            tag,
            transfer_flags: (key_and_flags >> 32) as c_int,
            operation: command as u16,
            descriptor: command >> 32,
            buffer_at,
            count,
            offset,
            reserved,
            eventfd: (notification as u32 & HAS_EVENTFD != 0).then_some(notification >> 32),
        }
    }
}

impl Aio {
    /// The contexts end with the memory of their process.
    pub fn forget_process(&mut self, process: Tracee) {
        self.contexts.retain(|context| context.process != process);
    }

    fn in_flight(&self, context: u64) -> impl Iterator<Item = &Request> {
        self.requests
            .iter()
            .filter(move |request| request.context == context)
    }
}

impl Kernel<'_> {
    pub(super) fn set_up_aio(&mut self, call: Call) -> Handled {
        let (events, result_at) = (u64::from(call.args[0] as c_uint), call.args[1]);
        require(
            self.memory().get::<u64>(result_at)? == 0 && events > 0,
            Errno::INVAL,
        )?;
        require(events <= EVENTS_MAX, Errno::AGAIN)?;
        // Libraries look for a ring of completions at this address. Without its magic number, they
        // make the system call instead.
        let flags = (MAP_PRIVATE | MAP_ANONYMOUS) as u64;
        let map = [0, PAGE as u64, PROT_READ as u64, flags, u64::MAX, 0];
        let address = self.real(SYS_mmap, map)?.cast_unsigned();
        self.memory().put(result_at, address)?;
        let process = self.thread().process;
        let aio = &mut self.system.aio;
        aio.setups += 1;
        aio.contexts.push(AioContext {
            serial: aio.setups,
            process,
            address,
            room: ROOM_MIN.max(2 * events as usize),
            completions: VecDeque::new(),
        });
        SUCCESS
    }

    /// The index of the current process's context with this address.
    fn aio_context(&mut self, address: u64) -> Result<usize, Errno> {
        let process = self.thread().process;
        let mut contexts = self.system.aio.contexts.iter();
        let index =
            contexts.position(|context| context.process == process && context.address == address);
        index.ok_or(Errno::INVAL)
    }

    /// Waits for the requests in flight, and no signal interrupts that.
    pub(super) fn destroy_aio(&mut self, call: Call) -> Handled {
        let address = call.args[0];
        let index = self.aio_context(address)?;
        let aio = &self.system.aio;
        let in_flight = aio.in_flight(aio.contexts[index].serial);
        if let Some(due_ns) = in_flight.map(|request| request.due_ns).max() {
            let end_ns = due_ns.max(self.now_ns() + 1);
            self.thread().await_sync(end_ns);
            return Ok(State::Called);
        }
        self.system.aio.contexts.remove(index);
        self.wake_aio_waiters();
        self.real(SYS_munmap, [address, PAGE as u64, 0, 0, 0, 0])
            .and(SUCCESS)
    }

    /// Linux can't cancel a request for a regular file.
    pub(super) fn cancel_aio(&mut self, call: Call) -> Handled {
        self.memory().get::<[u64; 2]>(call.args[1])?;
        Err(Errno::INVAL.into())
    }

    /// Stops at the first bad request, whose error counts only if it is the first of all.
    pub(super) fn submit_aio(&mut self, call: Call) -> Handled {
        let [address, count, list_at, ..] = call.args;
        require(count.cast_signed() >= 0, Errno::INVAL)?;
        let context = self.aio_context(address)?;
        for submitted in 0..count {
            match self.submit_request(context, list_at.wrapping_add(8 * submitted)) {
                Err(CallError::Errno(_)) if submitted > 0 => {
                    return Ok(State::Returns(submitted.cast_signed()));
                }
                result => result?,
            }
        }
        Ok(State::Returns(count.cast_signed()))
    }

    fn submit_request(&mut self, context: usize, pointer_at: u64) -> Handled<()> {
        let block_at = self.memory().get(pointer_at)?;
        let block = ControlBlock::decode(self.memory().get(block_at)?);
        require(
            block.reserved == 0 && block.count.cast_signed() >= 0,
            Errno::INVAL,
        )?;
        let aio = &self.system.aio;
        let AioContext {
            serial,
            room,
            ref completions,
            ..
        } = aio.contexts[context];
        require(
            aio.in_flight(serial).count() + completions.len() < room,
            Errno::AGAIN,
        )?;
        self.opened(block.descriptor)?;
        let eventfd = block
            .eventfd
            .map(|descriptor| self.eventfd(descriptor))
            .transpose()?;
        let step = match block.operation {
            READ | READ_VECTOR | WRITE | WRITE_VECTOR => self.submit_transfer(&block)?,
            SYNC | SYNC_DATA => self.submit_sync(&block)?,
            POLL => return self.refuse("IOCB_CMD_POLL", Errno::INVAL),
            _ => return Err(Errno::INVAL.into()),
        };
        self.schedule(Request {
            context: serial,
            tag: block.tag,
            block_at,
            eventfd,
            step,
            due_ns: 0,
            is_sync_early: false,
        });
        Ok(())
    }

    fn eventfd(&mut self, descriptor: u64) -> Handled<ObjectId> {
        self.opened(descriptor)?;
        let object = self.object(descriptor);
        Ok(object
            .filter(|object| self.hardware.objects.is_counter(*object))
            .ok_or(Errno::INVAL)?)
    }

    fn require_regular_file(&mut self, descriptor: u64) -> Handled<()> {
        if self.file_type(descriptor)? != S_IFREG {
            return self.refuse("AIO on anything but a regular file", Errno::INVAL);
        }
        Ok(())
    }

    fn submit_sync(&mut self, block: &ControlBlock) -> Handled<Step> {
        let unused = block.buffer_at | block.count | block.offset;
        require(unused == 0 && block.transfer_flags == 0, Errno::INVAL)?;
        self.require_regular_file(block.descriptor)?;
        Ok(Step::Sync {
            opened: self.opened(block.descriptor)?,
            mode: if block.operation == SYNC {
                SyncMode::All
            } else {
                SyncMode::Data
            },
            written: None,
        })
    }

    /// The errors of the filesystem itself, such as for a bad alignment, come as completions.
    fn submit_transfer(&mut self, block: &ControlBlock) -> Handled<Step> {
        self.require_regular_file(block.descriptor)?;
        let opened = self.opened(block.descriptor)?;
        let is_write = matches!(block.operation, WRITE | WRITE_VECTOR);
        require(
            if is_write {
                opened.is_writable()
            } else {
                opened.is_readable()
            },
            Errno::BADF,
        )?;
        let buffers = match block.operation {
            READ | WRITE => vec![[block.buffer_at, block.count]],
            _ => self.memory().buffers(block.buffer_at, block.count)?,
        };
        let transfer = self.new_transfer(opened, buffers, block.offset, block.transfer_flags)?;
        Step::or_failure(self.begin_transfer(transfer, is_write))
    }

    /// `io_getevents` and `io_pgetevents`.
    pub(super) fn reap_aio(&mut self, Call { number, args }: Call) -> Handled {
        let [
            address,
            count_min,
            count_max,
            events_at,
            timeout_at,
            signals_at,
        ] = args;
        let timeout_ns = self.memory().duration_ns(timeout_at, 1)?.unwrap_or(NEVER);
        let mut mask_at = 0;
        if number != SYS_io_getevents && signals_at != 0 {
            let mask_len;
            [mask_at, mask_len] = self.memory().get(signals_at)?;
            require(mask_at == 0 || mask_len == 8, Errno::INVAL)?;
        }
        let index = self.aio_context(address)?;
        require(
            (0..=count_max.cast_signed()).contains(&count_min.cast_signed()),
            Errno::INVAL,
        )?;
        let (now_ns, memory) = (self.now_ns(), self.memory());
        let until_ns = *self
            .thread()
            .deadline_ns
            .get_or_insert(now_ns.saturating_add(timeout_ns));
        let completions = &mut self.system.aio.contexts[index].completions;
        if completions.len() < count_min as usize && now_ns < until_ns {
            let seen = self.hardware.objects.changes();
            return self.wait(
                Wait::Objects {
                    seen,
                    restarts: false,
                    mask_at,
                },
                Some(until_ns),
            );
        }
        let count = completions.len().min(count_max as usize);
        memory.write(
            events_at,
            bytemuck::cast_slice(&completions.make_contiguous()[..count]),
        )?;
        completions.drain(..count);
        Ok(State::Returns(count as i64))
    }

    fn wake_aio_waiters(&mut self) {
        for thread in &mut self.system.threads {
            let number = thread.registers.orig_rax.cast_signed();
            if matches!(thread.state, State::Waits(_))
                && [SYS_io_getevents, super::SYS_IO_PGETEVENTS].contains(&number)
            {
                // Its deadline is kept apart, and so survives this.
                thread.due_ns = 0;
            }
        }
    }
}
