//! The calls that read and write: their arguments, and when they block.

use std::collections::VecDeque;
use std::mem::{self, offset_of};

use afterimage_syscalls::Call;
use rustix::io::{Errno, Result};

use super::address::{Address, End};
use super::socket::Link;
use super::{Context, IN, Kind, OUT, ObjectId, Objects, Passed, Reply, refuse, require, when};
use crate::memory::{Buffer, Memory};

/// The kernel's limit for one call.
const CALL_BYTES_MAX: u64 = 0x7fff_f000;
const USER_ADDRESS_END: u64 = 1 << 47;
/// How much is copied at a time for an object that has no bounded buffer.
const PIECE_BYTES: usize = 64 << 10;

/// The part of a call's buffers that is still to be filled or sent.
pub struct Transfer {
    memory: Memory,
    buffers: Vec<Buffer>,
    pub len: usize,
    /// Where a datagram goes to, or has come from.
    pub address: Option<Address>,
    /// `MSG_PEEK` and the like.
    flags: i32,
    /// The descriptors that go with the first byte, or that have come with the data.
    pub passed: Vec<Passed>,
    /// Whether the call has a way to return descriptors.
    pub takes_descriptors: bool,
    /// The kind and the body of each control message of the level IP that has come with a datagram.
    pub control: Vec<(i32, Vec<u8>)>,
    has_begun: bool,
    /// Whether a message was longer than the buffers.
    is_truncated: bool,
}

impl Transfer {
    fn new(buffers: Vec<Buffer>, flags: i32, cx: &Context) -> Result<Transfer> {
        let is_valid = |[at, len]: &Buffer| at.saturating_add(*len) < USER_ADDRESS_END;
        require(buffers.iter().all(is_valid), Errno::FAULT)?;
        let len = buffers
            .iter()
            .map(|[_, len]| len)
            .sum::<u64>()
            .min(CALL_BYTES_MAX) as usize;
        let mut transfer = Transfer {
            memory: cx.memory,
            buffers,
            len,
            flags,
            address: None,
            passed: Vec::new(),
            takes_descriptors: false,
            control: Vec::new(),
            has_begun: false,
            is_truncated: false,
        };
        transfer.skip(cx.progress.transferred);
        Ok(transfer)
    }

    fn vectored(at: u64, count: u64, flags: i32, cx: &Context) -> Result<Transfer> {
        let buffers = cx.memory.buffers(at, count)?;
        require(
            buffers.iter().all(|[_, len]| len.cast_signed() >= 0),
            Errno::INVAL,
        )?;
        Transfer::new(buffers, flags, cx)
    }

    fn skip(&mut self, mut count: u64) {
        self.has_begun |= count > 0;
        self.len = self.len.saturating_sub(count as usize);
        for [at, len] in &mut self.buffers {
            let step = count.min(*len);
            (*at, *len, count) = (*at + step, *len - step, count - step);
        }
    }

    pub fn has(&self, flag: i32) -> bool {
        self.flags & flag != 0
    }

    /// Copies up to `limit` bytes from the program.
    pub fn load(&self, limit: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; limit.min(self.len)];
        self.memory.gather(&self.buffers, &mut bytes)?;
        Ok(bytes)
    }

    /// Copies as much as fits to the program.
    pub fn store(&self, bytes: &[u8]) -> Result<usize> {
        let count = bytes.len().min(self.len);
        self.memory.scatter(&self.buffers, &bytes[..count])?;
        Ok(count)
    }

    /// Copies the control messages to the program. Returns their length, and whether one did not fit.
    fn store_control(&self, [at, room]: Buffer) -> Result<(usize, bool)> {
        const HEADER_BYTES: usize = size_of::<libc::cmsghdr>();
        let room = when(at != 0, room as usize);
        let (mut bytes, mut is_cut) = (Vec::new(), false);
        for (kind, body) in &self.control {
            let len = (HEADER_BYTES + body.len()).min(room - bytes.len());
            is_cut |= len < HEADER_BYTES + body.len();
            if len >= HEADER_BYTES {
                bytes.extend(bytemuck::bytes_of(&[len as i32, 0, libc::SOL_IP, *kind]));
                bytes.extend(&body[..len - HEADER_BYTES]);
                bytes.resize(bytes.len().next_multiple_of(8).min(room), 0);
            }
        }
        if !bytes.is_empty() {
            self.memory.write(at, &bytes)?;
        }
        Ok((bytes.len(), is_cut))
    }

    /// Moves bytes from the front of a stream to the program. A peek leaves them in the stream.
    pub fn drain(&self, stream: &mut VecDeque<u8>) -> Result<usize> {
        if stream.as_slices().0.len() < self.len {
            stream.make_contiguous();
        }
        let count = self.store(stream.as_slices().0)?;
        stream.drain(..when(!self.has(libc::MSG_PEEK), count));
        Ok(count)
    }

    /// Fails with a socket's pending error. A call that has moved bytes returns their count, so it
    /// leaves the error for the next call.
    pub fn report(&self, error: &mut Option<Errno>) -> Result<()> {
        let error = if self.has_begun { *error } else { error.take() };
        error.map_or(Ok(()), Err)
    }
}

impl Objects {
    /// `read`, `write` and their variants.
    pub(super) fn file_transfer(
        &mut self,
        id: ObjectId,
        direction: u32,
        call: Call,
        cx: &mut Context,
    ) -> Result<Reply> {
        let [_, at, count, offset, _, options] = call.args;
        let (is_vectored, seeks, options) = match call.number {
            libc::SYS_read | libc::SYS_write => (false, false, 0),
            libc::SYS_readv | libc::SYS_writev => (true, false, 0),
            libc::SYS_pread64 | libc::SYS_pwrite64 => (false, true, 0),
            libc::SYS_preadv | libc::SYS_pwritev => (true, true, 0),
            _ => (true, offset != u64::MAX, options as i32),
        };
        require(!seeks || self.mode(id) == libc::S_IFCHR, Errno::SPIPE)?;
        match (&self.all[&id].kind, direction) {
            (Kind::Input(_) | Kind::PipeReader(_), OUT)
            | (Kind::Output(_) | Kind::PipeWriter { .. }, IN) => return Err(Errno::BADF),
            (Kind::Epoll(_), _) | (Kind::Timer(_), OUT) => return Err(Errno::INVAL),
            _ => {}
        }
        let flags = when(options & libc::RWF_NOWAIT != 0, libc::MSG_DONTWAIT);
        let mut transfer = if is_vectored {
            Transfer::vectored(at, count, flags, cx)?
        } else {
            Transfer::new(vec![[at, count]], flags, cx)?
        };
        let ignores_empty = matches!(
            (self.mode(id), direction),
            (libc::S_IFIFO, _) | (libc::S_IFSOCK, IN)
        );
        if transfer.len == 0 && (is_vectored || ignores_empty) {
            return Ok(Reply::Done(cx.progress.transferred as i64));
        }
        self.transfer(id, direction, &mut transfer, cx)
    }

    /// `recvfrom` and `sendto`.
    pub(super) fn socket_transfer(
        &mut self,
        id: ObjectId,
        direction: u32,
        args: [u64; 6],
        cx: &mut Context,
    ) -> Result<Reply> {
        let [_, at, len, flags, address_at, address_len] = args;
        let mut transfer = Transfer::new(vec![[at, len.min(CALL_BYTES_MAX)]], flags as i32, cx)?;
        self.addressed_transfer(id, direction, &mut transfer, [address_at, address_len], cx)
    }

    /// For `IN`, `len` is a pointer to the length of the address.
    fn addressed_transfer(
        &mut self,
        id: ObjectId,
        direction: u32,
        transfer: &mut Transfer,
        [at, len]: Buffer,
        cx: &mut Context,
    ) -> Result<Reply> {
        let socket = self.socket(id)?;
        let family = socket.family();
        if direction == OUT && at != 0 && matches!(socket.link, Link::Datagrams(_)) {
            transfer.address = Some(Address::read(
                cx.memory,
                family,
                End::Remote,
                at,
                len as u32,
            )?);
        }
        let is_unix_stream =
            socket.style == libc::SOCK_STREAM && matches!(socket.link, Link::Unix(_));
        require(
            direction == IN || at == 0 || len as u32 == 0 || !is_unix_stream,
            Errno::ISCONN,
        )?;
        let reply = self.transfer(id, direction, transfer, cx)?;
        if direction == IN && at != 0 && matches!(reply, Reply::Done(_)) {
            match &transfer.address {
                Some(sender) => sender.write(cx.memory, family, at, len)?,
                None => cx.memory.put(len, 0_u32)?,
            }
        }
        Ok(reply)
    }

    /// `recvmsg` and `sendmsg`.
    pub(super) fn message_transfer(
        &mut self,
        id: ObjectId,
        direction: u32,
        args: [u64; 6],
        cx: &mut Context,
    ) -> Result<Reply> {
        let [_, at, flags, ..] = args;
        let [address_at, len, buffers_at, count]: [u64; 4] = cx.memory.get(at)?;
        require(address_at == 0 || len as i32 >= 0, Errno::INVAL)?;
        require(count <= libc::UIO_MAXIOV as u64, Errno::MSGSIZE)?;
        let mut transfer = Transfer::vectored(buffers_at, count, flags as i32, cx)?;
        transfer.passed = mem::take(&mut cx.progress.passed);
        transfer.takes_descriptors = true;
        let len_at = at + offset_of!(libc::msghdr, msg_namelen) as u64;
        let address = [address_at, if direction == IN { len_at } else { len }];
        let reply = self.addressed_transfer(id, direction, &mut transfer, address, cx);
        if direction == IN {
            cx.progress.passed = mem::take(&mut transfer.passed);
        }
        let reply = reply?;
        if direction == IN && matches!(reply, Reply::Done(_)) {
            // The flags follow the length of the control messages.
            let echoed = transfer.flags & libc::MSG_CMSG_CLOEXEC;
            let control_at = at + offset_of!(libc::msghdr, msg_control) as u64;
            let (len, is_cut) = transfer.store_control(cx.memory.get(control_at)?)?;
            let flags =
                when(transfer.is_truncated, libc::MSG_TRUNC) | when(is_cut, libc::MSG_CTRUNC);
            let tail = [len as i32, 0, echoed | flags];
            cx.memory
                .put(at + offset_of!(libc::msghdr, msg_controllen) as u64, tail)?;
        }
        Ok(reply)
    }

    fn transfer(
        &mut self,
        id: ObjectId,
        direction: u32,
        transfer: &mut Transfer,
        cx: &mut Context,
    ) -> Result<Reply> {
        if transfer.has(libc::MSG_OOB | libc::MSG_FASTOPEN) {
            return refuse("MSG_OOB and MSG_FASTOPEN", Errno::OPNOTSUPP);
        }
        require(
            direction == OUT || !transfer.has(libc::MSG_ERRQUEUE),
            Errno::AGAIN,
        )?;
        transfer.flags |= when(
            self.all[&id].flags & libc::O_NONBLOCK != 0,
            libc::MSG_DONTWAIT,
        );
        let has_messages = self
            .socket(id)
            .is_ok_and(|it| it.style != libc::SOCK_STREAM);
        let waits_for_all = transfer.has(libc::MSG_WAITALL) && !transfer.has(libc::MSG_PEEK);
        let repeats = direction == OUT || waits_for_all || self.mode(id) == libc::S_IFCHR;
        loop {
            let result = if direction == IN {
                self.read(id, transfer)
            } else {
                self.write(id, transfer)
            };
            let errno = match result {
                Ok(count) if has_messages => {
                    transfer.is_truncated = count > transfer.len;
                    let limit = if transfer.has(libc::MSG_TRUNC) {
                        count
                    } else {
                        transfer.len
                    };
                    return Ok(Reply::Done(count.min(limit) as i64));
                }
                Ok(count) => {
                    cx.progress.transferred += count as u64;
                    transfer.skip(count as u64);
                    if repeats && count > 0 && transfer.len > 0 && transfer.passed.is_empty() {
                        continue;
                    }
                    break;
                }
                Err(errno @ Errno::OPNOTSUPP) => {
                    return refuse(
                        "netlink requests other than for all interfaces or addresses",
                        errno,
                    );
                }
                Err(Errno::AGAIN) if !transfer.has(libc::MSG_DONTWAIT) => {
                    match self.wait(id, direction, cx) {
                        Err(errno) => errno,
                        blocks => return blocks,
                    }
                }
                Err(errno) => errno,
            };
            if transfer.has_begun {
                break;
            }
            let signals = direction == OUT && !has_messages && !transfer.has(libc::MSG_NOSIGNAL);
            require(errno == Errno::PIPE && signals, errno)?;
            return Ok(Reply::BrokenPipe);
        }
        Ok(Reply::Done(cx.progress.transferred as i64))
    }

    /// Reads what is there. The result for a message is its full length.
    fn read(&mut self, id: ObjectId, to: &mut Transfer) -> Result<usize> {
        match &mut self.object(id).kind {
            Kind::Input(bytes) if !bytes.is_empty() => to.drain(bytes),
            Kind::Input(_) | Kind::Signals { .. } => Err(Errno::AGAIN),
            Kind::Random => {
                let count = to.len.min(PIECE_BYTES).div_ceil(8);
                let words: Vec<u64> = (0..count).map(|_| self.draw()).collect();
                to.store(bytemuck::cast_slice(&words))
            }
            Kind::PipeReader(_) => self.pipe_read(id, to),
            Kind::Counter(counter) => counter.read(to).inspect(|_| self.wake(id, OUT)),
            Kind::Timer(_) => self.timer_read(id, to),
            Kind::Socket(socket) => match &mut socket.link {
                Link::Tcp(connection) => connection.read(to).inspect(|_| self.drive(id)),
                Link::Unix(_) => self.unix_read(id, to),
                Link::Datagrams(inbox) => inbox.read(to, &socket.options),
                _ if matches!(socket.local, Address::Unix(_)) => Err(Errno::INVAL),
                _ => Err(Errno::NOTCONN),
            },
            _ => Err(Errno::BADF),
        }
    }

    /// Writes what fits.
    fn write(&mut self, id: ObjectId, from: &mut Transfer) -> Result<usize> {
        match &mut self.object(id).kind {
            Kind::Output(output) => {
                let bytes = from.load(PIECE_BYTES)?;
                let lines = output.write(&bytes);
                self.events.extend(lines);
                Ok(bytes.len())
            }
            Kind::Random => Ok(from.len),
            &mut Kind::PipeWriter { reader } => self.pipe_write(reader, from),
            Kind::Counter(counter) => counter.write(from).inspect(|_| self.wake(id, IN)),
            Kind::Socket(socket) => match &mut socket.link {
                Link::Tcp(connection) => connection.write(from).inspect(|_| self.drive(id)),
                Link::Unix(_) => self.unix_write(id, from),
                Link::Datagrams(_) => self.send_datagram(id, from),
                _ if matches!(socket.local, Address::Unix(_)) => Err(Errno::NOTCONN),
                _ => Err(Errno::PIPE),
            },
            _ => Err(Errno::BADF),
        }
    }
}
