//! A queue of calls of one kind, which refuses the calls that it could not serve in time.
//!
//! Callers wait in order, so that a small crowd is served fairly. How many may wait follows from
//! how many were served lately.

use std::collections::VecDeque;

use afterimage_engine::__private::LaterRule;

use crate::config::ELECTION_TICKS;
use crate::{Config, rt};

const CALLS_MAX: usize = 4096;
const BYTES_MAX: usize = 64 << 20;
/// So many calls may wait, however slow the state machine is.
const CALLS_MIN: usize = 16;
/// No call waits longer, unless `machine_timeout` is longer. That is half of a client's timeout.
const WAIT_TICKS_MAX: u32 = 5 * ELECTION_TICKS;
/// A burst that is served within this time is no overload.
const BURST_TICKS_MAX: u64 = ELECTION_TICKS as u64 / 2;

pub const OVERLOADED: &str = "too many calls wait for its state machine";

pub struct Queue<T> {
    waiting: VecDeque<Waiting<T>>,
    bytes: usize,
    ticks: u64,
    wait_ticks_max: u64,
    served: usize,
    /// `served` at each tick of the last election timeout, oldest first.
    served_earlier: VecDeque<usize>,
}

struct Waiting<T> {
    call: T,
    bytes: usize,
    since_tick: u64,
}

impl<T> Queue<T> {
    pub fn new(config: &Config) -> Self {
        Queue {
            waiting: VecDeque::new(),
            bytes: 0,
            ticks: 0,
            wait_ticks_max: WAIT_TICKS_MAX.max(config.machine_ticks()).into(),
            served: 0,
            served_earlier: VecDeque::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the call if it is refused.
    pub fn push(&mut self, call: T, bytes: usize) -> Result<(), T> {
        if self.len() >= CALLS_MAX || self.bytes + bytes > BYTES_MAX || self.is_overloaded() {
            return Err(call);
        }
        self.bytes += bytes;
        self.waiting.push_back(Waiting {
            call,
            bytes,
            since_tick: self.ticks,
        });
        Ok(())
    }

    fn is_overloaded(&self) -> bool {
        if self.waited_ticks() < BURST_TICKS_MAX || !LaterRule::OverloadIsRefused.is_kept() {
            return false;
        }
        let timeouts = self.wait_ticks_max / u64::from(ELECTION_TICKS);
        let in_time = (self.served_lately() as u64).saturating_mul(timeouts);
        // With a fixed limit, a caller that was just served would always win back its own place.
        let limit = in_time - rt::random() % (in_time / 2 + 1);
        self.len() as u64 >= limit.max(CALLS_MIN as u64)
    }

    fn waited_ticks(&self) -> u64 {
        (self.waiting.front()).map_or(0, |first| self.ticks - first.since_tick)
    }

    pub fn pop(&mut self) -> Option<T> {
        let first = self.waiting.pop_front()?;
        self.bytes -= first.bytes;
        Some(first.call)
    }

    /// Removes the first call if it has waited too long.
    pub fn pop_overdue(&mut self) -> Option<T> {
        let is_overdue = self.waited_ticks() > self.wait_ticks_max;
        (is_overdue && LaterRule::OverloadIsRefused.is_kept()).then(|| self.pop())?
    }

    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        std::iter::from_fn(|| self.pop())
    }

    pub fn count_served(&mut self) {
        self.served += 1;
    }

    /// The calls that were served in the last election timeout.
    pub fn served_lately(&self) -> usize {
        self.served - self.served_earlier.front().unwrap_or(&0)
    }

    pub fn tick(&mut self) {
        self.ticks += 1;
        if self.served_earlier.len() > ELECTION_TICKS as usize {
            self.served_earlier.pop_front();
        }
        self.served_earlier.push_back(self.served);
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::NodeId;

    fn queue() -> Queue<usize> {
        let members = [(NodeId(1), "localhost:1")];
        Queue::new(&Config::new("test", NodeId(1), "dir", members))
    }

    #[test]
    fn a_burst_is_bounded_only_by_its_count_and_its_bytes() {
        let (mut small, mut large) = (queue(), queue());
        assert_eq!((0..).find(|n| small.push(*n, 0).is_err()), Some(4096));
        assert_eq!((0..).find(|n| large.push(*n, 1 << 20).is_err()), Some(64));
        assert_eq!((large.pop(), large.push(64, 1 << 20)), (Some(0), Ok(())));
    }

    #[test]
    fn a_standing_queue_takes_what_it_can_serve_in_five_election_timeouts() {
        for (served_per_tick, allowed) in [(0, 16..=16), (2, 100..=200)] {
            let mut queue = queue();
            queue.push(0, 0).unwrap();
            for _ in 0..2 * ELECTION_TICKS {
                (0..served_per_tick).for_each(|_| queue.count_served());
                queue.tick();
            }
            for n in 1..1000 {
                queue.push(n, 0).ok();
            }
            assert!(allowed.contains(&queue.len()), "{}", queue.len());
        }
    }

    #[test]
    fn no_call_waits_longer_than_five_election_timeouts() {
        let mut queue = queue();
        queue.push(7, 0).unwrap();
        let overdue_at = (1..).find(|_| {
            queue.tick();
            queue.pop_overdue().is_some()
        });
        assert_eq!(overdue_at, Some(5 * ELECTION_TICKS + 1));
    }
}
