//! The table of advisory locks on simulated files, with the rules of `flock`: many shared holders,
//! or one exclusive. It never blocks; its caller, `disk.rs`, handles conflicts.

use std::thread::{self, ThreadId};

use crate::recording::FileId;

#[derive(Debug, Default)]
pub(super) struct Locks(Vec<Lock>);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum LockKind {
    Shared,
    Exclusive,
}

#[derive(Debug)]
struct Lock {
    file: FileId,
    /// The holder. All clones of a `File` are one holder.
    handle: u64,
    kind: LockKind,
    thread: ThreadId,
}

impl Locks {
    /// Takes the lock, or returns the thread that took a conflicting one. Call
    /// [`Locks::release_other_kind`] first: this succeeds if `handle` has any lock already.
    pub fn take(&mut self, file: FileId, handle: u64, kind: LockKind) -> Result<(), ThreadId> {
        if self.0.iter().any(|lock| lock.handle == handle) {
            return Ok(());
        }
        let mut others = self.0.iter().filter(|lock| lock.file == file);
        if let Some(other) = others.find(|lock| [kind, lock.kind].contains(&LockKind::Exclusive)) {
            return Err(other.thread);
        }
        let thread = thread::current().id();
        self.0.push(Lock {
            file,
            handle,
            kind,
            thread,
        });
        Ok(())
    }

    /// Releases the holder's lock. Returns whether there was one.
    pub fn release(&mut self, handle: u64) -> bool {
        self.release_if(|lock| lock.handle == handle)
    }

    /// Releases the holder's lock unless it is of this kind. Returns whether there was one.
    pub fn release_other_kind(&mut self, handle: u64, kind: LockKind) -> bool {
        self.release_if(|lock| lock.handle == handle && lock.kind != kind)
    }

    fn release_if(&mut self, released: impl Fn(&Lock) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(|lock| !released(lock));
        self.0.len() < before
    }
}
