//! The commands of clients. They wait here until the state machine will soon have time for them: in
//! the log, they could no longer be refused, and each linearizable read would wait for them.

use std::collections::BTreeMap;
use std::time::Duration;

use afterimage_engine::__private::LaterRule;
use afterimage_engine::node::{Request, RequestKind};

use super::queue::{OVERLOADED, Queue};
use crate::Config;
use crate::call::{Answer, Session};
use crate::caller::Caller;
use crate::config::ELECTION_TICKS;

/// The node lets 4,096 requests wait. The rest of those places are for reads and for the server.
const PROPOSED_MAX: usize = 4000;
const PROPOSED_MIN: usize = 8;
/// The next commands may be far slower than the last ones, so the window grows in steps.
const GROWTH_MAX: f64 = 16.0;

pub struct Commands {
    held: Queue<Request>,
    /// One for each command in `held`.
    held_callers: BTreeMap<Session, Caller>,
    /// Only these take the node's answers. The node may still answer a caller that was dismissed,
    /// while the retry is held.
    proposed_callers: BTreeMap<Session, Caller>,
    /// The state machine's time for the log in about the last election timeout.
    busy: Duration,
    /// A state machine that is less busy than this has time for more commands.
    busy_min: Duration,
}

impl Commands {
    pub fn new(config: &Config) -> Self {
        Commands {
            held: Queue::new(config),
            held_callers: BTreeMap::new(),
            proposed_callers: BTreeMap::new(),
            busy: Duration::ZERO,
            busy_min: config.election_timeout / 4,
        }
    }

    pub fn add(&mut self, session: Session, body: Vec<u8>, caller: Caller) {
        // A retry of a command that still waits here takes its place. Proposing it again could be
        // refused, and that answer would be false for the first attempt.
        let callers = if self.proposed_callers.contains_key(&session) {
            &mut self.proposed_callers
        } else {
            &mut self.held_callers
        };
        if let Some(earlier) = callers.insert(session, caller) {
            let _ = earlier.send(Answer::Unknown("a retry has replaced it".to_owned()));
            return;
        }
        let bytes = body.len();
        let request = Request {
            client: session.client,
            sequence: session.sequence,
            kind: RequestKind::Command,
            body,
        };
        if let Err(request) = self.held.push(request, bytes) {
            self.refuse(&request);
        }
    }

    fn take_held_caller(&mut self, request: &Request) -> (Session, Caller) {
        let session = Session {
            client: request.client,
            sequence: request.sequence,
        };
        let caller = self.held_callers.remove_entry(&session);
        caller.expect("each held command has a caller")
    }

    fn refuse(&mut self, request: &Request) {
        self.take_held_caller(request).1.turn_away(OVERLOADED);
    }

    /// How many commands a leader keeps in its log: as many as it has answered in the last election
    /// timeout, and more if its state machine has had time to spare.
    fn window(&self) -> usize {
        let growth = self
            .busy_min
            .div_duration_f64(self.busy)
            .clamp(1.0, GROWTH_MAX);
        let window = self.held.served_lately() as f64 * growth;
        (window as usize).clamp(PROPOSED_MIN, PROPOSED_MAX)
    }

    pub fn charge(&mut self, time: Duration) {
        self.busy += time;
    }

    /// Adds the commands that the node is to get now. A node that does not lead refuses them all.
    pub fn release(&mut self, is_leader: bool, batch: &mut Vec<Request>) {
        if self.held.is_empty() {
            return;
        }
        let window = if is_leader && LaterRule::ProposalsFollowTheMachine.is_kept() {
            self.window()
        } else {
            usize::MAX
        };
        while self.proposed_callers.len() < window
            && let Some(request) = self.held.pop()
        {
            let (session, caller) = self.take_held_caller(&request);
            self.proposed_callers.insert(session, caller);
            batch.push(request);
        }
    }

    /// The caller of a command that the node has answered, unless it was dismissed.
    pub fn finish(&mut self, session: Session, answer: &Answer) -> Option<Caller> {
        let caller = self.proposed_callers.remove(&session)?;
        if matches!(answer, Answer::Done(_)) {
            self.held.count_served();
        }
        Some(caller)
    }

    pub fn tick(&mut self) {
        self.busy -= self.busy / ELECTION_TICKS;
        self.held.tick();
        while let Some(request) = self.held.pop_overdue() {
            self.refuse(&request);
        }
    }

    pub fn dismiss(&mut self, answer: &Answer) {
        self.held.drain().for_each(drop);
        let callers = [&mut self.proposed_callers, &mut self.held_callers].map(std::mem::take);
        for caller in callers.into_iter().flat_map(BTreeMap::into_values) {
            let _ = caller.send(answer.clone());
        }
    }
}
