//! The commands of clients. They wait here until the cluster will soon have time for them: in the
//! log, they could no longer be refused or abandoned, and each linearizable read would wait for them.

#[cfg(all(test, not(madsim)))]
mod model;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use afterimage_engine::node::{Request, RequestKind};
use afterimage_engine::rule::Rule;

use super::queue::{Ending, OVERLOADED, Queue, Ticket};
use crate::Config;
use crate::call::{Answer, Session};
use crate::caller::Caller;
use crate::rt::Instant;

/// The node lets 4,096 requests wait. The rest of those places are for reads and for the server.
const PROPOSED_MAX: usize = 4000;

struct Waiter {
    caller: Caller,
    /// Once the command is proposed. Only then does the caller take the node's answer: the node may
    /// still answer a caller that was dismissed, while the retry is held.
    ticket: Option<Ticket>,
}

pub struct Commands {
    held: Queue<(Session, Vec<u8>)>,
    /// One for each command that is in `held`, or proposed.
    callers: BTreeMap<Session, Waiter>,
}

impl Commands {
    pub fn new(config: &Config) -> Self {
        Commands {
            held: Queue::new(config),
            callers: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, session: Session, body: Vec<u8>, caller: Caller, now: Instant) {
        match self.callers.entry(session) {
            // A retry of a command that still waits here takes its place. Proposing it again could be
            // refused, and that answer would be false for the first attempt.
            Entry::Occupied(mut waiter) => {
                let earlier = std::mem::replace(&mut waiter.get_mut().caller, caller);
                let _ = earlier.send(Answer::Unknown("a retry has replaced it".to_owned()));
            }
            Entry::Vacant(place) => {
                let (bytes, time_left) = (body.len(), caller.time_left(now));
                match self.held.push((session, body), bytes, time_left, now) {
                    Ok(()) => {
                        place.insert(Waiter {
                            caller,
                            ticket: None,
                        });
                    }
                    Err(_) => caller.turn_away(OVERLOADED),
                }
            }
        }
    }

    /// Tells the caller whether to send a command of this size.
    pub fn offer(&mut self, bytes: usize, caller: Caller, now: Instant) {
        if self.held.offer(bytes, caller.time_left(now), now) {
            drop(caller.send(Answer::Done(Vec::new())));
        } else {
            caller.turn_away(OVERLOADED);
        }
    }

    fn refuse(&mut self, session: Session) {
        let waiter = self.callers.remove(&session);
        let waiter = waiter.expect("each held command has a caller");
        waiter.caller.turn_away(OVERLOADED);
    }

    /// How long the commands wait here. An overloaded queue may be short only because of its refusals.
    pub fn waited_ticks(&self, now: Instant) -> u32 {
        if self.held.is_overloaded() {
            return u32::MAX;
        }
        self.held.waited_ticks(now)
    }

    /// Adds the commands that the node is to get now, and returns their number. A leader has `room`
    /// for so many, and any other node refuses them all.
    pub fn release(
        &mut self,
        room: Option<usize>,
        batch: &mut Vec<Request>,
        now: Instant,
    ) -> usize {
        if self.held.is_empty() {
            return 0;
        }
        let before = self.held.under_way();
        let window = match room {
            Some(room) if Rule::ProposalsFollowTheMachine.is_kept() => {
                (self.held.window().min(PROPOSED_MAX)).min(before.saturating_add(room))
            }
            _ => usize::MAX,
        };
        while self.held.under_way() < window
            && let Some(((session, body), ticket)) = (self.held).pop(
                |(session, _), now| self.callers[session].caller.time_left(now),
                now,
            )
        {
            if ticket.is_none() {
                self.refuse(session);
                continue;
            }
            let waiter = self.callers.get_mut(&session);
            waiter.expect("each held command has a caller").ticket = ticket;
            batch.push(Request {
                client: session.client,
                sequence: session.sequence,
                kind: RequestKind::Command,
                body,
            });
        }
        self.held.under_way() - before
    }

    /// The caller of a command that the node has answered, unless it was dismissed.
    pub fn finish(&mut self, session: Session, answer: &Answer, now: Instant) -> Option<Caller> {
        let Entry::Occupied(waiter) = self.callers.entry(session) else {
            return None;
        };
        let ticket = waiter.get().ticket?;
        let caller = waiter.remove().caller;
        let ending = match answer {
            Answer::Done(_) => Ending::with(caller.time_left(now)),
            _ => Ending::Failed,
        };
        self.held.finish(ticket, ending, now);
        Some(caller)
    }

    pub fn tick(&mut self, now: Instant) {
        let time_left =
            |(session, _): &(Session, _), now| self.callers[session].caller.time_left(now);
        for (session, _) in self.held.tick(time_left, now) {
            self.refuse(session);
        }
    }

    pub fn dismiss(&mut self, answer: &Answer) {
        self.held.reset();
        for waiter in std::mem::take(&mut self.callers).into_values() {
            let _ = waiter.caller.send(answer.clone());
        }
    }
}
