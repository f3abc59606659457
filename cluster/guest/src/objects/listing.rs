//! Describes objects as `/proc` does.

use std::net::SocketAddrV4;

use super::address::{Address, UNBOUND, as_v6};
use super::socket::{Link, Socket};
use super::tcp::Phase;
use super::{Kind, ObjectId, Objects, when};
use crate::sandbox::NOBODY;

/// Tools take an inode of 0 for a socket without an owner.
const FIRST_INODE: u64 = 10_000;
// The states of `/proc/net/tcp` that are not read from a connection.
const ESTABLISHED: u8 = 1;
const TIME_WAIT: u8 = 6;
const CLOSE: u8 = 7;
const LISTEN: u8 = 10;
const INET_HEADER: &str = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";
const UNIX_HEADER: &str = "Num       RefCount Protocol Flags    Type St Inode Path\n";

/// A line of `/proc/net/tcp` or `/proc/net/udp`.
struct Row {
    is_ipv6: bool,
    ends: [SocketAddrV4; 2],
    state: u8,
    /// What is unacknowledged, and what is unread.
    queues: [usize; 2],
    inode: u64,
}

fn table(rows: impl Iterator<Item = Row>, is_ipv6: bool) -> String {
    let rows = rows.filter(|row| row.is_ipv6 == is_ipv6);
    let lines = rows.enumerate().map(|(index, row)| {
        let Row { state, queues: [sent, received], inode, .. } = row;
        let [local, remote] = row.ends.map(|end| {
            let octets = if is_ipv6 { &as_v6(*end.ip()).octets()[..] } else { &end.ip().octets() };
            let words = octets.as_chunks().0.iter().map(|word| u32::from_ne_bytes(*word));
            format!("{}:{:04X}", String::from_iter(words.map(|word| format!("{word:08X}"))), end.port())
        });
        format!(
            "{index:4}: {local} {remote} {state:02X} {sent:08X}:{received:08X} 00:00000000 00000000 \
             {NOBODY:5} {:8} {inode} 1 {:016} 100 0 0 10 0\n",
            0, 0
        )
    });
    INET_HEADER.to_owned() + &String::from_iter(lines)
}

impl Objects {
    /// Both ends of a pipe have the same inode.
    pub fn inode(&self, id: ObjectId) -> u64 {
        match self.all[&id].kind {
            Kind::PipeWriter { reader } => FIRST_INODE + reader.0,
            _ => FIRST_INODE + id.0,
        }
    }

    /// The target of a link in `/proc/ID/fd`.
    pub fn link_text(&self, id: ObjectId) -> String {
        match self.all[&id].kind {
            Kind::Socket(_) => format!("socket:[{}]", self.inode(id)),
            Kind::Random => "/dev/urandom".to_owned(),
            Kind::Counter(_) => "anon_inode:[eventfd]".to_owned(),
            Kind::Timer(_) => "anon_inode:[timerfd]".to_owned(),
            Kind::Signals { .. } => "anon_inode:[signalfd]".to_owned(),
            Kind::Epoll(_) => "anon_inode:[eventpoll]".to_owned(),
            Kind::Output(_) | Kind::Input(_) | Kind::PipeReader(_) | Kind::PipeWriter { .. } => {
                format!("pipe:[{}]", self.inode(id))
            }
        }
    }

    /// Each socket with its inode, which is 0 while no process has the socket open.
    fn sockets(&self) -> impl Iterator<Item = (&Socket, u64)> {
        self.all.iter().filter_map(|(id, object)| {
            Some((
                self.socket_ref(*id)?,
                when(object.references > 0, self.inode(*id)),
            ))
        })
    }

    pub fn list_tcp(&self, is_ipv6: bool) -> String {
        let open = self.sockets().filter_map(|(socket, inode)| {
            let (ends, state, queues) = match (&socket.link, &socket.local) {
                (Link::Listener(listener), Address::Inet(local)) => {
                    ([*local, UNBOUND], LISTEN, [0, listener.queue.len()])
                }
                (Link::Tcp(connection), _) if connection.phase != Phase::Closed => (
                    [connection.local.address, connection.remote.address],
                    connection.state(),
                    [connection.unacknowledged(), connection.unread()],
                ),
                _ => return None,
            };
            Some(Row {
                is_ipv6: socket.options.is_ipv6,
                ends,
                state,
                queues,
                inode,
            })
        });
        let ended = self.network.time_waits.all(self.now_ns).map(|wait| Row {
            is_ipv6: wait.is_ipv6,
            ends: [wait.local, wait.remote],
            state: TIME_WAIT,
            queues: [0; 2],
            inode: 0,
        });
        table(open.chain(ended), is_ipv6)
    }

    pub fn list_udp(&self, is_ipv6: bool) -> String {
        let rows = self.sockets().filter_map(|(socket, inode)| {
            let (Link::Datagrams(inbox), &Address::Inet(local)) = (&socket.link, &socket.local)
            else {
                return None;
            };
            let (remote, state) = match inbox.peer {
                Some(Address::Inet(peer)) => (peer, ESTABLISHED),
                _ => (UNBOUND, CLOSE),
            };
            let unread = inbox.queue.iter().map(|it| it.bytes.len()).sum();
            (local != UNBOUND).then_some(Row {
                is_ipv6: socket.options.is_ipv6,
                ends: [local, remote],
                state,
                queues: [0, unread],
                inode,
            })
        });
        table(rows, is_ipv6)
    }

    pub fn list_unix(&self) -> String {
        const ACCEPTS: u32 = 1 << 16;
        const UNCONNECTED: u8 = 1;
        const CONNECTED: u8 = 3;
        let lines = self.sockets().filter_map(|(socket, inode)| {
            let Address::Unix(name) = &socket.local else {
                return None;
            };
            let name = match String::from_utf8_lossy(name) {
                name if name.is_empty() => String::new(),
                name if name.starts_with('\0') => format!(" {}", name.replace('\0', "@")),
                path => format!(" {}", path.trim_end_matches('\0')),
            };
            let (flags, state) = match socket.link {
                Link::Listener(_) => (ACCEPTS, UNCONNECTED),
                Link::Unix(_) => (0, CONNECTED),
                _ => (0, UNCONNECTED),
            };
            let style = socket.style;
            Some(format!(
                "{:016}: 00000002 00000000 {flags:08X} {style:04X} {state:02X} {inode:5}{name}\n",
                0
            ))
        });
        UNIX_HEADER.to_owned() + &String::from_iter(lines)
    }
}
