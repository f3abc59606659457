//! The socket calls, as far as the kinds of sockets share them.

use std::collections::VecDeque;
use std::mem;
use std::net::Ipv4Addr;

use afterimage_syscalls::Call;
use rustix::io::{Errno, Result};

use super::address::{Address, End, UNBOUND};
use super::datagrams::Inbox;
use super::options::Options;
use super::tcp::{Connection, Phase};
use super::unix::UnixEnd;
use super::{
    ANY, Context, Credentials, DONE, IN, Kind, OPEN_FLAGS, OUT, ObjectId, Objects, Reply, refuse,
    require,
};

const BACKLOG_MAX: u32 = 4096;

pub struct Socket {
    /// A type such as `SOCK_STREAM`.
    pub style: i32,
    pub local: Address,
    pub options: Options,
    pub link: Link,
    /// Until a connection is accepted, it belongs to this listener.
    pub listener: Option<ObjectId>,
}

pub enum Link {
    None,
    Listener(Listener),
    Tcp(Box<Connection>),
    Unix(UnixEnd),
    Datagrams(Inbox),
}

pub struct Listener {
    backlog: usize,
    /// Those of the latest caller of `listen`.
    pub credentials: Credentials,
    pub queue: VecDeque<ObjectId>,
}

impl Listener {
    pub fn is_full(&self) -> bool {
        self.queue.len() > self.backlog
    }
}

impl Socket {
    pub fn new(style: i32, local: Address, link: Link) -> Box<Socket> {
        Box::new(Socket {
            style,
            local,
            options: Options::default(),
            link,
            listener: None,
        })
    }

    pub fn family(&self) -> i32 {
        match self.local {
            Address::Inet(_) if self.options.is_ipv6 => libc::AF_INET6,
            Address::Inet(_) => libc::AF_INET,
            Address::Unix(_) => libc::AF_UNIX,
            Address::Netlink => libc::AF_NETLINK,
        }
    }

    pub fn take_error(&mut self) -> Option<Errno> {
        match &mut self.link {
            Link::Tcp(connection) => connection.error.take(),
            Link::Unix(end) => end.error.take(),
            _ => None,
        }
    }

    pub fn unread(&self) -> Result<usize> {
        match &self.link {
            Link::None => Ok(0),
            Link::Datagrams(inbox) => Ok(inbox.queue.front().map_or(0, |it| it.bytes.len())),
            Link::Listener(_) => Err(Errno::INVAL),
            Link::Tcp(connection) => Ok(connection.unread()),
            Link::Unix(end) => Ok(end.unread(self.style)),
        }
    }

    fn peer(&self) -> Result<Address> {
        match &self.link {
            Link::Tcp(connection) => Ok(Address::Inet(connection.remote.address)),
            Link::Unix(end) if !end.is_disconnected => Ok(end.peer_name.clone()),
            Link::Datagrams(inbox) => inbox.peer.clone().ok_or(Errno::NOTCONN),
            _ => Err(Errno::NOTCONN),
        }
    }
}

impl Objects {
    pub(super) fn open_socket(&mut self, family: i32, flags: i32, protocol: i32) -> Result<Reply> {
        let style = flags & !OPEN_FLAGS;
        require((0..=10).contains(&style), Errno::INVAL)?;
        let is_ipv6 = family == libc::AF_INET6;
        let local = match (
            if is_ipv6 { libc::AF_INET } else { family },
            style,
            protocol,
        ) {
            (libc::AF_INET, libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => Address::Inet(UNBOUND),
            (libc::AF_UNIX, libc::SOCK_STREAM, 0 | libc::PF_UNIX) => Address::Unix(Vec::new()),
            (libc::AF_INET | libc::AF_UNIX, libc::SOCK_STREAM, _) => {
                return Err(Errno::PROTONOSUPPORT);
            }
            (libc::AF_INET, libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => Address::Inet(UNBOUND),
            // Libraries open such a socket to look for the system's log.
            (libc::AF_UNIX, libc::SOCK_DGRAM, 0) => Address::Unix(Vec::new()),
            (
                libc::AF_NETLINK,
                libc::SOCK_RAW | libc::SOCK_DGRAM,
                libc::NETLINK_ROUTE | libc::NETLINK_SOCK_DIAG,
            ) => Address::Netlink,
            _ => {
                let name =
                    format!("sockets of family {family}, type {style} and protocol {protocol}");
                return refuse(&name, Errno::AFNOSUPPORT);
            }
        };
        let mut socket = Socket::new(style, local, Link::None);
        socket.options.is_ipv6 = is_ipv6;
        if style != libc::SOCK_STREAM && family != libc::AF_UNIX {
            socket.link = Link::Datagrams(Inbox {
                protocol,
                ..Inbox::default()
            });
        }
        Ok(Reply::opens(self.open(Kind::Socket(socket), flags), flags))
    }

    /// Creates the socket that `listener` will hand to `accept`.
    pub(super) fn open_child(&mut self, listener: ObjectId, mut socket: Box<Socket>) -> ObjectId {
        socket.listener = Some(listener);
        let id = self.open(Kind::Socket(socket), 0);
        self.object(id).references = 0;
        id
    }

    pub(super) fn socket_call(&mut self, call: Call, cx: &mut Context) -> Result<Reply> {
        let [fd, b, c, d, ..] = call.args;
        let (id, memory) = (cx.object(fd, Errno::NOTSOCK)?, cx.memory);
        let socket = self.socket(id)?;
        let (family, is_stream) = (socket.family(), socket.style == libc::SOCK_STREAM);
        match call.number {
            libc::SYS_bind => match Address::read(memory, family, End::Local, b, c as u32)? {
                Address::Inet(address) => self.bind_port(id, address).and(DONE),
                Address::Unix(name) if !is_stream && !name.is_empty() => {
                    refuse("named Unix sockets other than streams", Errno::OPNOTSUPP)
                }
                Address::Unix(name) => self.unix_bind(id, name, cx),
                Address::Netlink => DONE,
            },
            libc::SYS_connect
                if matches!(socket.link, Link::Datagrams(_))
                    && memory.get::<u16>(b)? == libc::AF_UNSPEC as u16 =>
            {
                self.udp_disconnect(id).and(DONE)
            }
            libc::SYS_connect => match Address::read(memory, family, End::Remote, b, c as u32)? {
                Address::Inet(address) if is_stream => self.tcp_connect(id, address, cx),
                Address::Inet(address) => self.udp_connect(id, address).and(DONE),
                Address::Unix(name) => self.unix_connect(id, &name, cx),
                Address::Netlink => DONE,
            },
            libc::SYS_listen => self.listen(id, (b as u32).min(BACKLOG_MAX) as usize, cx),
            libc::SYS_accept => self.accept(id, b, c, 0, cx),
            libc::SYS_accept4 => self.accept(id, b, c, d as i32, cx),
            libc::SYS_shutdown => self.shutdown(id, b as i32),
            libc::SYS_getsockname => match &socket.link {
                Link::Tcp(it) => Address::Inet(it.local.address)
                    .write(memory, family, b, c)
                    .and(DONE),
                _ => socket.local.write(memory, family, b, c).and(DONE),
            },
            libc::SYS_getpeername => match &socket.link {
                Link::Tcp(it) if it.phase != Phase::Open => Err(Errno::NOTCONN),
                _ => socket.peer()?.write(memory, family, b, c).and(DONE),
            },
            libc::SYS_setsockopt => socket
                .set_option(call.args, memory)
                .inspect(|_| self.drive(id)),
            libc::SYS_getsockopt => socket.get_option(call.args, memory),
            libc::SYS_recvfrom => self.socket_transfer(id, IN, call.args, cx),
            libc::SYS_sendto => self.socket_transfer(id, OUT, call.args, cx),
            libc::SYS_recvmsg => self.message_transfer(id, IN, call.args, cx),
            libc::SYS_sendmsg => self.message_transfer(id, OUT, call.args, cx),
            _ => refuse("sendmmsg and recvmmsg", Errno::NOSYS),
        }
    }

    fn listen(&mut self, id: ObjectId, backlog: usize, cx: &Context) -> Result<Reply> {
        let socket = self.socket(id)?;
        match (&mut socket.link, &socket.local) {
            (Link::Datagrams(_), _) => return Err(Errno::OPNOTSUPP),
            (Link::Listener(listener), _) => {
                listener.backlog = backlog;
                listener.credentials = cx.credentials;
                return DONE;
            }
            (Link::None, &Address::Inet(UNBOUND)) => self.bind_port(id, UNBOUND)?,
            (Link::None, &Address::Inet(address)) => self.check_port(id, address)?,
            (Link::None, Address::Unix(name)) if !name.is_empty() => {}
            _ => return Err(Errno::INVAL),
        }
        *self.link(id)? = Link::Listener(Listener {
            backlog,
            credentials: cx.credentials,
            queue: VecDeque::new(),
        });
        DONE
    }

    fn accept(
        &mut self,
        id: ObjectId,
        at: u64,
        len_at: u64,
        flags: i32,
        cx: &mut Context,
    ) -> Result<Reply> {
        require(flags & !OPEN_FLAGS == 0, Errno::INVAL)?;
        require(self.socket(id)?.style != libc::SOCK_DGRAM, Errno::OPNOTSUPP)?;
        let listener = self.listener(id).ok_or(Errno::INVAL)?;
        let was_full = listener.is_full();
        let Some(child) = listener.queue.pop_front() else {
            return self.wait(id, IN, cx);
        };
        // A Unix socket may be waiting to connect.
        self.changes += u64::from(was_full);
        let socket = self.socket(child)?;
        socket.listener = None;
        if at != 0 {
            socket
                .peer()?
                .write(cx.memory, socket.family(), at, len_at)
                .inspect_err(|_| self.close_socket(child))?;
        }
        self.retain(child);
        self.object(child).flags = flags & libc::O_NONBLOCK;
        Ok(Reply::opens(child, flags))
    }

    fn shutdown(&mut self, id: ObjectId, how: i32) -> Result<Reply> {
        require(
            (libc::SHUT_RD..=libc::SHUT_RDWR).contains(&how),
            Errno::INVAL,
        )?;
        let (reading, writing) = (how != libc::SHUT_WR, how != libc::SHUT_RD);
        let socket = self.socket(id)?;
        let result = match &mut socket.link {
            Link::None => require(matches!(socket.local, Address::Unix(_)), Errno::NOTCONN),
            Link::Datagrams(_) => return refuse("shutdown of a datagram socket", Errno::NOTCONN),
            Link::Listener(_) if !reading => Ok(()),
            Link::Listener(_) => {
                self.stop_listening(id);
                Ok(())
            }
            Link::Tcp(connection) => connection.shutdown(reading, writing),
            Link::Unix(_) => self.unix_shutdown(id, reading, writing),
        };
        self.drive(id);
        self.wake(id, ANY);
        result.and(DONE)
    }

    fn stop_listening(&mut self, id: ObjectId) {
        let link = self.link(id).map(|link| mem::replace(link, Link::None));
        if let Ok(Link::Listener(listener)) = link {
            self.changes += u64::from(listener.is_full());
            for child in listener.queue {
                self.close_socket(child);
            }
        }
    }

    pub(super) fn close_socket(&mut self, id: ObjectId) {
        let socket = self.socket(id).expect("the object is a socket");
        let is_unaccepted = socket.listener.take().is_some();
        match &mut socket.link {
            Link::None | Link::Datagrams(_) => {}
            Link::Listener(_) => self.stop_listening(id),
            Link::Unix(_) => self.unix_close(id, is_unaccepted),
            Link::Tcp(connection) => {
                connection.close(is_unaccepted || socket.options.resets_on_close());
                // The socket is removed when its connection has ended.
                return self.drive(id);
            }
        }
        self.remove_socket(id);
    }

    pub(super) fn remove_socket(&mut self, id: ObjectId) {
        let Kind::Socket(socket) = self.remove(id) else {
            return;
        };
        match socket.local {
            Address::Inet(address) => self.network.free_port(address.port(), id),
            _ => self.unix_names.retain(|_, named| *named != id),
        }
    }

    pub(super) fn socket(&mut self, id: ObjectId) -> Result<&mut Socket> {
        match self.all.get_mut(&id).map(|it| &mut it.kind) {
            Some(Kind::Socket(socket)) => Ok(socket),
            _ => Err(Errno::NOTSOCK),
        }
    }

    /// The other machine of a TCP connection.
    pub fn tcp_peer(&self, id: ObjectId) -> Option<Ipv4Addr> {
        match &self.socket_ref(id)?.link {
            Link::Tcp(connection) => Some(*connection.remote.address.ip()),
            _ => None,
        }
    }

    pub(super) fn socket_ref(&self, id: ObjectId) -> Option<&Socket> {
        match &self.all.get(&id)?.kind {
            Kind::Socket(socket) => Some(socket),
            _ => None,
        }
    }

    pub(super) fn link(&mut self, id: ObjectId) -> Result<&mut Link> {
        Ok(&mut self.socket(id)?.link)
    }

    pub(super) fn listener(&mut self, id: ObjectId) -> Option<&mut Listener> {
        match self.link(id) {
            Ok(Link::Listener(listener)) => Some(listener),
            _ => None,
        }
    }
}
