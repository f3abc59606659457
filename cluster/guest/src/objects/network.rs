//! A machine's ports and routes: which socket gets a packet, and where its packets go.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;

use rustix::io::{Errno, Result};

use super::address::{Address, LOOPBACK_V6, UNBOUND, is_loopback};
use super::packet::{Endpoint, Packet, PacketKind};
use super::socket::{Link, Socket};
use super::tcp::{Connection, Phase};
use super::time_wait::TimeWaits;
use super::{Context, DONE, IN, OUT, ObjectId, Objects, Reply, require};
use crate::interface::Event;

const EPHEMERAL_PORTS: Range<u16> = 32768..61000;

pub struct Network {
    pub address: Ipv4Addr,
    ports: BTreeSet<(u16, ObjectId)>,
    /// The connections that have not ended, by the tag of their local end.
    connections: BTreeMap<u64, ObjectId>,
    pub time_waits: TimeWaits,
    next_tag: u64,
    loopback: VecDeque<Packet>,
}

impl Network {
    pub fn new(address: Ipv4Addr, seed: u64) -> Network {
        Network {
            address,
            ports: BTreeSet::new(),
            connections: BTreeMap::new(),
            time_waits: TimeWaits::default(),
            next_tag: xxhash_rust::xxh3::xxh3_64_with_seed(&address.octets(), seed),
            loopback: VecDeque::new(),
        }
    }

    pub fn free_port(&mut self, port: u16, id: ObjectId) {
        self.ports.remove(&(port, id));
    }

    pub fn is_own(&self, ip: Ipv4Addr) -> bool {
        ip == self.address || is_loopback(ip)
    }

    /// The sockets that are bound to any port.
    fn ports(&self) -> impl Iterator<Item = ObjectId> {
        self.ports.iter().map(|(_, id)| *id)
    }

    pub fn users(&self, port: u16) -> impl Iterator<Item = ObjectId> {
        self.ports
            .range((port, ObjectId(0))..=(port, ObjectId(u64::MAX)))
            .map(|(_, id)| *id)
    }

    fn register(&mut self, address: SocketAddrV4, id: ObjectId) -> Endpoint {
        self.next_tag = self.next_tag.wrapping_add(1);
        self.connections.insert(self.next_tag, id);
        self.ports.insert((address.port(), id));
        Endpoint {
            address,
            tag: Some(self.next_tag),
        }
    }
}

impl Socket {
    fn bound_to(&self) -> SocketAddrV4 {
        match self.local {
            Address::Inet(address) => address,
            _ => UNBOUND,
        }
    }

    pub fn covers(&self, ip: Ipv4Addr) -> bool {
        let own = *self.bound_to().ip();
        own == ip || own.is_unspecified() && self.options.speaks(ip)
    }
}

impl Objects {
    pub fn receive(&mut self, packet: Packet, now_ns: u64) {
        self.advance(now_ns);
        self.deliver(packet);
    }

    /// Whether a program waits for connections or datagrams of other machines.
    pub fn has_open_port(&self) -> bool {
        let mut sockets = self.network.ports().filter_map(|id| self.socket_ref(id));
        sockets.any(|socket| {
            let waits = match &socket.link {
                Link::Listener(_) => true,
                Link::Datagrams(inbox) => inbox.peer.is_none(),
                _ => false,
            };
            waits && socket.covers(self.network.address)
        })
    }

    /// Breaks the established connections to other machines, at both ends. Returns whether there were any.
    pub fn reset_connections(&mut self, now_ns: u64) -> bool {
        self.advance(now_ns);
        let (own, mut had_any) = (self.network.address, false);
        for id in self.network.connections.clone().into_values() {
            if let Ok(Link::Tcp(connection)) = self.link(id)
                && connection.phase == Phase::Open
                && *connection.remote.address.ip() != own
                && !is_loopback(*connection.remote.address.ip())
            {
                connection.abort(Errno::CONNRESET);
                self.drive(id);
                had_any = true;
            }
        }
        had_any
    }

    /// What `bind` does. Unlike `connect`, it does not take a port from a connection in TIME-WAIT.
    pub(super) fn bind_port(&mut self, id: ObjectId, address: SocketAddrV4) -> Result<()> {
        let is_stream = self.socket(id)?.style == libc::SOCK_STREAM;
        self.take_port(id, address, is_stream)
    }

    fn take_port(
        &mut self,
        id: ObjectId,
        mut address: SocketAddrV4,
        minds_time_wait: bool,
    ) -> Result<()> {
        let ip = *address.ip();
        require(
            ip.is_unspecified() || self.network.is_own(ip),
            Errno::ADDRNOTAVAIL,
        )?;
        require(self.socket(id)?.bound_to() == UNBOUND, Errno::INVAL)?;
        let draw = self.draw();
        let options = &self.socket_ref(id).ok_or(Errno::NOTSOCK)?.options;
        let is_held = |port: u16| {
            let address = SocketAddrV4::new(ip, port);
            minds_time_wait && self.network.time_waits.holds(address, options, self.now_ns)
        };
        if address.port() == 0 {
            let Range { start, end } = EPHEMERAL_PORTS;
            let first = start + (draw % u64::from(end - start)) as u16;
            let is_free =
                |port: &u16| self.network.users(*port).next().is_none() && !is_held(*port);
            address.set_port(
                (first..end)
                    .chain(start..first)
                    .find(is_free)
                    .ok_or(Errno::ADDRINUSE)?,
            );
        }
        require(!is_held(address.port()), Errno::ADDRINUSE)?;
        self.check_port(id, address)?;
        self.socket(id)?.local = Address::Inet(address);
        self.network.ports.insert((address.port(), id));
        Ok(())
    }

    /// Fails unless the socket may share the address with all its other users.
    pub(super) fn check_port(&self, id: ObjectId, address: SocketAddrV4) -> Result<()> {
        let socket = self.socket_ref(id).ok_or(Errno::NOTSOCK)?;
        let others = self
            .network
            .users(address.port())
            .filter(|other| *other != id);
        for other in others.filter_map(|other| self.socket_ref(other)) {
            let both_have = |name| socket.options.has(name) && other.options.has(name);
            let overlaps = if address.ip().is_unspecified() {
                let own = [*other.bound_to().ip(), Ipv4Addr::LOCALHOST, LOOPBACK_V6];
                let mut own = own.into_iter().filter(|ip| !ip.is_unspecified());
                own.any(|ip| other.covers(ip) && socket.options.speaks(ip))
            } else {
                other.covers(*address.ip())
            };
            let shares = both_have(libc::SO_REUSEPORT)
                || both_have(libc::SO_REUSEADDR) && !matches!(other.link, Link::Listener(_));
            require(
                !overlaps || shares || socket.style != other.style,
                Errno::ADDRINUSE,
            )?;
        }
        Ok(())
    }

    pub(super) fn tcp_connect(
        &mut self,
        id: ObjectId,
        to: SocketAddrV4,
        cx: &mut Context,
    ) -> Result<Reply> {
        let link = self.link(id)?;
        let if_pending = match link {
            Link::None => {
                self.begin_handshake(id, to)?;
                Errno::INPROGRESS
            }
            Link::Tcp(connection) if connection.owes_outcome => match connection.phase {
                Phase::Open => {
                    connection.owes_outcome = false;
                    return DONE;
                }
                Phase::Closed => {
                    let errno = connection.error.unwrap_or(Errno::CONNABORTED);
                    *link = Link::None;
                    return Err(errno);
                }
                _ if cx.progress.object.is_some() => Errno::INPROGRESS,
                _ => Errno::ALREADY,
            },
            _ => return Err(Errno::ISCONN),
        };
        self.wait(id, OUT, cx).or(Err(if_pending))
    }

    /// The source and the destination of a packet. A socket without a port gets one.
    pub(super) fn route(
        &mut self,
        id: ObjectId,
        mut to: SocketAddrV4,
    ) -> Result<[SocketAddrV4; 2]> {
        if to.ip().is_unspecified() {
            to.set_ip(Ipv4Addr::LOCALHOST);
        }
        let is_own = self.network.is_own(*to.ip());
        let has_route = is_own || matches!(to.ip().octets(), [10, 0, ..]);
        require(
            has_route && self.socket(id)?.options.speaks(*to.ip()),
            Errno::NETUNREACH,
        )?;
        if self.socket(id)?.bound_to() == UNBOUND {
            self.take_port(id, UNBOUND, false)
                .or(Err(Errno::ADDRNOTAVAIL))?;
        }
        let mut from = self.socket(id)?.bound_to();
        require(is_own || !is_loopback(*from.ip()), Errno::INVAL)?;
        if from.ip().is_unspecified() {
            from.set_ip(match *to.ip() {
                LOOPBACK_V6 => LOOPBACK_V6,
                ip if ip.is_loopback() => Ipv4Addr::LOCALHOST,
                _ => self.network.address,
            });
        }
        Ok([from, to])
    }

    fn begin_handshake(&mut self, id: ObjectId, to: SocketAddrV4) -> Result<()> {
        let [from, to] = self.route(id, to)?;
        let (local, remote) = (
            self.network.register(from, id),
            Endpoint {
                address: to,
                tag: None,
            },
        );
        *self.link(id)? = Link::Tcp(Connection::new(
            local,
            remote,
            Phase::Connecting,
            self.harshness,
        ));
        self.drive(id);
        Ok(())
    }

    /// Follows each change of a connection: sends its packets, sets its timer, wakes its waiters,
    /// and frees it when nothing can reach it any more. Other objects are left alone.
    pub(super) fn drive(&mut self, id: ObjectId) {
        let (now_ns, mut packets) = (self.now_ns, Vec::new());
        let Ok(Socket {
            link: Link::Tcp(connection),
            options,
            listener,
            ..
        }) = self.socket(id)
        else {
            return;
        };
        let timer_ns = connection.transmit(options, now_ns, &mut packets);
        let (events, listener) = (mem::take(&mut connection.events), *listener);
        let ended = connection
            .local
            .tag
            .filter(|_| connection.phase == Phase::Closed);
        if mem::take(&mut connection.owes_time_wait) {
            let ends = [connection.local.address, connection.remote.address];
            let options = options.clone();
            self.network.time_waits.add(ends, &options, now_ns);
        }
        self.set_timer(id, timer_ns);
        self.wake(id, events);
        for packet in packets {
            self.send(packet);
        }
        if let Some(tag) = ended {
            self.network.connections.remove(&tag);
            let listener = listener.and_then(|listener| self.listener(listener));
            if listener.is_none_or(|it| !it.queue.contains(&id)) && self.all[&id].references == 0 {
                self.remove_socket(id);
            }
        }
    }

    pub(super) fn send(&mut self, packet: Packet) {
        if self.network.is_own(packet.to()) {
            self.network.loopback.push_back(packet);
        } else {
            self.events.push(Event::Sent(packet));
        }
    }

    pub(super) fn deliver_loopback(&mut self) {
        while let Some(packet) = self.network.loopback.pop_front() {
            self.deliver(packet);
        }
    }

    fn deliver(&mut self, packet: Packet) {
        let Packet { from, to, kind, .. } = packet;
        let taken = match to.tag {
            Some(tag) => self.deliver_to_connection(tag, packet),
            None if kind == PacketKind::Data => return self.deliver_datagram(packet),
            None => self.deliver_to_listener(from, to.address),
        };
        if taken.is_none() && kind != PacketKind::Reset {
            self.send(Packet::new(to, from, PacketKind::Reset));
        }
    }

    /// `None` if nothing listens. A full backlog drops the SYN, and its sender repeats it.
    fn deliver_to_listener(&mut self, from: Endpoint, to: SocketAddrV4) -> Option<()> {
        let listens = |it: &Socket| matches!(it.link, Link::Listener(_)) && it.covers(*to.ip());
        let users = self.network.users(to.port());
        let servers: Vec<_> = users
            .filter(|id| self.socket_ref(*id).is_some_and(listens))
            .collect();
        let server = servers[usize::from(from.address.port()).checked_rem(servers.len())?];
        if !self.listener(server)?.is_full() {
            let mut socket = Socket::new(libc::SOCK_STREAM, Address::Inet(to), Link::None);
            socket.options = self.socket_ref(server)?.options.clone();
            let id = self.open_child(server, socket);
            let local = self.network.register(to, id);
            *self.link(id).ok()? = Link::Tcp(Connection::new(
                local,
                from,
                Phase::Accepting,
                self.harshness,
            ));
            self.drive(id);
        }
        Some(())
    }

    /// `None` if the connection is unknown, or its listener has closed during the handshake.
    fn deliver_to_connection(&mut self, tag: u64, packet: Packet) -> Option<()> {
        let (id, now_ns) = (*self.network.connections.get(&tag)?, self.now_ns);
        let phase = self.connection(id).filter(|it| it.expects(&packet))?.phase;
        if phase == Phase::Accepting && packet.kind != PacketKind::Reset {
            let server = self.socket_ref(id)?.listener?;
            let listener = self.listener(server)?;
            if listener.is_full() {
                return Some(());
            }
            listener.queue.push_back(id);
            self.wake(server, IN);
        }
        self.connection(id)?.receive(packet, now_ns);
        self.drive(id);
        Some(())
    }

    fn connection(&mut self, id: ObjectId) -> Option<&mut Connection> {
        match self.link(id) {
            Ok(Link::Tcp(connection)) => Some(connection),
            _ => None,
        }
    }
}
