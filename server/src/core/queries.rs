//! The reads that need only the state machine's time. Its thread takes them one by one, without the
//! core's lock, so that the core can still answer the others while one query hangs.

use std::time::Duration;

use super::queue::{OVERLOADED, Queue, UnderWay};
use super::turns::Turn;
use crate::Config;
use crate::buffers::Held;
use crate::call::Answer;
use crate::caller::Caller;

pub struct Queries {
    linearizable: Queue<Caller>,
    stale: Queue<Caller>,
    /// The kind of the query that is running.
    running: Option<Turn>,
    /// The core sends these with its next output, which wakes the runtime once for many.
    pub answered: Vec<(Caller, Held)>,
}

impl Queries {
    pub fn new(config: &Config) -> Self {
        Queries {
            linearizable: Queue::new(config),
            stale: Queue::new(config),
            running: None,
            answered: Vec::new(),
        }
    }

    fn queue(&mut self, turn: Turn) -> &mut Queue<Caller> {
        match turn {
            Turn::StaleReads => &mut self.stale,
            Turn::Reads | Turn::Log => &mut self.linearizable,
        }
    }

    pub fn has_work(&self, turn: Turn) -> bool {
        match turn {
            Turn::Log => false,
            Turn::Reads => !self.linearizable.is_empty(),
            Turn::StaleReads => !self.stale.is_empty(),
        }
    }

    /// The state machine's present state is new enough for the caller's query, and so is any later.
    pub fn add(&mut self, turn: Turn, caller: Caller) {
        let bytes = caller.query.as_ref().map_or(0, Vec::len);
        let under_way = UnderWay {
            calls: usize::from(self.running == Some(turn)),
            ..UnderWay::default()
        };
        if self.queue(turn).is_hopeless(caller.time_left(), under_way) {
            caller.turn_away(OVERLOADED);
        } else if let Err(caller) = self.queue(turn).push(caller, bytes) {
            caller.turn_away(OVERLOADED);
        }
    }

    /// The next caller that still waits.
    pub fn next(&mut self, turn: Turn) -> Option<Caller> {
        let queue = self.queue(turn);
        loop {
            let caller = queue.pop()?;
            if !queue.has_missed(caller.time_left(), UnderWay::default()) {
                self.running = Some(turn);
                return Some(caller);
            }
            caller.turn_away(OVERLOADED);
        }
    }

    pub fn charge(&mut self, turn: Turn, time: Duration) {
        self.queue(turn).charge(time);
    }

    pub fn finish(&mut self, turn: Turn, caller: Caller, answer: Held) {
        self.running = None;
        self.queue(turn).count_served();
        self.answered.push((caller, answer));
    }

    pub fn tick(&mut self) {
        for queue in [&mut self.linearizable, &mut self.stale] {
            queue.tick();
            while let Some(caller) = queue.pop_overdue() {
                caller.turn_away(OVERLOADED);
            }
        }
    }

    /// The query that is running is spared, because its client would run it again on another member.
    pub fn dismiss(&mut self, answer: &Answer) {
        for caller in self.linearizable.drain().chain(self.stale.drain()) {
            let _ = caller.send(answer.clone());
        }
    }
}
