//! The commands of clients. They wait here until the state machine will soon have time for them: in
//! the log, they could no longer be refused or abandoned, and each linearizable read would wait for
//! them.

use std::collections::BTreeMap;
use std::collections::btree_map::{Entry, OccupiedEntry};
use std::time::Duration;

use afterimage_engine::__private::LaterRule;
use afterimage_engine::node::{Request, RequestKind};

use super::queue::{OVERLOADED, Queue, SHORT_TICKS, UnderWay};
use crate::Config;
use crate::call::{Answer, Session};
use crate::caller::Caller;

/// The node lets 4,096 requests wait. The rest of those places are for reads and for the server.
const PROPOSED_MAX: usize = 4000;
/// One command to apply, and one to commit meanwhile.
const PROPOSED_MIN: usize = 2;

struct Waiter {
    caller: Caller,
    /// Only then does it take the node's answer. The node may still answer a caller that was
    /// dismissed, while the retry is held.
    is_proposed: bool,
}

pub struct Commands {
    held: Queue<Request>,
    /// One for each command that is in `held`, or proposed.
    callers: BTreeMap<Session, Waiter>,
    /// The number of those that are proposed.
    proposed: usize,
    /// How long a commit has lately taken.
    pub commit_time: Duration,
    /// The log holds this much committed work, so that a slow commit leaves the state machine busy.
    stock: Duration,
}

impl Commands {
    pub fn new(config: &Config) -> Self {
        Commands {
            held: Queue::new(config),
            callers: BTreeMap::new(),
            proposed: 0,
            commit_time: Duration::ZERO,
            stock: SHORT_TICKS * config.tick(),
        }
    }

    pub fn add(&mut self, session: Session, body: Vec<u8>, caller: Caller) {
        let time_left = caller.time_left();
        // A retry of a command that still waits here takes its place. Proposing it again could be
        // refused, and that answer would be false for the first attempt.
        match self.callers.entry(session) {
            Entry::Occupied(mut waiter) => {
                let earlier = std::mem::replace(&mut waiter.get_mut().caller, caller);
                let _ = earlier.send(Answer::Unknown("a retry has replaced it".to_owned()));
                return;
            }
            Entry::Vacant(place) => place.insert(Waiter {
                caller,
                is_proposed: false,
            }),
        };
        let bytes = body.len();
        let request = Request {
            client: session.client,
            sequence: session.sequence,
            kind: RequestKind::Command,
            body,
        };
        if self.held.is_hopeless(time_left, self.under_way()) {
            self.refuse(&request);
        } else if let Err(request) = self.held.push(request, bytes) {
            self.refuse(&request);
        }
    }

    fn under_way(&self) -> UnderWay {
        UnderWay {
            calls: self.proposed,
            transit: self.commit_time,
        }
    }

    fn held_waiter<'a>(
        callers: &'a mut BTreeMap<Session, Waiter>,
        request: &Request,
    ) -> OccupiedEntry<'a, Session, Waiter> {
        let session = Session {
            client: request.client,
            sequence: request.sequence,
        };
        match callers.entry(session) {
            Entry::Occupied(waiter) => waiter,
            Entry::Vacant(_) => unreachable!("each held command has a caller"),
        }
    }

    fn refuse(&mut self, request: &Request) {
        let waiter = Self::held_waiter(&mut self.callers, request).remove();
        waiter.caller.turn_away(OVERLOADED);
    }

    /// How many commands a leader keeps in its log: those being committed, and the stock.
    fn window(&self) -> usize {
        let window = self.held.capacity(self.commit_time + self.stock);
        window.clamp(PROPOSED_MIN, PROPOSED_MAX)
    }

    pub fn charge(&mut self, time: Duration) {
        self.held.charge(time);
    }

    /// How long the commands wait here. An overloaded queue is short only because of its refusals.
    pub fn waited_ticks(&self) -> u32 {
        match self.held.waited_ticks().try_into() {
            Ok(ticks) if !self.held.is_overloaded() => ticks,
            _ => u32::MAX,
        }
    }

    /// Adds the commands that the node is to get now, and returns their number. A leader has `room`
    /// for so many, and any other node refuses them all.
    pub fn release(&mut self, room: Option<usize>, batch: &mut Vec<Request>) -> usize {
        if self.held.is_empty() {
            return 0;
        }
        let before = self.proposed;
        let window = match room {
            Some(room) if LaterRule::ProposalsFollowTheMachine.is_kept() => {
                self.window().min(before.saturating_add(room))
            }
            _ => usize::MAX,
        };
        while self.proposed < window
            && let Some(request) = self.held.pop()
        {
            let under_way = self.under_way();
            let mut waiter = Self::held_waiter(&mut self.callers, &request);
            if self
                .held
                .has_missed(waiter.get().caller.time_left(), under_way)
            {
                waiter.remove().caller.turn_away(OVERLOADED);
            } else {
                waiter.get_mut().is_proposed = true;
                self.proposed += 1;
                batch.push(request);
            }
        }
        self.proposed - before
    }

    /// The caller of a command that the node has answered, unless it was dismissed.
    pub fn finish(&mut self, session: Session, answer: &Answer) -> Option<Caller> {
        let caller = match self.callers.entry(session) {
            Entry::Occupied(waiter) if waiter.get().is_proposed => waiter.remove().caller,
            _ => return None,
        };
        self.proposed -= 1;
        if matches!(answer, Answer::Done(_)) {
            self.held.count_served();
        }
        Some(caller)
    }

    pub fn tick(&mut self) {
        self.held.tick();
        while let Some(request) = self.held.pop_overdue() {
            self.refuse(&request);
        }
    }

    pub fn dismiss(&mut self, answer: &Answer) {
        self.held.drain().for_each(drop);
        self.proposed = 0;
        for waiter in std::mem::take(&mut self.callers).into_values() {
            let _ = waiter.caller.send(answer.clone());
        }
    }
}
