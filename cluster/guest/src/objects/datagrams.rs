//! UDP and netlink sockets. A datagram travels as a packet of data that has no connection's tag.

use std::collections::VecDeque;
use std::mem;
use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::io::{Errno, Result};

use super::address::{Address, is_loopback};
use super::options::Options;
use super::packet::{Endpoint, Packet, PacketKind};
use super::socket::{Link, Socket};
use super::transfer::Transfer;
use super::{IN, ObjectId, Objects, netlink, require};

const DATAGRAM_BYTES_MAX: usize = 65507;
const QUEUED_MAX: usize = 256;

#[derive(Default)]
pub struct Inbox {
    /// The last argument of `socket`.
    pub protocol: i32,
    pub peer: Option<Address>,
    /// The socket's own address before a `connect` has chosen one.
    pub unconnected_ip: Option<Ipv4Addr>,
    pub queue: VecDeque<Datagram>,
}

#[derive(Clone)]
pub struct Datagram {
    sender: Address,
    /// `None` for netlink.
    destination: Option<Ipv4Addr>,
    pub bytes: Vec<u8>,
}

impl Inbox {
    pub fn read(&mut self, to: &mut Transfer, options: &Options) -> Result<usize> {
        let datagram = self.queue.front().cloned().ok_or(Errno::AGAIN)?;
        if !to.has(libc::MSG_PEEK) {
            self.queue.pop_front();
        }
        to.address = Some(datagram.sender);
        if let Some(destination) = datagram.destination {
            to.control = control_messages(destination, options);
        }
        to.store(&datagram.bytes).and(Ok(datagram.bytes.len()))
    }
}

/// Those that the socket has asked for, in Linux's order. The network has no routers, and clears the
/// type of service.
fn control_messages(destination: Ipv4Addr, options: &Options) -> Vec<(i32, Vec<u8>)> {
    let interface: i32 = if is_loopback(destination) { 1 } else { 2 };
    let address = destination.octets();
    let info = [interface.to_ne_bytes(), address, address].concat();
    let all = [
        (libc::IP_PKTINFO, libc::IP_PKTINFO, info),
        (libc::IP_RECVTTL, libc::IP_TTL, 64_i32.to_ne_bytes().into()),
        (libc::IP_RECVTOS, libc::IP_TOS, vec![0]),
    ];
    let wanted = all
        .into_iter()
        .filter(|(option, ..)| options.has_ip(*option));
    wanted.map(|(_, kind, body)| (kind, body)).collect()
}

impl Objects {
    pub(super) fn udp_connect(&mut self, id: ObjectId, to: SocketAddrV4) -> Result<()> {
        let [from, to] = self.route(id, to)?.map(Address::Inet);
        if let Address::Inet(old) = mem::replace(&mut self.socket(id)?.local, from) {
            self.inbox(id).unconnected_ip.get_or_insert(*old.ip());
        }
        self.inbox(id).peer = Some(to);
        Ok(())
    }

    /// glibc's `getaddrinfo` does this between the addresses that it sorts.
    pub(super) fn udp_disconnect(&mut self, id: ObjectId) -> Result<()> {
        self.inbox(id).peer = None;
        if let Some(ip) = self.inbox(id).unconnected_ip.take()
            && let Address::Inet(local) = &mut self.socket(id)?.local
        {
            local.set_ip(ip);
        }
        Ok(())
    }

    pub(super) fn send_datagram(&mut self, id: ObjectId, data: &Transfer) -> Result<usize> {
        require(data.len <= DATAGRAM_BYTES_MAX, Errno::MSGSIZE)?;
        let (payload, peer) = (data.load(data.len)?, self.inbox(id).peer.clone());
        if self.socket(id)?.local == Address::Netlink {
            let answers = match self.inbox(id).protocol {
                libc::NETLINK_SOCK_DIAG => vec![netlink::decline(&payload)?],
                _ => netlink::answer(&payload, self.network.address)?,
            };
            for bytes in answers {
                let answer = Datagram {
                    sender: Address::Netlink,
                    destination: None,
                    bytes,
                };
                self.enqueue(id, answer);
            }
            return Ok(data.len);
        }
        let Some(&Address::Inet(to)) = data.address.as_ref().or(peer.as_ref()) else {
            return Err(Errno::DESTADDRREQ);
        };
        require(to.port() != 0, Errno::INVAL)?;
        let [from, to] = self
            .route(id, to)?
            .map(|address| Endpoint { address, tag: None });
        let mut packet = Packet::new(from, to, PacketKind::Data);
        // Linux says this one call later. Without it, a resolver would wait for a local name server.
        let is_closed = self.network.is_own(packet.to()) && self.recipient(&packet).is_none();
        require(peer.is_none() || !is_closed, Errno::CONNREFUSED)?;
        packet.payload = payload;
        self.send(packet);
        Ok(data.len)
    }

    pub(super) fn deliver_datagram(&mut self, packet: Packet) {
        if let Some(id) = self.recipient(&packet) {
            let datagram = Datagram {
                sender: Address::Inet(packet.from.address),
                destination: Some(*packet.to.address.ip()),
                bytes: packet.payload,
            };
            self.enqueue(id, datagram);
        }
    }

    fn recipient(&self, packet: &Packet) -> Option<ObjectId> {
        let peers = [None, Some(Address::Inet(packet.from.address))];
        let takes = |it: &Socket| {
            it.covers(packet.to())
                && matches!(&it.link, Link::Datagrams(inbox) if peers.contains(&inbox.peer))
        };
        let mut users = self.network.users(packet.to.address.port());
        users.find(|id| self.socket_ref(*id).is_some_and(takes))
    }

    fn enqueue(&mut self, id: ObjectId, datagram: Datagram) {
        if self.inbox(id).queue.len() < QUEUED_MAX {
            self.inbox(id).queue.push_back(datagram);
            self.wake(id, IN);
        }
    }

    fn inbox(&mut self, id: ObjectId) -> &mut Inbox {
        match self.link(id) {
            Ok(Link::Datagrams(inbox)) => inbox,
            _ => unreachable!("the socket is for datagrams"),
        }
    }
}
