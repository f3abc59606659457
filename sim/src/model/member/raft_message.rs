//! Implements [`Wire`] for the messages of Raft: their size for the network, their meaning for the
//! checkers (`claim`), and their text for the trace.

use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};

use afterimage_host::raft::{Body, Message};
use afterimage_host::{Entry, NodeId};

use super::{Claim, Wire};
use crate::model::trace::names::entry_names;
use crate::model::trace::shown::Shown;

/// The approximate size of a message, and of each entry in it, without their data.
const HEADER_BYTES: u64 = 64;

impl Wire for Message {
    fn kind(&self) -> &'static str {
        self.body.name()
    }

    fn bytes(&self) -> u64 {
        let entry_bytes = |entry: &Entry| HEADER_BYTES + entry.data.len() as u64;
        let data = match &self.body {
            Body::Append { entries, .. } => entries.iter().map(entry_bytes).sum(),
            Body::Snapshot { data, .. } => data.len() as u64,
            _ => 0,
        };
        HEADER_BYTES + data
    }

    fn claim(&self, from: NodeId, to: NodeId) -> Claim {
        let term = self.term;
        match &self.body {
            // A pre-vote only asks whether an election could be won. It promises nothing.
            Body::PreVote { .. } | Body::PreVoteReply { .. } => Claim::Nothing,
            Body::Vote { .. } => Claim::Votes(term, from),
            Body::VoteReply { granted: true } => Claim::Votes(term, to),
            Body::Append {
                prev_index,
                entries,
                ..
            } => Claim::Leads(term, Some(*prev_index + entries.len() as u64)),
            Body::Heartbeat { .. } | Body::Snapshot { .. } => Claim::Leads(term, None),
            Body::TimeoutNow => Claim::HandsOver(term),
            Body::AppendAccepted { match_index } => Claim::Accepts(term, *match_index),
            Body::VoteReply { granted: false }
            | Body::AppendRejected { .. }
            | Body::HeartbeatReply { .. }
            | Body::SnapshotWanted { .. } => Claim::Answers(term),
        }
    }

    fn watermark(&self) -> Option<(&'static str, u64)> {
        match &self.body {
            Body::Append { entries, .. } => Some(("entries-of-an-append", entries.len() as u64)),
            Body::Snapshot { offset, data, .. } => {
                Some(("bytes-of-a-snapshot", offset + data.len() as u64))
            }
            _ => None,
        }
    }

    fn digest(&self, mut digest: &mut dyn Hasher) {
        self.hash(&mut digest);
    }

    fn show(&self, f: &mut dyn Write) -> fmt::Result {
        write!(f, "{} term={}", self.body.name(), self.term)?;
        match &self.body {
            Body::PreVote {
                last_index,
                last_term,
            }
            | Body::Vote {
                last_index,
                last_term,
                ..
            } => write!(f, " last={last_term}/{last_index}"),
            Body::PreVoteReply { granted } | Body::VoteReply { granted } => {
                f.write_str(if *granted { " granted" } else { " refused" })
            }
            Body::Append {
                prev_index,
                prev_term,
                commit,
                entries,
            } => {
                write!(f, " prev={prev_term}/{prev_index} commit={commit} ")?;
                f.write_str(&entry_names(entries.iter().map(|e| (e.term, e.index))))
            }
            Body::AppendAccepted { match_index } => write!(f, " match={match_index}"),
            Body::AppendRejected {
                prev_index,
                hint_index,
                hint_term,
            } => write!(f, " prev={prev_index} hint={hint_term}/{hint_index}"),
            Body::Heartbeat { commit, round } => write!(f, " commit={commit} round={round}"),
            Body::HeartbeatReply { round } => write!(f, " round={round}"),
            Body::Snapshot {
                meta,
                offset,
                data,
                done,
            } => {
                let done = if *done { " done" } else { "" };
                write!(f, " {} @{offset}+{}{done}", Shown(meta), data.len())
            }
            Body::SnapshotWanted { last_index, offset } => {
                write!(f, " last={last_index} @{offset}")
            }
            Body::TimeoutNow => Ok(()),
        }
    }
}
