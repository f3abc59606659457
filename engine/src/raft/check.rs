//! Refuses the messages that would break an assertion of the core.
//!
//! Members trust each other, so a well-formed lie still does harm. But a peer with a bug, or two
//! servers with one ID, must not take a healthy member down.

use super::core::{Raft, State};
use super::{Body, LogView, Message, members};
use crate::entry::{Entry, EntryKind, SnapshotMeta};
use crate::error::{Error, Result};
use crate::ids::{Index, NUMBER_MAX, Term};
use crate::snapshot::MEMBERSHIP_BYTES_MAX;

/// The highest term or index in a message. It leaves room to count on before the disk's limit.
const RECEIVED_MAX: u64 = NUMBER_MAX / 2;

/// Why no correct member can have sent a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidMessage(pub(crate) &'static str);

impl Raft {
    /// Refuses a message that no correct member can have sent, and on which [`Raft::step`] might
    /// panic or fail. The outer error comes from the log.
    pub fn check_message(
        &self,
        message: &Message,
        log: &dyn LogView,
    ) -> Result<Result<(), InvalidMessage>> {
        let mut problem = malformed(message);
        // The content of an outdated message is not looked at.
        if problem.is_none() && message.term >= self.term() {
            problem = self.contradiction(message, log)?;
        }
        Ok(problem.map_or(Ok(()), |why| Err(InvalidMessage(why))))
    }

    fn contradiction(&self, message: &Message, log: &dyn LogView) -> Result<Option<&'static str>> {
        let is_this_term = message.term == self.term();
        let leading = match &self.state {
            State::Leader(leader) if is_this_term => Some(leader),
            _ => None,
        };
        let is_rival = is_this_term && self.leader.is_some_and(|leader| leader != message.from);
        // Up to here the sender's log must equal this one.
        let settled = if is_this_term {
            self.matched_index()
        } else {
            self.commit_index
        };
        Ok(match &message.body {
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } if is_rival => {
                Some("the term has another leader")
            }
            Body::Append {
                prev_index,
                prev_term,
                entries,
                ..
            } => {
                let first = (*prev_index, *prev_term);
                let rest = entries.iter().map(|entry| (entry.index, entry.term));
                self.differs(std::iter::once(first).chain(rest), settled, log)?
                    .then_some("the entries contradict what is committed or verified")
            }
            Body::Snapshot { meta, .. }
                if self.receives_other(message.from, message.term, meta) =>
            {
                Some("the pieces of one snapshot describe it differently")
            }
            Body::Snapshot { meta, .. } => {
                let last = std::iter::once((meta.last_index, meta.last_term));
                self.differs(last, settled, log)?
                    .then_some("the snapshot contradicts what is committed or verified")
            }
            Body::Heartbeat { commit, .. } => {
                let commit = self.durable_index().min(*commit);
                let is_discarded = |last| commit >= last && commit > self.commit_index;
                (self.finishing_install().is_some_and(is_discarded))
                    .then_some("it commits entries that a snapshot is replacing")
            }
            // Requests for votes wait until the candidate's own vote is durable.
            Body::VoteReply { granted: true } => (is_this_term
                && matches!(self.state, State::Candidate(_))
                && self.durability.hard_state_waits_for().is_some())
            .then_some("it grants a vote that was never asked for"),
            Body::AppendAccepted { match_index } => (leading.is_some()
                && *match_index > self.view(log).last_index())
            .then_some("it acknowledges entries that were never sent"),
            Body::HeartbeatReply { round } => leading
                .is_some_and(|leader| *round > leader.reads.round())
                .then_some("it answers a heartbeat that was never sent"),
            _ => None,
        })
    }

    /// Whether one of these ascending positions has another term here, up to `settled`.
    fn differs(
        &self,
        positions: impl Iterator<Item = (Index, Term)>,
        settled: Index,
        log: &dyn LogView,
    ) -> Result<bool> {
        for (index, term) in positions.take_while(|(index, _)| *index <= settled) {
            match self.view(log).term(index) {
                Ok(here) if here != term => return Ok(true),
                Ok(_) | Err(Error::Purged { .. } | Error::Unavailable { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }
}

/// What is wrong with a message, whoever receives it.
pub(crate) fn malformed(message: &Message) -> Option<&'static str> {
    let term = message.term;
    if term.0 > RECEIVED_MAX {
        return Some("the term is out of range");
    }
    let is_position = |index: Index, its_term: Term| {
        index.0 <= RECEIVED_MAX && its_term <= term && (index.0 == 0) == (its_term.0 == 0)
    };
    match &message.body {
        Body::Append {
            prev_index,
            prev_term,
            entries,
            ..
        } => {
            if !is_position(*prev_index, *prev_term) {
                return Some("the index or term before the entries is impossible");
            }
            let mut last = (*prev_index, *prev_term);
            entries.iter().find_map(|entry| {
                let follows = entry.index == last.0.next() && entry.term >= last.1;
                last = (entry.index, entry.term);
                if !follows || !is_position(entry.index, entry.term) {
                    return Some("the indexes or terms of the entries are out of order");
                }
                malformed_entry(entry)
            })
        }
        Body::Snapshot { meta, .. } => {
            let SnapshotMeta { membership, .. } = meta;
            let members = membership.voters.len() + membership.learners.len();
            (!is_position(meta.last_index, meta.last_term)
                || 8 * members + 8 > MEMBERSHIP_BYTES_MAX)
                .then_some("the snapshot's index, term or membership is impossible")
        }
        _ => None,
    }
}

fn malformed_entry(entry: &Entry) -> Option<&'static str> {
    if entry.data.len() > crate::store::ENTRY_BYTES_MAX {
        return Some("an entry is too large");
    }
    let is_valid = || entry.data.len() <= MEMBERSHIP_BYTES_MAX && members::decode(entry).is_ok();
    (entry.kind == EntryKind::Membership && !is_valid()).then_some("a membership is invalid")
}
