//! Follows the work of a pool's thread back to the call that asked for it.
//!
//! `tokio::fs` makes each file operation on a thread of tokio's pool, whose stack has no line of the user's. But
//! the task that asks for the operation starts or wakes such a thread, and the stack of that call has the line.

use std::collections::BTreeMap;

/// The jobs of a machine's threads, each as the hash of the stack that asked for it.
#[derive(Default)]
pub struct PoolJobs {
    /// The threads that have been woken, but have not reached the disk yet. The latest comes last.
    offered: Vec<(u64, u64)>,
    begun: BTreeMap<u64, u64>,
}

impl PoolJobs {
    pub fn offer(&mut self, thread: u64, requester: u64) {
        self.end(thread);
        self.offered.push((thread, requester));
    }

    /// The thread makes an operation of the disk. Returns who has asked for it.
    pub fn work(&mut self, thread: u64) -> Option<u64> {
        if let Some(requester) = self.begun.get(&thread) {
            return Some(*requester);
        }
        // A thread that has just ended a job can take the next before the thread that was woken for it.
        let own = self.offered.iter().position(|(woken, _)| *woken == thread);
        let place = own.or(self.offered.len().checked_sub(1))?;
        let (_, requester) = self.offered.remove(place);
        self.begun.insert(thread, requester);
        Some(requester)
    }

    /// The thread reports a result, or waits.
    pub fn end(&mut self, thread: u64) {
        self.offered.retain(|(woken, _)| *woken != thread);
        self.begun.remove(&thread);
    }
}
