//! The reads that need only the state machine's time. Its thread takes them one by one, without the
//! core's lock, so that the core can still answer the others while one query hangs.

use super::queue::{OVERLOADED, Queue};
use super::turns::Turn;
use crate::Config;
use crate::buffers::Held;
use crate::call::Answer;
use crate::caller::Caller;

pub struct Queries {
    linearizable: Queue<Caller>,
    stale: Queue<Caller>,
    /// The core sends these with its next output, which wakes the runtime once for many.
    pub answered: Vec<(Caller, Held)>,
}

impl Queries {
    pub fn new(config: &Config) -> Self {
        Queries {
            linearizable: Queue::new(config),
            stale: Queue::new(config),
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
        if let Err(caller) = self.queue(turn).push(caller, bytes) {
            caller.turn_away(OVERLOADED);
        }
    }

    /// The next caller that still waits.
    pub fn next(&mut self, turn: Turn) -> Option<Caller> {
        self.queue(turn).drain().find(|caller| !caller.has_left())
    }

    pub fn finish(&mut self, turn: Turn, caller: Caller, answer: Held) {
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
