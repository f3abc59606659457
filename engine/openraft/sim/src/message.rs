//! OpenRaft's RPC requests and responses, as messages for the simulated network (`Wire`).

use std::fmt;
use std::sync::Arc;

use afterimage_openraft::{LogId, position};
use afterimage_sim::member::{Claim, Index, NodeId, Term, Wire};
use openraft::alias::{SnapshotMetaOf, VoteOf};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::Types;

/// The `u64` is a request id, which the `Answer` repeats.
#[derive(Debug, Clone)]
pub enum Message {
    Append(u64, AppendEntriesRequest<Types>),
    Vote(u64, VoteRequest<Types>),
    Snapshot(u64, VoteOf<Types>, SnapshotMetaOf<Types>, Data),
    TransferLeader(u64, TransferLeaderRequest<Types>),
    Answer(u64, Response),
}

#[derive(Debug, Clone)]
pub enum Response {
    /// With the term and the last index of the request, which `claim` needs.
    Append(AppendResult<Types>, Term, Index),
    Vote(VoteResponse<Types>),
    Snapshot(SnapshotResponse<Types>),
    TransferLeader(TransferLeaderResponse<Types>),
}

/// The data of a snapshot.
#[derive(Clone)]
pub struct Data(pub Arc<[u8]>);

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

fn term(vote: &VoteOf<Types>) -> Term {
    Term(vote.leader_id.term)
}

/// The last index of a log, which may be empty.
fn end(last: Option<&LogId>) -> Index {
    last.map_or(Index(0), |id| position(id).0)
}

/// The term of an append, and the index of its last entry (of `prev_log_id` if it has none).
pub fn term_and_last_index(rpc: &AppendEntriesRequest<Types>) -> (Term, Index) {
    let last = rpc.entries.last().map(|entry| entry.log_id);
    (term(&rpc.vote), end(last.or(rpc.prev_log_id).as_ref()))
}

impl Wire for Message {
    fn kind(&self) -> &'static str {
        match self {
            Message::Append(..) => "append",
            Message::Vote(..) => "vote",
            Message::Snapshot(..) => "snapshot",
            Message::TransferLeader(..) => "transfer-leader",
            Message::Answer(_, Response::Append(..)) => "append-answer",
            Message::Answer(_, Response::Vote(_)) => "vote-answer",
            Message::Answer(_, Response::Snapshot(_)) => "snapshot-answer",
            Message::Answer(_, Response::TransferLeader(_)) => "transfer-leader-answer",
        }
    }

    fn bytes(&self) -> u64 {
        const HEADER_BYTES: usize = 64;
        let data = match self {
            Message::Append(_, rpc) => rpc.entries.len() * HEADER_BYTES,
            Message::Snapshot(_, _, _, data) => data.0.len(),
            _ => 0,
        };
        (HEADER_BYTES + data) as u64
    }

    fn show(&self, f: &mut dyn fmt::Write) -> fmt::Result {
        write!(f, "{} ", self.kind())?;
        match self {
            Message::Append(_, rpc) => write!(f, "{rpc}"),
            Message::Vote(_, rpc) => write!(f, "{rpc}"),
            Message::Snapshot(_, vote, meta, data) => write!(f, "vote={vote} {meta} {data:?}"),
            Message::TransferLeader(_, rpc) => write!(f, "{rpc}"),
            Message::Answer(_, Response::Append(Ok(upto), ..)) => {
                write!(f, "up to {}", end(upto.as_ref()))
            }
            Message::Answer(_, Response::Append(Err(refusal), ..)) => write!(f, "{refusal}"),
            Message::Answer(_, Response::Vote(answer)) => write!(f, "{answer}"),
            Message::Answer(_, Response::Snapshot(answer)) => write!(f, "{answer}"),
            Message::Answer(_, Response::TransferLeader(answer)) => write!(f, "{answer:?}"),
        }
    }

    /// What the message asserts about its sender, for the simulator's checkers. A `HigherVote`
    /// asserts nothing: a leader that gets one may briefly go on in its term, which does no harm.
    fn claim(&self, from: NodeId, to: NodeId) -> Claim {
        match self {
            Message::Append(_, rpc) => {
                let (term, end) = term_and_last_index(rpc);
                Claim::Leads(term, Some(end))
            }
            Message::Vote(_, rpc) => Claim::Votes(term(&rpc.vote), from),
            Message::Snapshot(_, vote, ..) => Claim::Leads(term(vote), None),
            Message::Answer(_, Response::Append(answer, term, request_end)) => match answer {
                Ok(upto) => Claim::Accepts(*term, end(upto.as_ref()).min(*request_end)),
                Err(AppendError::Conflict { .. }) => Claim::Answers(*term),
                Err(AppendError::HigherVote(_)) => Claim::Nothing,
            },
            Message::Answer(_, Response::Vote(answer)) if answer.vote_granted => {
                Claim::Votes(term(&answer.vote), to)
            }
            _ => Claim::Nothing,
        }
    }
}
