//! The envelopes of the engine as messages of the simulated network.

use std::any::Any;
use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};

use afterimage_engine::NodeId;
use afterimage_engine::raft::Body;
use afterimage_engine::repair::Envelope;
use afterimage_sim::member::{Claim, Wire};
use afterimage_sim::protocol::AnyMessage;

/// The approximate size of a message that is not one of Raft, without its attachment.
const NOTE_BYTES: u64 = 64;

#[derive(Debug, Clone)]
pub(crate) struct EngineMessage(pub Envelope);

/// The envelope of a message in a cluster of the engine.
pub(crate) fn envelope(message: &AnyMessage) -> &Envelope {
    let message: Option<&EngineMessage> = (&**message as &dyn Any).downcast_ref();
    &message.expect("a run has one protocol").0
}

impl Wire for EngineMessage {
    fn kind(&self) -> &'static str {
        self.0.name()
    }

    fn bytes(&self) -> u64 {
        let of_note = || NOTE_BYTES + self.0.attachment().len() as u64;
        self.0.message().map_or_else(of_note, Wire::bytes)
    }

    fn claim(&self, from: NodeId, to: NodeId) -> Claim {
        (self.0.message()).map_or(Claim::Nothing, |message| message.claim(from, to))
    }

    fn watermark(&self) -> Option<(&'static str, u64)> {
        self.0.message()?.watermark()
    }

    fn digest(&self, mut digest: &mut dyn Hasher) {
        self.0.hash(&mut digest);
    }

    fn show(&self, f: &mut dyn Write) -> fmt::Result {
        match self.0.message() {
            Some(message) => message.show(f),
            None => write!(f, "{}", self.0),
        }
    }
}

/// The simulated network carries values, and a real one carries the attachment as bytes.
pub(super) fn check_encoding(sent: &Envelope) {
    // All of Raft's messages have the same kind of attachment, so the frequent ones are left out.
    if let Some(
        Body::Append { .. }
        | Body::AppendAccepted { .. }
        | Body::Heartbeat { .. }
        | Body::HeartbeatReply { .. },
    ) = sent.message().map(|it| &it.body)
    {
        return;
    }
    let (from, to, message) = (sent.sender(), sent.receiver(), sent.message().cloned());
    let decoded = Envelope::from_parts(from, to, message, &sent.attachment(), &sent.history());
    assert!(
        decoded.as_ref() == Some(sent),
        "its message `{sent}` changes when it is encoded and decoded"
    );
}
