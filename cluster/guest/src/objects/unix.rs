//! Unix sockets. A listener is found by its file, or by its abstract name.

use std::collections::VecDeque;
use std::mem;

use libc::{SOCK_DGRAM, SOCK_SEQPACKET, SOCK_STREAM};
use rustix::io::{Errno, Result};

use super::address::Address;
use super::attachments::Attachments;
use super::socket::{Link, Socket};
use super::transfer::Transfer;
use super::{
    ANY, Context, Credentials, DONE, ERR, HUP, IN, Kind, OPEN_FLAGS, OUT, ObjectId, Objects, RDHUP,
    Reply, require, when,
};

const CAPACITY: usize = 208 << 10;
const MESSAGES_MAX: usize = 256;

/// One end of a connection, with what it has received.
pub struct UnixEnd {
    peer: ObjectId,
    pub peer_name: Address,
    /// As of the peer's `connect`, `listen` or `socketpair`.
    pub peer_credentials: Credentials,
    pub error: Option<Errno>,
    bytes: VecDeque<u8>,
    /// The lengths of the messages in `bytes`. A stream has none.
    lengths: VecDeque<usize>,
    pub attachments: Attachments,
    is_read_shut: bool,
    is_write_shut: bool,
    /// Whether a datagram has found the peer closed.
    pub is_disconnected: bool,
}

impl UnixEnd {
    fn link(peer: ObjectId, peer_name: Address, peer_credentials: Credentials) -> Link {
        Link::Unix(UnixEnd {
            peer,
            peer_name,
            peer_credentials,
            error: None,
            bytes: VecDeque::new(),
            lengths: VecDeque::new(),
            attachments: Attachments::default(),
            is_read_shut: false,
            is_write_shut: false,
            is_disconnected: false,
        })
    }

    pub fn unread(&self, style: i32) -> usize {
        match self.lengths.front() {
            Some(len) if style == SOCK_DGRAM => *len,
            _ => self.bytes.len(),
        }
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.lengths.is_empty()
    }

    /// Whether the peer polls as writable. The margin lets a write that follows a poll finish.
    fn has_room(&self) -> bool {
        self.bytes.len() <= CAPACITY / 4 && self.lengths.len() < MESSAGES_MAX
    }

    fn read(&mut self, style: i32, to: &mut Transfer) -> Result<usize> {
        if style != SOCK_STREAM || self.is_empty() {
            to.report(&mut self.error)?;
        }
        if self.is_empty() {
            let can_end = style != SOCK_DGRAM || !to.has(libc::MSG_DONTWAIT);
            return require(self.is_read_shut && can_end, Errno::AGAIN).and(Ok(0));
        }
        let message_len = self.lengths.front().copied();
        let stream_len = self.bytes.len().min(self.attachments.read_limit());
        let len = message_len.unwrap_or(stream_len.min(to.len));
        if self.bytes.as_slices().0.len() < len {
            self.bytes.make_contiguous();
        }
        to.store(&self.bytes.as_slices().0[..len])?;
        let end = if message_len.is_some() { 1 } else { len };
        if to.has(libc::MSG_PEEK) {
            to.passed = self.attachments.peek(end);
        } else {
            to.passed = self.attachments.take(end);
            self.lengths.pop_front();
            self.bytes.drain(..len);
        }
        Ok(len)
    }
}

impl Objects {
    pub(super) fn open_socket_pair(&mut self, args: [u64; 6], cx: &Context) -> Result<Reply> {
        let ([family, flags, protocol, ..], at) = (args.map(|arg| arg as i32), args[3]);
        let style = flags & !OPEN_FLAGS;
        require(
            matches!(style, SOCK_STREAM | SOCK_SEQPACKET | SOCK_DGRAM),
            Errno::INVAL,
        )?;
        cx.memory.put(at, [-1_i32; 2])?;
        require(family == libc::AF_UNIX, Errno::OPNOTSUPP)?;
        require(matches!(protocol, 0 | libc::PF_UNIX), Errno::PROTONOSUPPORT)?;
        let [first, second] = self.next_pair();
        for peer in [second, first] {
            let unnamed = Address::Unix(Vec::new());
            let link = UnixEnd::link(peer, unnamed.clone(), cx.credentials);
            let socket = Socket::new(style, unnamed, link);
            self.open(Kind::Socket(socket), flags);
        }
        Ok(Reply::opens_pair([first, second], flags, at))
    }

    pub fn is_unix(&self, id: ObjectId) -> bool {
        let socket = self.socket_ref(id);
        socket.is_some_and(|socket| socket.family() == libc::AF_UNIX)
    }

    pub(super) fn unix_bind(
        &mut self,
        id: ObjectId,
        mut name: Vec<u8>,
        cx: &Context,
    ) -> Result<Reply> {
        if name.is_empty() {
            name = format!("\0{:05x}", id.0).into_bytes();
        }
        let key = cx.socket_file.as_ref().unwrap_or(&name);
        require(!self.unix_names.contains_key(key), Errno::ADDRINUSE)?;
        match &mut self.socket(id)?.local {
            Address::Unix(own) if own.is_empty() => own.clone_from(&name),
            _ => return Err(Errno::INVAL),
        }
        self.unix_names.insert(key.clone(), id);
        DONE
    }

    pub(super) fn unix_connect(
        &mut self,
        id: ObjectId,
        name: &[u8],
        cx: &mut Context,
    ) -> Result<Reply> {
        require(!name.is_empty(), Errno::INVAL)?;
        let key = cx.socket_file.as_deref().unwrap_or(name);
        let server = *self.unix_names.get(key).ok_or(Errno::CONNREFUSED)?;
        require(self.socket(id)?.style == SOCK_STREAM, Errno::PROTOTYPE)?;
        let listener = self.listener(server).ok_or(Errno::CONNREFUSED)?;
        let server_credentials = listener.credentials;
        if listener.is_full() {
            return self.wait(id, OUT, cx);
        }
        let socket = self.socket(id)?;
        let link = match socket.link {
            Link::None => UnixEnd::link(id, socket.local.clone(), cx.credentials),
            Link::Listener(_) => return Err(Errno::INVAL),
            _ => return Err(Errno::ISCONN),
        };
        let name = self.socket(server)?.local.clone();
        let child = self.open_child(server, Socket::new(SOCK_STREAM, name.clone(), link));
        *self.link(id)? = UnixEnd::link(child, name, server_credentials);
        self.listener(server)
            .expect("it had room")
            .queue
            .push_back(child);
        self.wake(server, IN);
        DONE
    }

    pub(super) fn unix_readiness(&self, end: &UnixEnd) -> u32 {
        let peer = self.socket_ref(end.peer).map(|it| &it.link);
        let is_full = matches!(peer, Some(Link::Unix(peer)) if !peer.has_room());
        when(!end.is_empty(), IN)
            | when(!is_full, OUT)
            | when(end.error.is_some(), ERR)
            | when(end.is_read_shut, IN | RDHUP | when(end.is_write_shut, HUP))
    }

    pub(super) fn unix_read(&mut self, id: ObjectId, to: &mut Transfer) -> Result<usize> {
        let (style, end) = self.unix_end(id)?;
        let had_room = end.has_room();
        let count = end.read(style, to)?;
        let (peer, events) = (end.peer, when(!had_room && end.has_room(), OUT));
        self.wake(peer, events);
        if to.has(libc::MSG_PEEK) {
            self.retain_passed(&to.passed);
        }
        if !to.takes_descriptors {
            self.discard(mem::take(&mut to.passed));
        }
        Ok(count)
    }

    pub(super) fn unix_write(&mut self, id: ObjectId, from: &mut Transfer) -> Result<usize> {
        let (style, end) = self.unix_end(id)?;
        let is_message = style != SOCK_STREAM;
        if is_message {
            from.report(&mut end.error)?;
            require(from.len <= CAPACITY, Errno::MSGSIZE)?;
        }
        require(!end.is_write_shut, Errno::PIPE)?;
        if from.len == 0 && !is_message {
            return Ok(0);
        }
        let peer_id = end.peer;
        let Ok((_, peer)) = self.unix_end(peer_id) else {
            let (_, end) = self.unix_end(id)?;
            require(!end.is_disconnected, Errno::NOTCONN)?;
            end.is_disconnected = true;
            (end.bytes, end.lengths) = Default::default();
            let passed = end.attachments.take_all();
            self.discard(passed);
            return Err(Errno::CONNREFUSED);
        };
        require(!peer.is_read_shut, Errno::PIPE)?;
        require(
            peer.bytes.len() < CAPACITY && peer.lengths.len() < MESSAGES_MAX,
            Errno::AGAIN,
        )?;
        // As in the kernel, the last write may overfill the buffer, so a small one is never split.
        let bytes = from.load(CAPACITY)?;
        let data = if is_message {
            peer.lengths.len()..peer.lengths.len() + 1
        } else {
            peer.bytes.len()..peer.bytes.len() + bytes.len()
        };
        let passed = mem::take(&mut from.passed);
        peer.attachments.push(data, passed.clone());
        peer.bytes.extend(&bytes);
        peer.lengths.extend(is_message.then_some(bytes.len()));
        self.retain_passed(&passed);
        self.wake(peer_id, IN);
        Ok(bytes.len())
    }

    pub(super) fn unix_shutdown(
        &mut self,
        id: ObjectId,
        reading: bool,
        writing: bool,
    ) -> Result<()> {
        let (_, end) = self.unix_end(id)?;
        end.is_read_shut |= reading;
        end.is_write_shut |= writing;
        let peer_id = end.peer;
        if let Ok((SOCK_STREAM | SOCK_SEQPACKET, peer)) = self.unix_end(peer_id) {
            peer.is_read_shut |= writing;
            peer.is_write_shut |= reading;
            self.wake(peer_id, ANY);
        }
        Ok(())
    }

    pub(super) fn unix_close(&mut self, id: ObjectId, is_unaccepted: bool) {
        let (_, end) = self.unix_end(id).expect("the socket is connected");
        // Linux overlooks one empty message.
        let has_unread = !end.bytes.is_empty() || end.lengths.len() > 1;
        let (peer_id, resets) = (end.peer, is_unaccepted || has_unread);
        let passed = end.attachments.take_all();
        let mut events = when(!end.has_room(), OUT);
        if let Ok((SOCK_STREAM | SOCK_SEQPACKET, peer)) = self.unix_end(peer_id) {
            (peer.is_read_shut, peer.is_write_shut) = (true, true);
            peer.error = resets.then_some(Errno::CONNRESET);
            events = ANY;
        }
        self.wake(peer_id, events);
        self.discard(passed);
    }

    /// The type of a connected socket, and its end.
    fn unix_end(&mut self, id: ObjectId) -> Result<(i32, &mut UnixEnd)> {
        let socket = self.socket(id)?;
        match &mut socket.link {
            Link::Unix(end) => Ok((socket.style, end)),
            _ => Err(Errno::NOTCONN),
        }
    }
}
