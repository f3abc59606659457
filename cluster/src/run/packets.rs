//! The TCP segments between the programs. Each has a kind at which a plan can aim.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use afterimage_disk::rng::hash;
use afterimage_guest::{Packet, PacketKind};
use afterimage_host::NodeId;
use afterimage_sim::execute::world::Link;
use afterimage_sim::member::Wire;

use super::adapters::Adapters;
use super::guest::GuestState;
use super::surroundings::ProgramWorld;
use crate::file::ClusterFile;
use crate::model::GuestRole;

const HEADER_BYTES: u64 = 40;
const SHOWN_BYTES: usize = 48;

#[derive(Debug)]
pub(super) struct Segment {
    pub packet: Packet,
    pub kind: &'static str,
    /// The payload's beginning without the values of variables, if the file has any.
    masked: Option<Vec<u8>>,
}

/// A segment on its way.
pub(super) struct Delivery {
    pub link: Link,
    pub segment: Arc<Segment>,
    /// Identifies the segment in the trace. A duplicate has the same number.
    pub number: u64,
}

impl Segment {
    pub fn new(
        packet: Packet,
        sender: &GuestState,
        receiver: GuestRole,
        cluster: &ClusterFile,
    ) -> Self {
        let kind = match packet.kind() {
            PacketKind::Connect => "connect",
            PacketKind::Close => "close",
            PacketKind::Reset => "reset",
            PacketKind::Ack => "ack",
            PacketKind::Data if !sender.role.is_node() => "request",
            PacketKind::Data => match (receiver.is_node(), sender.syncs.has_unsynced()) {
                (true, false) => "data",
                (true, true) => "data-unsynced",
                (false, false) => "reply",
                (false, true) => "reply-unsynced",
            },
        };
        Segment {
            masked: cluster.variables.mask_packet(packet.payload(), SHOWN_BYTES),
            packet,
            kind,
        }
    }
}

impl Wire for Segment {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn bytes(&self) -> u64 {
        HEADER_BYTES + self.packet.payload().len() as u64
    }

    fn digest(&self, mut digest: &mut dyn Hasher) {
        (self.kind, self.packet.payload()).hash(&mut digest);
    }

    fn show(&self, f: &mut dyn fmt::Write) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let payload = self.packet.payload();
        if payload.is_empty() {
            return f.write_str(self.kind);
        }
        // With `#`, a payload could be a command for a CI.
        let shown = |&byte: &u8| {
            if (b' '..=b'~').contains(&byte) && byte != b'#' {
                byte.into()
            } else {
                '.'
            }
        };
        let bytes = self.masked.as_deref().unwrap_or(payload);
        let text: String = bytes.iter().take(SHOWN_BYTES).map(shown).collect();
        write!(f, "{} {} B: {text}", self.kind, payload.len())
    }
}

/// The machine whose partitions this machine shares.
pub(super) fn side_of(
    world: &ProgramWorld,
    guest: &GuestState,
    adapters: Option<&Adapters>,
) -> NodeId {
    if guest.role.is_helper() {
        return best_linked_node(world);
    }
    (adapters.and_then(|adapters| adapters.node_beside(guest.id))).unwrap_or(guest.id)
}

/// A node of the largest side of a partition. The seed decides between equal sides.
fn best_linked_node(world: &ProgramWorld) -> NodeId {
    let rank = |node: &NodeId| {
        let is_linked =
            |peer: &NodeId| !world.net.is_cut(*node, *peer) && !world.net.is_cut(*peer, *node);
        (
            world.active().filter(is_linked).count(),
            hash(&[world.plan.seed, node.0]),
        )
    };
    world.active().max_by_key(rank).unwrap_or(NodeId(1))
}
