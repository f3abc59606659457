//! Clients' requests, and their answers.

use crate::ids::NodeId;

/// A client's request. `client` and `sequence` ensure that a retried command is applied only once
/// (Raft thesis, 6.3). A client's sequence numbers must increase, a retry must have the same
/// number, and a client may have only one command outstanding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub client: u64,
    pub sequence: u64,
    pub kind: RequestKind,
    pub body: Vec<u8>,
}

/// Whether a request goes through the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestKind {
    /// Changes the state: [`StateMachine::apply`](crate::StateMachine::apply).
    Command,
    /// Reads the state, linearizably: [`StateMachine::query`](crate::StateMachine::query).
    Query,
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The command's answer, or the read's. The command is committed, and
    /// durable on a quorum.
    Done(Vec<u8>),
    /// This node can't serve the request, which had no effect here; try `leader`. During a handover
    /// of the leadership, that is the successor. A leader also gives this answer, naming itself, if
    /// too many requests are waiting, or if the body is too large.
    NotLeader { leader: Option<NodeId> },
    /// The request may have taken effect, may still do so, or never will: retry it with the same
    /// sequence to get the answer. This is also the answer to a sequence older than the client's
    /// last one.
    Unknown,
}
