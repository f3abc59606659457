//! The inputs and outputs of a node: ticks, messages, and clients' requests with their answers.

pub use afterimage_host::{Reply, Request, RequestKind};

use crate::repair::Envelope;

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
