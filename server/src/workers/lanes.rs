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

/// The most work that is taken at once.
const BATCH_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Log,
    Control,
}

pub struct Lanes {
    /// By `Kind`.
    queues: [Mutex<mpsc::Receiver<Queued>>; 2],
    unserved: Mutex<Unserved>,
    is_due: Notify,
}

struct Unserved {
    parked: Vec<Kind>,
    /// Those with work. A thread was woken for each.
    due: VecDeque<Kind>,
}

impl Lanes {
    pub fn new(log: mpsc::Receiver<Queued>, control: mpsc::Receiver<Queued>) -> Self {
        Lanes {
            queues: [log, control].map(Mutex::new),
            unserved: Mutex::new(Unserved {
                parked: vec![Kind::Log, Kind::Control],
                due: VecDeque::new(),
            }),
            is_due: Notify::new(),
        }
    }

    /// Moves what is queued into `batch`.
    pub fn fill(&self, lane: Kind, batch: &mut Vec<Queued>) {
        let mut queue = lock(&self.queues[lane as usize]);
        batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(BATCH_MAX));
    }

    /// Call this after each addition to the queue.
    pub fn announce(&self, lane: Kind) {
        let mut unserved = lock(&self.unserved);
        if let Some(at) = unserved.parked.iter().position(|parked| *parked == lane) {
            unserved.parked.swap_remove(at);
            unserved.due.push_back(lane);
            drop(unserved);
            // The thread that ran last has the warmest cache.
            self.is_due.notify_last();
        }
    }

    pub fn is_parked(&self, lane: Kind) -> bool {
        lock(&self.unserved).parked.contains(&lane)
    }

    pub fn park(&self, lane: Kind) {
        let mut unserved = lock(&self.unserved);
        // Under the lock: work that comes later finds the lane parked.
        let has_work = !lock(&self.queues[lane as usize]).is_empty();
        unserved.parked.push(lane);
        drop(unserved);
        if has_work {
            self.announce(lane);
        }
    }

    /// For new threads, after the others have ended with a lane in their hands.
    pub fn park_all(&self) {
        let mut unserved = lock(&self.unserved);
        unserved.parked.clear();
        unserved.due.clear();
        drop(unserved);
        self.park(Kind::Log);
        self.park(Kind::Control);
    }

    /// Waits for a lane that has work.
    pub async fn take(&self) -> Kind {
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

    /// Closes the queues and drops their work, which tells its callers.
    pub fn close(&self) {
        for queue in &self.queues {
            // Only dropping the receiver also drops what a sender is just putting in.
            *lock(queue) = mpsc::channel(1).1;
        }
    }
}
