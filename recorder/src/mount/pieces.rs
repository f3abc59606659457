//! Finds out which FUSE write requests are pieces of one system call, so that they become one
//! event. `shared.rs` calls `continued` for a request, and `set_stack` if it begins a new write.
//!
//! The kernel splits a write at its limit for a request, at the end of a page that is only partly
//! in its cache, and where the program's memory must be fetched first. The next request does not
//! say that it continues the write. But a thread's count of finished writes increases between two
//! calls, and not between two pieces of one call.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;

use super::syscall::blocked_in;
use crate::capture::log::Stack;
use crate::lock;
use crate::tracee::Caller;

const PAGE: u64 = 4096;

/// A request of this length or more may have hit the kernel's size limit.
const LONG: u64 = 64 << 10;

/// A shorter request is hardly ever split except at the end of a page, so the thread's count is not
/// read for it: that would cost too much. The request after it is taken for a new write, unless it
/// has at least [`LONG`] bytes and `write_offset` says otherwise.
const SHORT: u64 = 256;

/// The most `/proc/.../io` files that are kept open, one for each thread.
const OPEN_MAX: usize = 64;

#[derive(Default)]
pub struct Pieces {
    threads: Mutex<Threads>,
}

#[derive(Default)]
struct Threads {
    /// The last write request of each thread, by thread id.
    last: BTreeMap<u32, Piece>,
    io_files: BTreeMap<u32, File>,
}

struct Piece {
    ino: u64,
    offset: u64,
    end: u64,
    finished: FinishedWrites,
    /// The id of the write's call stack, if it was recorded.
    stack: Option<Stack>,
}

/// How many writes the thread had finished when it made the request.
#[derive(PartialEq)]
enum FinishedWrites {
    /// `None`: the kernel does not count them.
    Counted(Option<u64>),
    /// The request was short, so the count was not read.
    Unread,
}

/// The write call that a request continues.
#[derive(Clone, Copy)]
pub struct WriteCall {
    pub stack: Option<Stack>,
}

impl Pieces {
    /// Remembers a request. Returns the call that it continues, or `None` if it begins one.
    pub fn continued(&self, thread: u32, ino: u64, offset: u64, len: u64) -> Option<WriteCall> {
        let mut threads = lock(&self.threads);
        let is_adjacent = |before: &Piece| before.ino == ino && before.end == offset;
        let before = threads.last.remove(&thread).filter(is_adjacent);
        // The count is read only to compare it with that of the previous request, or of the next.
        let has_count = |before: &Piece| before.finished != FinishedWrites::Unread;
        let finished = if before.as_ref().is_some_and(has_count) || may_be_split(offset, len) {
            FinishedWrites::Counted(threads.finished_writes(thread))
        } else {
            FinishedWrites::Unread
        };
        let same_call = before.filter(|before| match before.finished {
            FinishedWrites::Unread => len >= LONG && write_offset(thread) == Some(before.offset),
            // If the kernel does not count, adjacent pieces are taken for one write.
            FinishedWrites::Counted(_) => before.finished == finished,
        });
        let continued = same_call.map(|Piece { stack, .. }| WriteCall { stack });
        let piece = Piece {
            ino,
            offset,
            end: offset + len,
            finished,
            stack: continued.and_then(|call| call.stack),
        };
        threads.last.insert(thread, piece);
        continued
    }

    /// Sets the call stack of the write that this thread has just begun.
    pub fn set_stack(&self, thread: u32, stack: Option<Stack>) {
        if let Some(piece) = lock(&self.threads).last.get_mut(&thread) {
            piece.stack = stack;
        }
    }
}

/// The offset at which the thread's current write began. The position of the file descriptor
/// changes only when a write is finished.
fn write_offset(thread: u32) -> Option<u64> {
    let call = blocked_in(thread).ok()?;
    let args = call.arguments;
    match call.number {
        libc::SYS_pwrite64 => args.get(3).copied(),
        libc::SYS_write => Some(Caller::new(thread).opened(*args.first()?)?.position),
        _ => None,
    }
}

/// Whether the kernel may have split the write after this request. At a page's end, the cause is a
/// partly cached page or the size limit. Elsewhere it is memory that must be fetched first.
fn may_be_split(offset: u64, len: u64) -> bool {
    let end = offset + len;
    if end.is_multiple_of(PAGE) {
        let is_part_of_one_page = !offset.is_multiple_of(PAGE) && len < PAGE;
        return is_part_of_one_page || len >= LONG;
    }
    len >= SHORT
}

impl Threads {
    fn finished_writes(&mut self, thread: u32) -> Option<u64> {
        // Retry with a newly opened file: the id may belong to a new thread now.
        self.read_count(thread).or_else(|| {
            self.io_files.remove(&thread);
            self.read_count(thread)
        })
    }

    #[allow(clippy::disallowed_methods)] // About a process, not a file of its own.
    fn read_count(&mut self, thread: u32) -> Option<u64> {
        if !self.io_files.contains_key(&thread) {
            if self.io_files.len() == OPEN_MAX {
                self.io_files.clear();
            }
            let file = File::open(format!("/proc/{thread}/task/{thread}/io")).ok()?;
            self.io_files.insert(thread, file);
        }
        let mut text = [0; 256];
        let len = self.io_files.get(&thread)?.read_at(&mut text, 0).ok()?;
        let text = std::str::from_utf8(&text[..len]).ok()?;
        let count = text.lines().find_map(|line| line.strip_prefix("syscw: "))?;
        count.parse().ok()
    }
}
