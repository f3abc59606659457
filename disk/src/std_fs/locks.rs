//! The table of advisory locks on simulated files, with the rules of `flock`: many shared holders,
//! or one exclusive. It never blocks; its caller, `disk.rs`, handles conflicts.

use std::thread::{self, ThreadId};

use crate::recording::FileId;

#[derive(Debug, Default)]
pub(super) struct Locks(Vec<Lock>);

#[derive(Debug)]
struct Lock {
    file: FileId,
    /// The holder. All clones of a `File` are one holder.
    handle: u64,
    shared: bool,
    thread: ThreadId,
}

impl Locks {
    /// Takes the lock, or returns the thread that took a conflicting one. Call
    /// [`Locks::release_other_kind`] first: this succeeds if `handle` has any lock already.
    pub fn take(&mut self, file: FileId, handle: u64, shared: bool) -> Result<(), ThreadId> {
        if self.0.iter().any(|lock| lock.handle == handle) {
            return Ok(());
        }
        let mut others = self.0.iter().filter(|lock| lock.file == file);
        if let Some(other) = others.find(|lock| !(shared && lock.shared)) {
            return Err(other.thread);
        }
        let thread = thread::current().id();
        self.0.push(Lock {
            file,
            handle,
            shared,
            thread,
        });
        Ok(())
    }

    /// Releases the holder's lock. Returns whether there was one.
    pub fn release(&mut self, handle: u64) -> bool {
        self.release_if(|lock| lock.handle == handle)
    }

    /// Releases the holder's lock if it is exclusive and a shared one is wanted, or the reverse.
    /// Returns whether there was one.
    pub fn release_other_kind(&mut self, handle: u64, shared: bool) -> bool {
        self.release_if(|lock| lock.handle == handle && lock.shared != shared)
    }

    fn release_if(&mut self, released: impl Fn(&Lock) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(|lock| !released(lock));
        self.0.len() < before
    }
}
