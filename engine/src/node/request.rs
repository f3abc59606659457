//! The inputs and outputs of a node: ticks, messages, and clients' requests with their answers.

use crate::ids::NodeId;
use crate::repair::Envelope;

/// A client's request. `client` and `sequence` ensure that a retried command is applied only once
/// (Raft thesis, 6.3). A client's sequence numbers must increase, a retry must have the same
/// number, and a client may have only one command outstanding. For how many clients are
/// remembered, see [`Limits::DEFAULT`](super::session::Limits::DEFAULT).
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
    /// Changes the state: [`StateMachine::apply`](super::StateMachine::apply).
    Command,
    /// Reads the state, linearizably: [`StateMachine::query`](super::StateMachine::query).
    Query,
}

/// An input of a node.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation per message"
)]
pub enum Input {
    Tick,
    Message(Envelope),
    Request(Request),
}

/// What a node asks its host to do.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation per message"
)]
pub enum Output {
    Send(Envelope),
    Reply {
        client: u64,
        sequence: u64,
        reply: Reply,
    },
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The command's answer, or the read's. The command is committed, and
    /// durable on a quorum.
    Done(Vec<u8>),
    /// This node can't serve the request, which had no effect here; try `leader`. During a handover
    /// of the leadership, that is the successor. A leader also gives this answer, naming itself, if
    /// too many requests are waiting, or if the body is larger than
    /// [`BODY_BYTES_MAX`](super::session::BODY_BYTES_MAX).
    NotLeader { leader: Option<NodeId> },
    /// The request may have taken effect, may still do so, or never will: retry it with the same
    /// sequence to get the answer. This is also the answer to a sequence older than the client's
    /// last one.
    Unknown,
}
