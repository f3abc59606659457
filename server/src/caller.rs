//! Where the answer to a call goes, and how the state machine's bytes become that answer.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::Index;
use crate::buffers::{Buffers, Held, Ticket};
use crate::call::{Answer, Call};
use crate::machine::{Outcome, user_query};

pub struct Caller {
    sender: oneshot::Sender<Held>,
    /// `None` for the server's own handle, which takes its answer at once.
    buffers: Option<Arc<Buffers>>,
    /// For a read.
    pub ticket: Option<Ticket>,
    /// The state machine's answer ends with an [`Outcome`].
    is_in_session: bool,
    /// The answer, once the leadership is confirmed or the entry is committed.
    pub read_index: Option<Index>,
}

impl Caller {
    pub fn new(call: &Call, buffers: Option<&Arc<Buffers>>) -> (Self, oneshot::Receiver<Held>) {
        let (sender, receiver) = oneshot::channel();
        let caller = Caller {
            sender,
            buffers: buffers.cloned(),
            ticket: None,
            read_index: None,
            is_in_session: call.needs_sessions(),
        };
        (caller, receiver)
    }

    /// Returns the query for the node.
    pub fn begin_read(&mut self, buffers: &Arc<Buffers>, body: &[u8]) -> Vec<u8> {
        user_query(
            body,
            self.ticket
                .insert(buffers.begin_read(self.buffers.is_none())),
        )
    }

    /// Whether these bytes of the state machine answer a user's command.
    pub fn is_applied(&self, answer: &[u8]) -> bool {
        !self.is_in_session || answer.last() == Some(&(Outcome::Applied as u8))
    }

    /// A caller that has left needs no answer, so this may fail.
    pub fn send(self, answer: Answer) -> Result<(), Held> {
        let held = match (answer, self.ticket.as_ref().and_then(Ticket::take)) {
            (Answer::Done(_), Some(read)) => read,
            (Answer::Done(body), None) => match self.read_index {
                Some(index) => Held(Answer::Index(index.0), None),
                None => self.done(body),
            },
            (other, _) => Held(other, None),
        };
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
            // The empty answer of a confirmed leader: see `Core::call_in_session`.
            (None, _) => Answer::NoSessions,
        };
        Held(answer, None)
    }
}
