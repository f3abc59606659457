//! The messages that the members of a cluster send each other, and what an operator asks of them.

use crate::entry::{Entry, SnapshotMeta};
use crate::ids::{Index, NodeId, Term};

/// One message. `term` is the sender's term, except in `PreVote` and in a granted `PreVoteReply`:
/// there it is the term that the candidate would start.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Message {
    pub from: NodeId,
    pub to: NodeId,
    pub term: Term,
    pub body: Body,
}

/// What a message says.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Body {
    /// Asks whether the receiver would vote for the sender, without changing any term.
    PreVote {
        last_index: Index,
        last_term: Term,
    },
    PreVoteReply {
        granted: bool,
    },
    /// `handover`: the leader asked for this election (`TimeoutNow`), so members may vote even if
    /// they have recently heard from it.
    Vote {
        last_index: Index,
        last_term: Term,
        handover: bool,
    },
    VoteReply {
        granted: bool,
    },
    Append {
        prev_index: Index,
        prev_term: Term,
        commit: Index,
        entries: Vec<Entry>,
    },
    /// Everything up to `match_index` equals the leader's log and is durable.
    AppendAccepted {
        match_index: Index,
    },
    /// `prev_index` (as in the request) did not match. The logs are equal up to `hint_index` at
    /// most, where the follower has `hint_term`. So the leader skips whole terms at once (Raft
    /// thesis, 3.5).
    AppendRejected {
        prev_index: Index,
        hint_index: Index,
        hint_term: Term,
    },
    /// The reply echoes `round`. Once a quorum has, the leader may serve the reads waiting for it.
    Heartbeat {
        commit: Index,
        round: u64,
    },
    HeartbeatReply {
        round: u64,
    },
    /// A piece of the snapshot's data at `offset`; `done` is set with the last one.
    Snapshot {
        meta: SnapshotMeta,
        offset: u64,
        data: Vec<u8>,
        done: bool,
    },
    /// The receiver wants the piece at `offset` next, of the snapshot that
    /// ends at `last_index`.
    SnapshotWanted {
        last_index: Index,
        offset: u64,
    },
    /// The leader hands over its leadership: the receiver must campaign at once.
    TimeoutNow,
}

impl Body {
    /// The message's name in traces.
    pub fn name(&self) -> &'static str {
        match self {
            Body::PreVote { .. } => "pre-vote",
            Body::PreVoteReply { .. } => "pre-vote-reply",
            Body::Vote { handover: true, .. } => "handover-vote",
            Body::Vote { .. } => "vote",
            Body::VoteReply { .. } => "vote-reply",
            Body::Append { .. } => "append",
            Body::AppendAccepted { .. } => "append-accepted",
            Body::AppendRejected { .. } => "append-rejected",
            Body::Heartbeat { .. } => "heartbeat",
            Body::HeartbeatReply { .. } => "heartbeat-reply",
            Body::Snapshot { .. } => "snapshot",
            Body::SnapshotWanted { .. } => "snapshot-wanted",
            Body::TimeoutNow => "timeout-now",
        }
    }
}

/// One step from a membership to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A new server, which starts with an empty log and an empty membership. It
    /// receives the log and does not vote.
    AddLearner(NodeId),
    /// A learner that has caught up becomes a voter.
    Promote(NodeId),
    /// A voter or a learner leaves the cluster. If its disk was lost, its ID must not be used
    /// again, because no other server can keep the promises that it made.
    Remove(NodeId),
}

/// Why a leader refuses a request. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("this member does not lead")]
    NotLeader(NotLeader),
    #[error("the leadership is being handed to member {to}: try there, or again")]
    HandingOver { to: NodeId },
    #[error("the membership of index {index} is not committed yet: try again")]
    ChangePending { index: Index },
    #[error("the leader has not committed an entry of its own term yet: try again")]
    CommitUnknown,
    #[error("member {0} is already in the cluster")]
    IsMember(NodeId),
    #[error("member {0} is not in the cluster")]
    NotMember(NodeId),
    #[error("member {0} is not a learner: add it as one first")]
    NotLearner(NodeId),
    #[error("member {0} is not a voter")]
    NotVoter(NodeId),
    #[error("member {0} does not have all committed entries yet: try again")]
    NotCaughtUp(NodeId),
    #[error("member {0} is the last voter")]
    LastVoter(NodeId),
}

impl Refused {
    /// The member to retry at. `this`: the member that refused.
    pub fn leader(&self, this: NodeId) -> Option<NodeId> {
        match *self {
            Refused::NotLeader(NotLeader { leader }) => leader,
            Refused::HandingOver { to } => Some(to),
            _ => Some(this),
        }
    }
}

/// Only the leader can do this. `leader` is its ID, if known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotLeader {
    pub leader: Option<NodeId>,
}
