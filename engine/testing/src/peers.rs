//! Lets a test speak to a node in the name of its peers. The bytes are those of the wire format.

use afterimage_engine::NodeId;
use afterimage_engine::node::{Input, Node, Output, StateMachine};
use afterimage_engine::raft::Message;
use afterimage_engine::repair::Envelope;

/// The nonce of each peer's only incarnation.
const PEER_NONCE: u64 = 7;
/// No terms, no last entry, no commit, and nothing set aside: this contradicts no log.
const NO_HISTORY: [u64; 4] = [0; 4];

/// The peers of one incarnation of a node. The default has greeted no node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Peers {
    node_nonce: u64,
}

impl Peers {
    /// Completes the handshakes of the node `id` with these peers, and discards its outputs.
    pub fn greet<S: StateMachine>(node: &mut Node<S>, id: NodeId, peers: &[NodeId]) -> Self {
        let mut known = Peers::default();
        // The first round tells the node's nonce, and the second one shows that the peers know it.
        for _ in 0..2 {
            for peer in peers {
                node.handle(Input::Message(known.hello(*peer, id))).unwrap();
            }
            for output in node.outputs() {
                if let Output::Send(envelope) = output {
                    known.node_nonce = envelope.incarnations().0;
                }
            }
        }
        known
    }

    /// The message as an input of the node.
    pub fn input(&self, message: Message) -> Input {
        Input::Message(self.envelope(message))
    }

    /// The message in an envelope that says nothing of its sender's log.
    pub fn envelope(&self, message: Message) -> Envelope {
        self.envelope_with(message, &NO_HISTORY)
    }

    /// The message with these numbers as its [`Envelope::history`].
    pub fn envelope_with(&self, message: Message, history: &[u64]) -> Envelope {
        let (attachment, history) = (wire_bytes(&self.stamp()), wire_bytes(history));
        Envelope::from_parts(
            message.from,
            message.to,
            Some(message),
            &attachment,
            &history,
        )
        .unwrap()
    }

    fn hello(&self, from: NodeId, to: NodeId) -> Envelope {
        // The kind of note; the lineage, number and nonce; no memory of the node; no wish for a reply.
        let note = [0, 1, 1, PEER_NONCE, 0, 0, 0];
        let attachment = wire_bytes(&[self.stamp(), note].concat());
        Envelope::from_parts(from, to, None, &attachment, &wire_bytes(&NO_HISTORY)).unwrap()
    }

    /// The two incarnations; no promised term, index or commit; no lost vote; no doubt.
    fn stamp(&self) -> [u64; 7] {
        [PEER_NONCE, self.node_nonce, 0, 0, 0, 0, 0]
    }
}

/// Each number of an envelope's attachment and history is a little-endian `u64`.
pub fn wire_bytes(numbers: &[u64]) -> Vec<u8> {
    numbers
        .iter()
        .flat_map(|number| number.to_le_bytes())
        .collect()
}
