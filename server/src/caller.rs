//! Where the answer to a call goes, and how the state machine's bytes become that answer.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::Index;
use crate::buffers::{Buffers, Held};
use crate::call::{Answer, Call};
use crate::deadline::Deadline;
use crate::machine::{Machine, Outcome};
use crate::rt::Instant;

/// What is known of a caller at the other end of a connection.
#[derive(Clone, Copy)]
pub struct Remote<'a> {
    /// Its answer takes its memory from these.
    pub buffers: &'a Arc<Buffers>,
    pub deadline: Option<Deadline>,
}

pub struct Caller {
    sender: oneshot::Sender<Held>,
    /// `None` for the server's own handle, which takes its answer at once, whatever its size.
    buffers: Option<Arc<Buffers>>,
    deadline: Option<Deadline>,
    /// For a read, until the query runs.
    pub query: Option<Vec<u8>>,
    /// Any other member could serve the call too.
    is_for_any_member: bool,
    /// The state machine's answer ends with an [`Outcome`].
    is_in_session: bool,
    /// The answer, once the leadership is confirmed or the entry is committed.
    pub read_index: Option<Index>,
}

impl Caller {
    pub fn new(call: &Call, remote: Option<Remote<'_>>) -> (Self, oneshot::Receiver<Held>) {
        let (sender, receiver) = oneshot::channel();
        let caller = Caller {
            sender,
            buffers: remote.map(|remote| remote.buffers.clone()),
            deadline: remote.and_then(|remote| remote.deadline),
            query: None,
            is_for_any_member: matches!(call, Call::ReadHere(_) | Call::ReadAfter(..)),
            read_index: None,
            is_in_session: call.needs_sessions(),
        };
        (caller, receiver)
    }

    /// For how much longer it waits at most. Zero if it has left.
    pub fn time_left(&self, now: Instant) -> Duration {
        if self.sender.is_closed() {
            return Duration::ZERO;
        }
        (self.deadline).map_or(Duration::MAX, |deadline| deadline.time_left(now))
    }

    /// The answer takes its share of the memory at once, because many may be made before any is sent.
    pub fn run_query(&mut self, machine: &Machine) -> Held {
        let query = self.query.take().expect("only reads wait for the machine");
        match (machine.ask(&query), &self.buffers) {
            (Ok(body), Some(buffers)) => buffers.hold_read_answer(body),
            (Ok(body), None) => Held(Answer::Done(body), None),
            (Err(why), _) => Held(Answer::Refused(why), None),
        }
    }

    /// Whether these bytes of the state machine answer a user's command.
    pub fn is_applied(&self, answer: &[u8]) -> bool {
        !self.is_in_session || answer.last() == Some(&(Outcome::Applied as u8))
    }

    /// The call has had no effect, and may be made again.
    pub fn turn_away(self, why: &str) {
        let answer = if self.is_for_any_member {
            Answer::Elsewhere(why.to_owned())
        } else {
            Answer::Busy(why.to_owned())
        };
        drop(self.send(answer));
    }

    /// A caller that has left needs no answer, so this may fail.
    pub fn send(self, answer: Answer) -> Result<(), Held> {
        let held = match (answer, self.read_index) {
            (Answer::Done(_), Some(index)) => Held(Answer::Index(index.0), None),
            (Answer::Done(body), None) => self.done(body),
            (other, _) => Held(other, None),
        };
        self.send_held(held)
    }

    pub fn send_held(self, held: Held) -> Result<(), Held> {
        self.sender.send(held)
    }

    fn done(&self, mut body: Vec<u8>) -> Held {
        let outcome = if self.is_in_session {
            Outcome::pop(&mut body)
        } else {
            Some(Outcome::Applied)
        };
        let answer = match (outcome, &self.buffers) {
            (Some(Outcome::Applied), Some(buffers)) => return buffers.hold_command_answer(body),
            (Some(Outcome::Applied), None) => Answer::Done(body),
            (Some(Outcome::Registered), _) => Answer::Registered,
            (Some(Outcome::Expired), _) => Answer::Expired,
            (Some(Outcome::Forgotten), _) => Answer::Forgotten,
            // The state machine has skipped the entry.
            (None, _) => Answer::NoSessions,
        };
        Held(answer, None)
    }
}
