//! What machines send each other.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PacketKind {
    /// A SYN, or the answer to it.
    Connect,
    Data,
    /// A FIN.
    Close,
    Reset,
    /// An acknowledgement, a window update or a probe.
    Ack,
}

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Endpoint {
    pub address: SocketAddrV4,
    /// Tells this end from all others that have had its address, which real TCP does with initial
    /// sequence numbers and TIME-WAIT. The sender of a SYN does not know its peer's tag yet.
    pub tag: Option<u64>,
}

/// A TCP segment or a UDP datagram. Positions count the bytes of a stream from 0, and the FIN as one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Packet {
    pub(super) from: Endpoint,
    pub(super) to: Endpoint,
    pub(super) kind: PacketKind,
    /// Whether the packet demands an acknowledgement at once, even if it is empty.
    pub(super) is_probe: bool,
    pub(super) is_repeated: bool,
    pub(super) position: u64,
    pub(super) acknowledged: u64,
    /// The position up to which the receiver of this packet may send.
    pub(super) window_end: u64,
    pub(super) payload: Vec<u8>,
}

impl Packet {
    pub(super) fn new(from: Endpoint, to: Endpoint, kind: PacketKind) -> Packet {
        Packet {
            from,
            to,
            kind,
            is_probe: false,
            is_repeated: false,
            position: 0,
            acknowledged: 0,
            window_end: 0,
            payload: Vec::new(),
        }
    }

    pub fn to(&self) -> Ipv4Addr {
        *self.to.address.ip()
    }

    /// Whether TCP has sent all of its data before, perhaps for a process that is dead by now.
    pub fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    pub fn kind(&self) -> PacketKind {
        self.kind
    }

    pub fn payload(&self) -> &[u8] {
        &self.payload
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let (from, to) = (self.from.address.port(), self.to.address.port());
        if self.kind == PacketKind::Data && self.to.tag.is_none() {
            return write!(f, "UDP {from} > {to} {} bytes", self.payload.len());
        }
        write!(f, "TCP {from} > {to} ")?;
        match self.kind {
            PacketKind::Connect if self.to.tag.is_none() => f.write_str("SYN"),
            PacketKind::Connect => f.write_str("SYN-ACK"),
            PacketKind::Data => write!(f, "{} bytes at {}", self.payload.len(), self.position),
            PacketKind::Close => f.write_str("FIN"),
            PacketKind::Reset => f.write_str("RST"),
            PacketKind::Ack if self.is_probe => f.write_str("probe"),
            PacketKind::Ack => write!(f, "ACK {}", self.acknowledged),
        }
    }
}
