//! Measures how fast one kind of work is done, over an election timeout of ticks with work.

use std::collections::VecDeque;
use std::time::Duration;

use crate::config::ELECTION_TICKS;

#[derive(Clone, Default, Hash)]
pub struct Speed {
    total: Done,
    /// `total` at each of those ticks, oldest first.
    earlier: VecDeque<Done>,
}

/// A number of calls or entries, and the time for them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Done {
    pub count: u64,
    pub time: Duration,
}

impl Done {
    /// The mean time for one, or zero if none was done.
    pub fn cost(self) -> Duration {
        match self.count {
            0 => Duration::ZERO,
            count => self.time.div_f64(count as f64),
        }
    }
}

impl Speed {
    pub fn add(&mut self, count: u64, time: Duration) {
        self.total.count += count;
        self.total.time += time;
    }

    pub fn lately(&self) -> Done {
        let before = self.earlier.front().copied().unwrap_or_default();
        Done {
            count: self.total.count - before.count,
            time: self.total.time.saturating_sub(before.time),
        }
    }

    /// Counts only the ticks with work, so that the speed is still known after a pause.
    pub fn tick_unless_idle(&mut self) {
        if self.earlier.back() == Some(&self.total) {
            return;
        }
        if self.earlier.len() > ELECTION_TICKS as usize {
            self.earlier.pop_front();
        }
        self.earlier.push_back(self.total);
    }
}
