//! How long the locks of `flock` and `fcntl` last, and how a thread waits for one.

use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, ThreadId};
use std::time::Duration;

use afterimage_disk::std_fs::raw;
use libc::*;

use super::descriptors::Description;
use super::escape::{Answer, errno, unsupported};
use super::record_locks::Owner;
use super::{lock, maps, threads};

/// Nothing announces a `munmap`, so a thread that may wait for one looks this often.
const UNMAP_POLL: Duration = Duration::from_millis(10);

pub(super) fn flock(open: &Description, operation: c_int) -> Answer {
    match operation & !LOCK_NB {
        LOCK_UN => Ok(open.file.unlock().map(|()| 0)?),
        kind @ (LOCK_SH | LOCK_EX) => acquire(open, operation & LOCK_NB == 0, || {
            raw::try_lock(&open.file, kind == LOCK_SH)
        }),
        _ => errno(EINVAL),
    }
}

/// The error of `attempt` is the thread that took a conflicting lock.
pub(super) fn acquire(
    open: &Description,
    waits: bool,
    attempt: impl Fn() -> Result<(), ThreadId>,
) -> Answer {
    open.has_locked.store(true, Relaxed);
    loop {
        let seen = raw::lock_releases(&open.disk);
        let timeout = release_unmapped(open).then_some(UNMAP_POLL);
        match attempt() {
            Ok(()) => return Ok(0),
            Err(_) if !waits => return errno(EAGAIN),
            // Only the scheduler can tell whether another thread will release the lock.
            Err(taker) if taker == thread::current().id() && threads::disk().is_none() => {
                return unsupported("waiting for a lock that the node holds itself");
            }
            Err(_) => raw::wait_for_release(&open.disk, seen, timeout),
        }
    }
}

/// Follows the close of the last descriptor. A map keeps the description, and so its locks.
pub(super) fn close(open: &mut Description) {
    if *open.has_locked.get_mut() {
        raw::leave_lock(&mut open.file);
        lock(&open.process().closed_holders).push((open.inode, raw::lock_holder(&open.file)));
        release_unmapped(open);
        // Even if the locks remain, a waiting thread must begin to poll.
        raw::announce_release(&open.disk);
    }
}

/// Releases the locks of the file's closed descriptions. Returns whether a map still keeps one.
pub(super) fn release_unmapped(open: &Description) -> bool {
    let (process, inode) = (open.process(), open.inode);
    let mut closed = lock(&process.closed_holders);
    let is_gone = |it: &mut (u64, u64)| it.0 == inode && !maps::is_mapped_by(process, inode, it.1);
    for (_, holder) in closed.extract_if(.., is_gone) {
        lock(&process.locks).release(inode, Owner::Description(holder));
        raw::release_lock(&open.disk, holder);
    }
    closed.iter().any(|it| it.0 == inode)
}
