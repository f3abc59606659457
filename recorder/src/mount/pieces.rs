//! Finds out which FUSE requests are pieces of one write of the program, so that they become one
//! operation.
//!
//! The kernel splits a write at its limit for a request, at the end of a page that is only partly
//! in its cache, and where the program's memory must be fetched first. The next request does not
//! say that it continues the write. So at a first piece, the write is looked up where the program
//! has described it: in the arguments of its call, or in a queue. A later piece continues the write
//! if bytes are missing and the thread is still in that write.
//!
//! In doubt, pieces stay apart: joining two writes would hide the crash states between them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use afterimage_syscalls::Caller;
use fuser::INodeNo;

use super::aio::{AioContext, Batch, Iocb};
use super::threads::{Activity, Syscall, Threads};
use super::uring::{self, Queues};
use crate::capture::log::Stack;
use crate::lock;

/// The length of a write that is not known beforehand.
const UNBOUNDED: u64 = u64::MAX;

/// A FUSE write request.
#[derive(Clone, Copy)]
pub struct Piece {
    pub thread: u32,
    pub ino: INodeNo,
    pub offset: u64,
    pub len: u64,
    /// Those of `open`.
    pub flags: i32,
}

#[derive(Debug, PartialEq)]
pub enum Role {
    Begins(Completion),
    Continues { stack: Option<Stack> },
}

/// How the program learns that a write is complete.
#[derive(Debug, PartialEq)]
pub enum Completion {
    CallReturns,
    Aio { context: AioContext, iocb: u64 },
    Unseen,
}

#[derive(Default)]
pub struct Pieces {
    /// By thread ID.
    writers: Mutex<BTreeMap<u32, Writer>>,
}

#[derive(Default)]
struct Writer {
    unfinished: Option<Unfinished>,
    batch: Batch,
    queues: Queues,
}

/// A write that may have more pieces.
struct Unfinished {
    ino: INodeNo,
    start: u64,
    end: u64,
    call: Option<Syscall>,
    source: Source,
    stack: Option<Stack>,
}

/// Tells a write from the next one, which may have equal arguments.
enum Source {
    /// A system call. The kernel advances its `position` only when the call ends.
    Call {
        len: u64,
        position: Option<u64>,
    },
    Aio(Iocb),
    /// The lengths of the entries of io_uring that the write may stem from.
    Uring {
        lengths: Vec<u64>,
    },
    /// A call that can't be decoded, as in a 32-bit program or where `/proc` hides it.
    Opaque {
        finished_writes: u64,
    },
}

impl Pieces {
    /// This reads the thread's memory, and so may block.
    pub fn add(&self, threads: &Threads, piece: Piece) -> Role {
        let activity = threads.activity(piece.thread);
        let call = match activity {
            Activity::Call(call) => Some(call),
            _ => None,
        };
        let mut writer = lock(&self.writers)
            .remove(&piece.thread)
            .unwrap_or_default();
        let role = match &mut writer.unfinished {
            Some(write) if write.call == call && write.is_continued_by(threads, piece) => {
                write.end += piece.len;
                Role::Continues { stack: write.stack }
            }
            _ => {
                let (source, completion) = writer.identify(threads, &activity, piece);
                writer.unfinished = source.map(|source| Unfinished {
                    ino: piece.ino,
                    start: piece.offset,
                    end: piece.offset + piece.len,
                    call,
                    source,
                    stack: None,
                });
                Role::Begins(completion)
            }
        };
        lock(&self.writers).insert(piece.thread, writer);
        role
    }

    /// Sets the call stack of the write that this thread has just begun.
    pub fn set_stack(&self, thread: u32, stack: Option<Stack>) {
        if let Some(writer) = lock(&self.writers).get_mut(&thread)
            && let Some(write) = &mut writer.unfinished
        {
            write.stack = stack;
        }
    }
}

impl Piece {
    fn is_direct(self) -> bool {
        self.flags & libc::O_DIRECT != 0
    }

    /// The offset that the program gave, if this is a first piece. An append ignores the offset.
    fn given_offset(self) -> Option<u64> {
        (self.flags & libc::O_APPEND == 0).then_some(self.offset)
    }
}

/// A write's source, unless no piece can follow, and its completion.
type Identified = (Option<Source>, Completion);

impl Writer {
    fn identify(&mut self, threads: &Threads, activity: &Activity, first: Piece) -> Identified {
        let known = match *activity {
            Activity::Worker => Some(self.in_uring(threads, first)),
            Activity::Call(call) => match call.number {
                libc::SYS_io_uring_enter => Some(self.in_uring(threads, first)),
                libc::SYS_io_submit => self.in_batch(threads, call, first),
                _ => in_arguments(call, first),
            },
            Activity::Unknown(_) => None,
        };
        known.unwrap_or_else(|| {
            // Only a direct write is asynchronous without a worker.
            if first.is_direct() && may_have_queues(threads, first.thread) {
                return self.in_uring(threads, first);
            }
            let count = threads.finished_writes(first.thread);
            let source = count.map(|finished_writes| Source::Opaque { finished_writes });
            (source, Completion::CallReturns)
        })
    }

    fn in_batch(&mut self, threads: &Threads, call: Syscall, first: Piece) -> Option<Identified> {
        let caller = Caller::new(first.thread);
        let iocb = self.batch.next(&caller, call, |iocb| {
            first
                .given_offset()
                .is_none_or(|given| given == iocb.offset)
                && first.len <= iocb.len
                && iocb.is_for(&caller, first.ino)
        })?;
        let completion = if first.is_direct() {
            Completion::Aio {
                context: AioContext {
                    process: threads.process(first.thread)?,
                    address: call.arguments[0],
                },
                iocb: iocb.address,
            }
        } else {
            Completion::CallReturns
        };
        Some((Some(Source::Aio(iocb)), completion))
    }

    fn in_uring(&mut self, threads: &Threads, first: Piece) -> Identified {
        let caller = Caller::new(first.thread);
        let mut lengths = self.queues.lengths(&caller, first.given_offset());
        if lengths.iter().all(|len| *len < first.len)
            && let Ok(maps) = threads.maps(first.thread)
        {
            self.queues = Queues::in_maps(&maps);
            lengths = self.queues.lengths(&caller, first.given_offset());
        }
        (Some(Source::Uring { lengths }), Completion::Unseen)
    }
}

impl Unfinished {
    fn is_continued_by(&self, threads: &Threads, piece: Piece) -> bool {
        if (self.ino, self.end) != (piece.ino, piece.offset) {
            return false;
        }
        let caller = Caller::new(piece.thread);
        let written = self.end - self.start;
        let has_room = |len: &u64| written + piece.len <= *len;
        match &self.source {
            Source::Call { len, position } => {
                has_room(len) && self.call.and_then(|call| position_of(&caller, call)) == *position
            }
            Source::Aio(iocb) => {
                has_room(&iocb.len) && Iocb::read(&caller, iocb.address) == Some(*iocb)
            }
            Source::Uring { lengths } => {
                !lengths.contains(&written) && lengths.iter().any(has_room)
            }
            // The count omits asynchronous writes.
            Source::Opaque { finished_writes } => {
                threads.finished_writes(piece.thread) == Some(*finished_writes)
                    && !may_have_queues(threads, piece.thread)
            }
        }
    }
}

/// `None` if this call did not make the write.
fn in_arguments(call: Syscall, first: Piece) -> Option<Identified> {
    let caller = Caller::new(first.thread);
    let [_, buffer, count, ..] = call.arguments;
    let len = match call.number {
        libc::SYS_write | libc::SYS_pwrite64 => count,
        libc::SYS_writev | libc::SYS_pwritev | libc::SYS_pwritev2 => {
            caller.vectors_len(buffer, count)?
        }
        libc::SYS_sendfile | libc::SYS_splice | libc::SYS_copy_file_range => UNBOUNDED,
        _ => return None,
    };
    let source = (len.checked_sub(first.len)? > 0).then(|| Source::Call {
        len,
        position: position_of(&caller, call),
    });
    Some((source, Completion::CallReturns))
}

/// Where the call was told to write.
fn position_of(caller: &Caller, call: Syscall) -> Option<u64> {
    let of_descriptor = |file| Some(caller.opened(file)?.position);
    match (call.number, call.arguments) {
        (libc::SYS_pwrite64 | libc::SYS_pwritev | libc::SYS_pwritev2, [_, _, _, offset, ..])
            if offset.cast_signed() >= 0 =>
        {
            Some(offset)
        }
        (libc::SYS_splice | libc::SYS_copy_file_range, [_, _, file, pointer, ..]) => {
            match pointer {
                0 => of_descriptor(file),
                _ => caller.word(pointer),
            }
        }
        (_, [file, ..]) => of_descriptor(file),
    }
}

/// Whether the thread's process may have set up AIO or io_uring.
fn may_have_queues(threads: &Threads, thread: u32) -> bool {
    let has_none = |maps: String| !maps.contains("/[aio]") && !maps.contains(uring::MAP_NAME);
    !threads.maps(thread).is_ok_and(has_none)
}

#[cfg(test)]
mod tests;
