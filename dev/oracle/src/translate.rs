//! Converts the engine's messages for raft-rs, so that `cluster.rs` can feed both the same input.

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::{Entry, EntryKind};
use raft::eraftpb;
use raft::eraftpb::MessageType;

use crate::Answer;

/// Marks a vote request that is part of a leadership transfer.
const HANDOVER: &[u8] = raft::CAMPAIGN_TRANSFER;

/// `commit_index` and `commit_term` are the receiver's. An append that begins below that index is
/// trimmed to begin there: raft-rs would ignore its new entries, but the engine uses them.
pub fn translate(message: &Message, commit_index: u64, commit_term: u64) -> eraftpb::Message {
    let mut out = eraftpb::Message {
        from: message.from.0,
        to: message.to.0,
        term: message.term.0,
        ..eraftpb::Message::default()
    };
    match &message.body {
        Body::PreVote {
            last_index,
            last_term,
        } => {
            out.set_msg_type(MessageType::MsgRequestPreVote);
            out.index = last_index.0;
            out.log_term = last_term.0;
        }
        Body::PreVoteReply { granted } => {
            out.set_msg_type(MessageType::MsgRequestPreVoteResponse);
            out.reject = !granted;
        }
        Body::Vote {
            last_index,
            last_term,
            handover,
        } => {
            out.set_msg_type(MessageType::MsgRequestVote);
            out.index = last_index.0;
            out.log_term = last_term.0;
            if *handover {
                out.context = HANDOVER.into();
            }
        }
        Body::VoteReply { granted } => {
            out.set_msg_type(MessageType::MsgRequestVoteResponse);
            out.reject = !granted;
        }
        Body::Append {
            prev_index,
            prev_term,
            commit: leader_commit,
            entries,
        } => {
            out.set_msg_type(MessageType::MsgAppend);
            let uncommitted = entries.iter().filter(|entry| entry.index.0 > commit_index);
            (out.index, out.log_term) = if prev_index.0 < commit_index {
                (commit_index, commit_term)
            } else {
                (prev_index.0, prev_term.0)
            };
            out.commit = leader_commit.0;
            out.entries = uncommitted.map(entry).collect::<Vec<_>>().into();
        }
        Body::AppendAccepted { match_index } => {
            out.set_msg_type(MessageType::MsgAppendResponse);
            out.index = match_index.0;
        }
        Body::AppendRejected {
            prev_index,
            hint_index,
            hint_term,
        } => {
            out.set_msg_type(MessageType::MsgAppendResponse);
            out.index = prev_index.0;
            out.reject = true;
            out.reject_hint = hint_index.0;
            out.log_term = hint_term.0;
        }
        Body::Heartbeat { commit, round: _ } => {
            out.set_msg_type(MessageType::MsgHeartbeat);
            out.commit = commit.0;
        }
        Body::HeartbeatReply { round: _ } => {
            out.set_msg_type(MessageType::MsgHeartbeatResponse);
        }
        Body::TimeoutNow => out.set_msg_type(MessageType::MsgTimeoutNow),
        Body::Snapshot { .. } | Body::SnapshotWanted { .. } => {
            unreachable!("nothing is purged here")
        }
    }
    out
}

fn entry(entry: &Entry) -> eraftpb::Entry {
    assert!(
        entry.kind != EntryKind::Membership,
        "these tests never change the membership"
    );
    eraftpb::Entry {
        index: entry.index.0,
        term: entry.term.0,
        data: entry.data.to_vec().into(),
        ..eraftpb::Entry::default()
    }
}

/// The comparable part of a reply to a vote, pre-vote or append. `None` for other messages.
pub fn answer(message: &Message) -> Option<Answer> {
    match message.body {
        Body::PreVoteReply { granted } => Some(Answer::PreVote { granted }),
        Body::VoteReply { granted } => Some(Answer::Vote { granted }),
        Body::AppendAccepted { match_index } => Some(Answer::Accepted {
            upto: match_index.0,
        }),
        Body::AppendRejected {
            hint_index,
            hint_term,
            ..
        } => Some(Answer::Rejected {
            hint: hint_index.0,
            hint_term: hint_term.0,
        }),
        _ => None,
    }
}
