//! Linux AIO: reads the writes that `io_submit` was given, and follows their completions.
//!
//! The mount finishes a write inside `io_submit`. A real filesystem does so only for a buffered
//! write: a direct write may be in flight until the program collects its completion. If the program
//! goes on before that, the recording shows an order that nothing guarantees.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;

use afterimage_syscalls::Caller;
use fuser::INodeNo;

use super::raw_syncs::identify;
use super::threads::Syscall;
use crate::lock;

/// Offsets in `struct iocb`.
const OPCODE: usize = 16;
const DESCRIPTOR: usize = 20;
const BUFFER: usize = 24;
const COUNT: usize = 32;
const OFFSET: usize = 40;

const IOCB_CMD_PWRITE: u16 = 1;
const IOCB_CMD_PWRITEV: u16 = 8;

/// A write in the arguments of `io_submit`.
#[derive(Clone, Copy, PartialEq)]
pub struct Iocb {
    pub address: u64,
    pub offset: u64,
    pub len: u64,
    descriptor: u32,
}

impl Iocb {
    /// `None` if there is no write at this address.
    pub fn read(caller: &Caller, address: u64) -> Option<Iocb> {
        let mut bytes = [0; OFFSET + 8];
        caller.read(address, &mut bytes)?;
        let word = |at: usize| bytes[at..].first_chunk().copied().map(u64::from_ne_bytes);
        let len = match u16::from_ne_bytes(*bytes[OPCODE..].first_chunk()?) {
            IOCB_CMD_PWRITE => word(COUNT)?,
            IOCB_CMD_PWRITEV => caller.vectors_len(word(BUFFER)?, word(COUNT)?)?,
            _ => return None,
        };
        Some(Iocb {
            address,
            offset: word(OFFSET)?,
            len,
            descriptor: u32::from_ne_bytes(*bytes[DESCRIPTOR..].first_chunk()?),
        })
    }

    pub fn is_for(&self, caller: &Caller, ino: INodeNo) -> bool {
        identify(&caller.descriptor(self.descriptor.into())).is_ok_and(|(_, of)| of == ino)
    }
}

/// The writes of a thread's `io_submit` that have not begun. The kernel takes them in order.
#[derive(Default)]
pub struct Batch {
    call: Option<Syscall>,
    waiting: VecDeque<Iocb>,
}

impl Batch {
    /// Takes the next write of `call` that fits. Those before it went to other filesystems.
    pub fn next(
        &mut self,
        caller: &Caller,
        call: Syscall,
        fits: impl Fn(&Iocb) -> bool,
    ) -> Option<Iocb> {
        // The rest of an earlier call with equal arguments may still be here.
        let is_current = |iocb: &Iocb| Iocb::read(caller, iocb.address) == Some(*iocb);
        if self.call.replace(call) == Some(call)
            && let Some(iocb) = self.take(&fits).filter(is_current)
        {
            return Some(iocb);
        }
        let [_, count, list, ..] = call.arguments;
        let addresses = (0..count).map_while(|index| caller.word(list + 8 * index));
        self.waiting = addresses.filter_map(|at| Iocb::read(caller, at)).collect();
        if count == 1 {
            return self.waiting.pop_front();
        }
        self.take(fits)
    }

    fn take(&mut self, fits: impl Fn(&Iocb) -> bool) -> Option<Iocb> {
        std::iter::from_fn(|| self.waiting.pop_front()).find(fits)
    }
}

/// An AIO context. Its ID is the address of its ring of completions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AioContext {
    pub process: u32,
    pub address: u64,
}

/// The header of that ring, `struct aio_ring`. The program advances `head`, and the kernel `tail`.
struct Ring {
    slots: u64,
    head: u64,
    tail: u64,
}

/// The size of the header, and of each `struct io_event` after it.
const SLOT: u64 = 32;

impl AioContext {
    fn ring(self) -> Option<Ring> {
        const MAGIC: u64 = 0xa10a_10a1;
        let mut fields = [[0; 4]; 5];
        Caller::new(self.process).read(self.address, fields.as_flattened_mut())?;
        let [_, slots, head, tail, magic] =
            fields.map(|field| u64::from(u32::from_ne_bytes(field)));
        (magic == MAGIC && tail < slots).then(|| Ring {
            slots,
            head: head % slots,
            tail,
        })
    }

    /// The address of the `iocb` that the event in this slot completes.
    fn completed_in(self, slot: u64) -> Option<u64> {
        Caller::new(self.process).word(self.address + SLOT * (1 + slot) + 8)
    }
}

/// The direct writes of one context whose completions were not seen to be collected.
#[derive(Default)]
struct InFlight {
    /// The written files, by the address of the `iocb`.
    files: BTreeMap<u64, INodeNo>,
    has_dsync: bool,
    /// The thread of the last write, and the ring's tail before the completion of that write.
    submitter: u32,
    tail: u64,
}

impl InFlight {
    fn uncollected(&self, context: AioContext, thread: u32) -> Option<INodeNo> {
        // The ring is gone after `io_destroy` and `exit`, which wait for all writes.
        let Ring { slots, head, tail } = context.ring()?;
        if thread != self.submitter && tail == self.tail {
            // The submitter is still in `io_submit`.
            return self.files.values().next().copied();
        }
        let end = if tail < head { tail + slots } else { tail };
        (head..end).find_map(|slot| {
            self.files
                .get(&context.completed_in(slot % slots)?)
                .copied()
        })
    }
}

/// What a thread is about to do.
#[derive(Clone, Copy, PartialEq)]
pub enum NextStep {
    /// Crash states already have unsynced writes in any order, so only `O_DSYNC` writes matter.
    Write,
    /// An acknowledgement, a sync or a change of metadata.
    Other,
}

#[derive(Default)]
pub struct Completions {
    in_flight: Mutex<BTreeMap<AioContext, InFlight>>,
}

impl Completions {
    /// Call this before a direct write is answered. Returns whether its completion can be followed.
    pub fn follow(
        &self,
        context: AioContext,
        iocb: u64,
        thread: u32,
        ino: INodeNo,
        is_dsync: bool,
    ) -> bool {
        let Some(ring) = context.ring() else {
            return false;
        };
        let mut in_flight = lock(&self.in_flight);
        let writes = in_flight.entry(context).or_default();
        writes.files.insert(iocb, ino);
        writes.has_dsync |= is_dsync;
        writes.submitter = thread;
        writes.tail = ring.tail;
        true
    }

    /// The files with a write that this step may overtake on a real disk. A write is reported once.
    pub fn overtaken_by(&self, thread: u32, step: NextStep) -> Vec<INodeNo> {
        // Reading memory may block, so the lock is released first.
        let due: Vec<_> = lock(&self.in_flight)
            .extract_if(.., |_, writes| step == NextStep::Other || writes.has_dsync)
            .collect();
        due.into_iter()
            .filter_map(|(context, writes)| writes.uncollected(context, thread))
            .collect()
    }
}
