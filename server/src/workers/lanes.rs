//! Lets any idle thread serve a queue, but only one at a time.
//!
//! A thread that has committed an entry goes on to apply it, which spares the client a switch of
//! threads. It first parks its *lane*, so that another thread takes what comes in meanwhile.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Mutex;

use tokio::sync::{Notify, mpsc};

use super::inbox::Queued;
use crate::lock;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Log,
    Control,
}

/// The receiving end of a queue. Whoever has it serves the queue.
pub struct Lane {
    pub kind: Kind,
    pub queue: mpsc::Receiver<Queued>,
}

pub struct Lanes {
    unserved: Mutex<Unserved>,
    is_due: Notify,
}

struct Unserved {
    parked: Vec<Lane>,
    /// Those with work. A thread was woken for each.
    due: VecDeque<Lane>,
}

impl Lanes {
    pub fn new(parked: Vec<Lane>) -> Self {
        let due = VecDeque::new();
        Lanes {
            unserved: Mutex::new(Unserved { parked, due }),
            is_due: Notify::new(),
        }
    }

    /// Call this after each addition to the queue.
    pub fn announce(&self, kind: Kind) {
        let mut unserved = lock(&self.unserved);
        if let Some(at) = unserved.parked.iter().position(|lane| lane.kind == kind) {
            let lane = unserved.parked.swap_remove(at);
            unserved.due.push_back(lane);
            drop(unserved);
            // The thread that ran last has the warmest cache.
            self.is_due.notify_last();
        }
    }

    pub fn park(&self, lane: Lane) {
        let kind = lane.kind;
        let mut unserved = lock(&self.unserved);
        // Under the lock: work that comes later finds the lane parked.
        let has_work = !lane.queue.is_empty();
        unserved.parked.push(lane);
        drop(unserved);
        if has_work {
            self.announce(kind);
        }
    }

    /// Waits for a lane that has work.
    pub async fn take(&self) -> Lane {
        loop {
            // Before the look, or two announcements in between would wake only one thread.
            let mut is_due = pin!(self.is_due.notified());
            is_due.as_mut().enable();
            if let Some(lane) = lock(&self.unserved).due.pop_front() {
                return lane;
            }
            is_due.await;
        }
    }

    /// Closes the queues and drops their work, which tells its callers. No thread may have a lane.
    pub fn close(&self) {
        let unserved = &mut *lock(&self.unserved);
        unserved.parked.clear();
        unserved.due.clear();
    }
}
