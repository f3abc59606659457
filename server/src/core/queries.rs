//! The reads that need only the state machine's time. Its thread takes them one by one, without the
//! core's lock, so that the core can still answer the others while one query hangs.

use super::queue::{Ending, OVERLOADED, Queue, Ticket};
use super::turns::Turn;
use crate::buffers::Held;
use crate::call::Answer;
use crate::caller::Caller;
use crate::{Config, rt};

pub struct Queries {
    linearizable: Queue<Caller>,
    stale: Queue<Caller>,
    /// Of the query that is running.
    running: Option<Ticket>,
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
        let now = rt::now();
        let time_left = caller.time_left(now);
        if let Err(caller) = self.queue(turn).push(caller, bytes, time_left, now) {
            caller.turn_away(OVERLOADED);
        }
    }

    /// The next caller that still waits.
    pub fn next(&mut self, turn: Turn) -> Option<Caller> {
        loop {
            let (caller, ticket) = self.queue(turn).pop(Caller::time_left, rt::now())?;
            if ticket.is_some() {
                self.running = ticket;
                return Some(caller);
            }
            caller.turn_away(OVERLOADED);
        }
    }

    pub fn finish(&mut self, turn: Turn, caller: Caller, answer: Held) {
        let ticket = self.running.take().expect("`next` has begun the query");
        let now = rt::now();
        let ending = Ending::with(caller.time_left(now));
        self.queue(turn).finish(ticket, ending, now);
        self.answered.push((caller, answer));
    }

    pub fn tick(&mut self) {
        for queue in [&mut self.linearizable, &mut self.stale] {
            for caller in queue.tick(Caller::time_left, rt::now()) {
                caller.turn_away(OVERLOADED);
            }
        }
    }

    /// The query that is running is spared, because its client would run it again on another member.
    pub fn dismiss(&mut self, answer: &Answer) {
        for caller in self
            .linearizable
            .drain()
            .into_iter()
            .chain(self.stale.drain())
        {
            let _ = caller.send(answer.clone());
        }
    }
}
