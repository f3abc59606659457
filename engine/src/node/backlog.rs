//! Keeps the log from running away from a state machine that is lent, and so slows nothing down by
//! itself. While the *backlog* is full, a leader refuses commands, and a follower lets its leader's
//! entries wait, as a slow network would.
//!
//! Only what has come since the state machine last had nothing to do counts. So a node that replays
//! its log, or restores a snapshot, still helps to commit. The server also begins the count anew for
//! a follower that a commit has come to depend on: see `forgive_backlog`.

use std::collections::VecDeque;

use crate::entry::Entry;
use crate::error::Result;
use crate::knob::{Knob, Limit};
use crate::raft::{Body, Message};
use crate::repair::Envelope;
use crate::rule::rule;

use super::{Node, StateMachine};

/// An entry counts once more for each of these in its data, so that the bytes are bounded too.
const UNIT_BYTES: Limit<usize> = Limit(16 << 10, Knob::BacklogUnitBytes);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The entries that were appended, less those that were applied.
    size: u64,
    /// The leader's messages that wait, oldest first.
    held: VecDeque<Envelope>,
    /// For how long none of them has been passed on.
    held_ticks: u64,
}

impl Backlog {
    pub fn add(&mut self, entries: &[Entry]) {
        self.size += entries.iter().map(weight).sum::<u64>();
    }

    pub fn remove(&mut self, entry: &Entry) {
        self.size = self.size.saturating_sub(weight(entry));
    }

    pub fn tick(&mut self) {
        self.held_ticks += u64::from(!self.held.is_empty());
    }

    pub fn clear(&mut self) {
        self.size = 0;
    }
}

fn weight(entry: &Entry) -> u64 {
    1 + (entry.data.len() / UNIT_BYTES.get()) as u64
}

impl<S: StateMachine> Node<S> {
    /// Never unless there are entries to apply: further ones may be needed to commit the others.
    pub(super) fn is_backlog_full(&self) -> bool {
        (self.settings.backlog_max).is_some_and(|max| self.backlog.size >= max)
            && self.receiving.may_apply()
            && self.replica.applied_index() < self.applicable_index()
            && rule!(BacklogsAreBounded)
    }

    /// Whether the envelope has to wait for the state machine, if its content counts.
    pub(super) fn must_hold(&self, envelope: &Envelope) -> bool {
        let body = envelope.message().map(|message| &message.body);
        matches!(body, Some(Body::Append { .. }))
            && (!self.backlog.held.is_empty() || self.is_backlog_full())
    }

    pub(super) fn hold(&mut self, append: &Message, envelope: Envelope) {
        self.raft.answer_held(append, self.backlog.held_ticks);
        // Any more are repetitions, or will be repeated.
        if self.backlog.held.len() < self.settings.raft.inflight_max {
            self.backlog.held.push_back(envelope);
        }
    }

    /// Passes the messages that have waited to the core, as far as there is room.
    pub(super) fn release_appends(&mut self) -> Result<()> {
        while !self.is_backlog_full()
            && let Some(envelope) = self.backlog.held.pop_front()
        {
            self.backlog.held_ticks = 0;
            // The message was checked against an earlier state.
            if self.is_of_own_history(&envelope)
                && let Some(message) = envelope.into_message()
                && self.check_content(&message)?.is_ok()
            {
                let entropy = self.host.env.random();
                self.raft.step(message, &self.store, entropy)?;
                self.drain()?;
            }
        }
        Ok(())
    }
}
