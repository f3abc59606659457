//! One end of a TCP connection, with the timers and errors of Linux.
//!
//! Calls and packets only change the state. [`Connection::transmit`] then sends what is due. Each
//! packet is an event of the simulator, so segments are large and acknowledgements wait for data.
//! There is no congestion control, and no estimate of the round trip.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use rustix::io::{Errno, Result};

use super::options::Options;
use super::packet::{Endpoint, Packet, PacketKind};
use super::segmenter::Segmenter;
use super::transfer::Transfer;
use super::{ANY, ERR, HUP, IN, MILLISECOND_NS, OUT, RDHUP, require, when};
use crate::harshness::Harshness;
use crate::memory::SECOND_NS;

const SEGMENT_BYTES: u64 = 64 << 10;
const WINDOW_BYTES: u64 = 256 << 10;
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// Linux begins with one of these over Ethernet, and enlarges a buffer that limits the transfer.
const FIRST_SEND_BUFFER_BYTES: [usize; 2] = [46_080, 87_040];
const ACK_DELAY_NS: u64 = 40 * MILLISECOND_NS;
const RETRY_NS_MIN: u64 = 200 * MILLISECOND_NS;
const RETRY_NS_MAX: u64 = 120 * SECOND_NS;
// The defaults of tcp_retries2, tcp_orphan_retries, tcp_synack_retries and tcp_fin_timeout.
const RETRIES: u64 = 15;
const ORPHAN_RETRIES: u64 = 8;
const ACCEPT_RETRIES: u64 = 5;
const ORPHAN_NS: u64 = 60 * SECOND_NS;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Connecting,
    Accepting,
    Open,
    Closed,
}

#[derive(Default)]
struct Sender {
    /// What has been written and not acknowledged. It ends at `written`.
    bytes: VecDeque<u8>,
    written: u64,
    acknowledged: u64,
    /// The next position to send. A timeout moves it back.
    next: u64,
    /// The furthest that `next` has been.
    sent: u64,
    window_end: u64,
    capacity: usize,
    /// Whether `SO_SNDBUF` has set the capacity.
    is_capacity_fixed: bool,
    is_shut: bool,
}

impl Sender {
    fn is_idle(&self) -> bool {
        self.acknowledged == self.written + u64::from(self.is_shut)
    }

    fn is_window_closed(&self) -> bool {
        !self.bytes.is_empty() && self.acknowledged >= self.window_end
    }

    fn has_room(&self) -> bool {
        self.bytes.len() <= self.capacity * 2 / 3
    }
}

#[derive(Default)]
struct Receiver {
    /// What has arrived in order and not been read. It ends at `received`.
    bytes: VecDeque<u8>,
    received: u64,
    /// The segments that follow a gap, by position.
    early: BTreeMap<u64, Vec<u8>>,
    /// The position of the FIN.
    end: Option<u64>,
    announced_window_end: u64,
    window_bytes: u64,
    is_shut: bool,
}

impl Receiver {
    fn has_ended(&self) -> bool {
        self.end == Some(self.received)
    }

    fn window_end(&self) -> u64 {
        // A smaller buffer does not take back what has been announced.
        (self.received - self.bytes.len() as u64 + self.window_bytes).max(self.announced_window_end)
    }

    fn insert(&mut self, position: u64, payload: Vec<u8>) {
        let known = self.early.entry(position).or_default();
        if payload.len() > known.len() {
            *known = payload;
        }
        while let Some(entry) = self.early.first_entry()
            && *entry.key() <= self.received
        {
            let (position, payload) = entry.remove_entry();
            let new = payload
                .get((self.received - position) as usize..)
                .unwrap_or_default();
            self.bytes.extend(new);
            self.received += new.len() as u64;
        }
    }
}

/// The retransmission timer. It runs while anything is unacknowledged, and progress restarts it.
#[derive(Clone, Copy)]
struct Retry {
    since_ns: u64,
    due_ns: u64,
    count: u64,
}

pub struct Connection {
    pub local: Endpoint,
    pub remote: Endpoint,
    pub phase: Phase,
    pub error: Option<Errno>,
    /// Whether `connect` has yet to return the outcome of the handshake.
    pub owes_outcome: bool,
    /// What has happened since waiters were last woken.
    pub events: u32,
    /// Whether the connection has just ended in a way that leads to TIME-WAIT.
    pub owes_time_wait: bool,
    /// Whether its FIN has left before the peer's arrived.
    has_closed_first: bool,
    segmenter: Segmenter,
    sender: Sender,
    receiver: Receiver,
    retry: Option<Retry>,
    ack_due_ns: Option<u64>,
    heard_ns: u64,
    /// The probes since the peer was last heard, and the time of the last one.
    probes: u64,
    probed_ns: u64,
    /// Whether the program has closed the socket.
    is_orphan: bool,
    owes_reset: bool,
}

impl Connection {
    pub fn new(
        local: Endpoint,
        remote: Endpoint,
        phase: Phase,
        harshness: Harshness,
    ) -> Box<Connection> {
        let seed = local.tag.expect("a local end has a tag");
        let is_loopback = local.address.ip() == remote.address.ip();
        let capacity = if harshness == Harshness::Gentle || is_loopback {
            SEND_BUFFER_BYTES
        } else {
            FIRST_SEND_BUFFER_BYTES[seed as usize % FIRST_SEND_BUFFER_BYTES.len()]
        };
        Box::new(Connection {
            local,
            remote,
            phase,
            error: None,
            owes_outcome: phase == Phase::Connecting,
            events: 0,
            owes_time_wait: false,
            has_closed_first: false,
            segmenter: Segmenter::new(harshness, seed, is_loopback),
            sender: Sender {
                capacity,
                ..Sender::default()
            },
            receiver: Receiver {
                window_bytes: WINDOW_BYTES,
                ..Receiver::default()
            },
            retry: None,
            ack_due_ns: None,
            heard_ns: 0,
            probes: 0,
            probed_ns: 0,
            is_orphan: false,
            owes_reset: false,
        })
    }

    pub fn unread(&self) -> usize {
        self.receiver.bytes.len()
    }

    pub fn unacknowledged(&self) -> usize {
        self.sender.bytes.len()
    }

    /// The state as `/proc/net/tcp` numbers it.
    pub fn state(&self) -> u8 {
        let is_sent = self.sender.is_idle();
        match (self.phase, self.sender.is_shut, self.receiver.has_ended()) {
            (Phase::Open, false, false) => 1,            // ESTABLISHED
            (Phase::Connecting, ..) => 2,                // SYN-SENT
            (Phase::Accepting, ..) => 3,                 // SYN-RECV
            (Phase::Open, true, false) if !is_sent => 4, // FIN-WAIT-1
            (Phase::Open, true, false) => 5,             // FIN-WAIT-2
            (Phase::Closed, ..) => 7,                    // CLOSE
            (Phase::Open, false, true) => 8,             // CLOSE-WAIT
            (Phase::Open, true, true) if !self.has_closed_first => 9, // LAST-ACK
            (Phase::Open, true, true) => 11,             // CLOSING
        }
    }

    pub fn readiness(&self) -> u32 {
        let Connection {
            sender, receiver, ..
        } = self;
        when(self.unread() > 0, IN)
            | when(receiver.is_shut, IN | RDHUP | when(sender.is_shut, HUP))
            | when(
                sender.is_shut || self.phase == Phase::Open && sender.has_room(),
                OUT,
            )
            | when(self.error.is_some(), ERR)
    }

    pub fn read(&mut self, to: &Transfer) -> Result<usize> {
        let receiver = &mut self.receiver;
        if receiver.bytes.is_empty() && !receiver.has_ended() {
            to.report(&mut self.error)?;
            require(receiver.is_shut, Errno::AGAIN)?;
        }
        let peeks_at_all = to.has(libc::MSG_PEEK) && to.has(libc::MSG_WAITALL);
        if peeks_at_all && !to.has(libc::MSG_DONTWAIT) && !receiver.is_shut {
            require(receiver.bytes.len() >= to.len, Errno::AGAIN)?;
        }
        let count = to.drain(&mut receiver.bytes)?;
        if receiver.window_end() - receiver.announced_window_end >= receiver.window_bytes / 2
            && !receiver.has_ended()
        {
            self.ack_due_ns = Some(0);
        }
        Ok(count)
    }

    pub fn write(&mut self, from: &Transfer) -> Result<usize> {
        from.report(&mut self.error)?;
        require(!self.sender.is_shut, Errno::PIPE)?;
        let room = self.sender.capacity.saturating_sub(self.sender.bytes.len());
        require(
            self.phase == Phase::Open && (room > 0 || from.len == 0),
            Errno::AGAIN,
        )?;
        let bytes = from.load(room)?;
        if self.sender.bytes.is_empty() {
            self.segmenter.burst_start = self.sender.written;
        }
        self.sender.bytes.extend(&bytes);
        self.sender.written += bytes.len() as u64;
        Ok(bytes.len())
    }

    pub fn shutdown(&mut self, reading: bool, writing: bool) -> Result<()> {
        require(self.phase != Phase::Closed, Errno::NOTCONN)?;
        if self.phase == Phase::Connecting {
            self.abort(Errno::CONNRESET);
        }
        self.owes_outcome = false;
        self.receiver.is_shut |= reading;
        self.sender.is_shut |= writing;
        Ok(())
    }

    pub fn close(&mut self, resets: bool) {
        if resets || self.unread() > 0 || self.phase != Phase::Open {
            self.abort(Errno::CONNRESET);
        }
        (self.is_orphan, self.sender.is_shut, self.receiver.is_shut) = (true, true, true);
    }

    /// Ends the connection, and tells the peer.
    pub fn abort(&mut self, errno: Errno) {
        if self.phase != Phase::Closed {
            self.owes_reset = self.phase != Phase::Connecting;
            self.end(Some(errno));
        }
    }

    /// What has arrived in order stays readable.
    fn end(&mut self, error: Option<Errno>) {
        (self.phase, self.error, self.events) = (Phase::Closed, error, ANY);
        (self.sender.is_shut, self.receiver.is_shut) = (true, true);
        self.sender.bytes = VecDeque::new();
        self.receiver.early.clear();
    }

    /// Whether a packet with this end's tag comes from its peer. A repeated SYN creates a second
    /// accepting end, whose answer fails this test and is reset.
    pub fn expects(&self, packet: &Packet) -> bool {
        match self.phase {
            Phase::Connecting => packet.from.address == self.remote.address,
            _ => packet.from == self.remote,
        }
    }

    pub fn receive(&mut self, packet: Packet, now_ns: u64) {
        (self.heard_ns, self.probes) = (now_ns, 0);
        if packet.kind == PacketKind::Reset {
            return self.end(match (self.phase, self.receiver.has_ended()) {
                (Phase::Connecting, _) => Some(Errno::CONNREFUSED),
                // The last acknowledgement was lost, and a real peer would repeat it in TIME-WAIT.
                (_, true) if self.sender.is_shut && self.sender.bytes.is_empty() => None,
                (_, true) if !self.sender.is_shut => Some(Errno::PIPE),
                _ => Some(Errno::CONNRESET),
            });
        }
        if self.phase != Phase::Open {
            (self.phase, self.remote, self.retry) = (Phase::Open, packet.from, None);
            self.events = ANY;
        }
        self.receive_acknowledgement(&packet);
        let receiver = &mut self.receiver;
        let (before, had_ended) = (receiver.received, receiver.has_ended());
        let is_in_order = packet.position == before && receiver.early.is_empty();
        let can_wait = packet.kind == PacketKind::Data && is_in_order && !packet.is_probe;
        match packet.kind {
            PacketKind::Data => {
                let is_new = packet.position + packet.payload.len() as u64 > before;
                if is_new && receiver.is_shut && self.sender.is_shut {
                    return self.abort(Errno::CONNRESET);
                }
                receiver.insert(packet.position, packet.payload);
            }
            PacketKind::Close => receiver.end = Some(packet.position),
            PacketKind::Ack if !packet.is_probe => return,
            _ => {}
        }
        receiver.is_shut |= receiver.has_ended();
        self.events |=
            when(receiver.received > before, IN) | when(receiver.has_ended() && !had_ended, ANY);
        // Over loopback, a packet is free and a timer is not.
        let is_free = self.local.address.ip() == self.remote.address.ip();
        let due_ns = self.ack_due_ns.unwrap_or(now_ns + ACK_DELAY_NS);
        self.ack_due_ns = Some(when(can_wait && !is_free && !receiver.has_ended(), due_ns));
    }

    fn receive_acknowledgement(&mut self, packet: &Packet) {
        let sender = &mut self.sender;
        if sender.is_window_closed() && packet.window_end > sender.window_end {
            self.retry = None;
        }
        sender.window_end = sender.window_end.max(packet.window_end);
        if packet.acknowledged > sender.acknowledged {
            let had_room = sender.has_room();
            let count = packet.acknowledged.min(sender.written) - sender.acknowledged;
            sender.bytes.drain(..count as usize);
            if !had_room && !sender.is_capacity_fixed {
                sender.capacity = (sender.capacity + count as usize).min(SEND_BUFFER_BYTES);
            }
            sender.acknowledged = packet.acknowledged;
            sender.next = sender.next.max(sender.acknowledged);
            self.events |= when(!had_room && sender.has_room(), OUT);
            self.retry = None;
        }
    }

    fn resize_buffers(&mut self, options: &Options) {
        if let Some(bytes) = options.buffer_bytes(libc::SO_SNDBUF) {
            let had_room = self.sender.has_room();
            self.sender.capacity = bytes;
            self.sender.is_capacity_fixed = true;
            self.events |= when(!had_room && self.sender.has_room(), OUT);
        }
        // Linux keeps half of the buffer for its bookkeeping.
        if let Some(bytes) = options.buffer_bytes(libc::SO_RCVBUF) {
            self.receiver.window_bytes = bytes as u64 / 2;
        }
    }

    /// Sends what is due, and returns the later time at which something else will be.
    pub fn transmit(
        &mut self,
        options: &Options,
        now_ns: u64,
        out: &mut Vec<Packet>,
    ) -> Option<u64> {
        self.resize_buffers(options);
        if self.deadline_ns(options).is_some_and(|ns| ns <= now_ns) {
            match self.retry {
                Some(retry) => self.retransmit(retry, options, now_ns, out),
                None => self.keep_alive(options, now_ns, out),
            }
        }
        match self.phase {
            Phase::Closed => {}
            Phase::Open => {
                // After a timeout, only the timer sends until the peer answers.
                while self.retry.is_none_or(|it| it.count == 0)
                    && self.segmenter.resumes_ns <= now_ns
                    && let Some(packet) = self.next_segment(now_ns)
                {
                    out.push(packet);
                }
                if self.ack_due_ns.is_some_and(|ns| ns <= now_ns) {
                    out.push(self.packet(PacketKind::Ack));
                }
                if !self.sender.is_idle() {
                    self.retry = self.retry.or(Some(self.backoff(now_ns, 0, now_ns)));
                } else if self.sender.is_shut && self.receiver.has_ended() {
                    self.owes_time_wait = self.has_closed_first;
                    self.end(None);
                }
            }
            _ if self.retry.is_some() => {}
            _ => {
                out.push(self.packet(PacketKind::Connect));
                self.retry = Some(self.backoff(now_ns, 0, now_ns));
            }
        }
        if mem::take(&mut self.owes_reset) {
            out.push(self.packet(PacketKind::Reset));
        }
        let resumes_ns = Some(self.segmenter.resumes_ns).filter(|ns| *ns > now_ns);
        let is_open = self.phase == Phase::Open;
        let sends_ns = when(is_open, [self.ack_due_ns, resumes_ns]);
        sends_ns
            .into_iter()
            .flatten()
            .chain(self.deadline_ns(options))
            .min()
    }

    /// When the peer's silence calls for a retransmission, a probe or the end.
    fn deadline_ns(&self, options: &Options) -> Option<u64> {
        match self.retry {
            _ if self.phase == Phase::Closed => None,
            Some(retry) => Some(
                retry
                    .due_ns
                    .min(user_deadline_ns(options, retry.since_ns).unwrap_or(u64::MAX)),
            ),
            None if self.phase != Phase::Open || !self.sender.is_idle() => None,
            None if self.is_orphan => Some(self.heard_ns + ORPHAN_NS),
            None if !options.has(libc::SO_KEEPALIVE) => None,
            None if self.probes == 0 => {
                Some(self.heard_ns + options.tcp(libc::TCP_KEEPIDLE) * SECOND_NS)
            }
            None => Some(self.probed_ns + options.tcp(libc::TCP_KEEPINTVL) * SECOND_NS),
        }
    }

    fn backoff(&self, since_ns: u64, count: u64, now_ns: u64) -> Retry {
        let first_ns = if self.phase == Phase::Open {
            RETRY_NS_MIN
        } else {
            SECOND_NS
        };
        let due_ns = now_ns + (first_ns << count.min(RETRIES)).min(RETRY_NS_MAX);
        Retry {
            since_ns,
            due_ns,
            count,
        }
    }

    fn retransmit(&mut self, retry: Retry, options: &Options, now_ns: u64, out: &mut Vec<Packet>) {
        let gives_up = match self.phase {
            _ if let Some(ns) = user_deadline_ns(options, retry.since_ns) => ns <= now_ns,
            Phase::Connecting => retry.count >= options.tcp(libc::TCP_SYNCNT),
            Phase::Accepting => retry.count >= ACCEPT_RETRIES,
            _ if self.is_orphan => retry.count >= ORPHAN_RETRIES,
            // A peer that answers may keep its window closed for ever.
            _ if self.sender.is_window_closed() => self.probes >= RETRIES,
            _ => retry.count >= RETRIES,
        };
        if gives_up {
            self.owes_reset = self.is_orphan && self.sender.is_window_closed();
            return self.end(Some(Errno::TIMEDOUT));
        }
        self.retry = Some(self.backoff(retry.since_ns, retry.count + 1, now_ns));
        self.sender.next = self.sender.acknowledged;
        out.push(match self.phase {
            Phase::Open => self
                .next_segment(now_ns)
                .unwrap_or_else(|| self.probe(now_ns)),
            _ => self.packet(PacketKind::Connect),
        });
    }

    fn keep_alive(&mut self, options: &Options, now_ns: u64, out: &mut Vec<Packet>) {
        let gives_up = match user_deadline_ns(options, self.heard_ns) {
            Some(ns) => ns <= now_ns && self.probes > 0,
            None => self.probes >= options.tcp(libc::TCP_KEEPCNT),
        };
        if self.is_orphan {
            self.end(None);
        } else if gives_up {
            self.abort(Errno::TIMEDOUT);
        } else {
            out.push(self.probe(now_ns));
        }
    }

    fn next_segment(&mut self, now_ns: u64) -> Option<Packet> {
        let Sender {
            next,
            written,
            window_end,
            acknowledged,
            is_shut,
            ..
        } = self.sender;
        let end = written.min(window_end).min(next + SEGMENT_BYTES);
        let (packet, end) = if next < end {
            let end = self.segmenter.split(next..end, now_ns);
            let range = (next - acknowledged) as usize..(end - acknowledged) as usize;
            let payload = self.sender.bytes.make_contiguous()[range].to_vec();
            (
                Packet {
                    payload,
                    is_repeated: end <= self.sender.sent,
                    // Linux would acknowledge so much data at once, and the writer is waiting.
                    is_probe: end == written && !self.sender.has_room(),
                    ..self.packet(PacketKind::Data)
                },
                end,
            )
        } else if is_shut && next == written {
            self.has_closed_first |= !self.receiver.has_ended();
            (self.packet(PacketKind::Close), next + 1)
        } else {
            return None;
        };
        self.sender.next = end;
        self.sender.sent = self.sender.sent.max(end);
        Some(packet)
    }

    fn probe(&mut self, now_ns: u64) -> Packet {
        (self.probes, self.probed_ns) = (self.probes + 1, now_ns);
        Packet {
            is_probe: true,
            ..self.packet(PacketKind::Ack)
        }
    }

    /// Every packet carries an acknowledgement and the window.
    fn packet(&mut self, kind: PacketKind) -> Packet {
        self.ack_due_ns = None;
        self.receiver.announced_window_end = self.receiver.window_end();
        Packet {
            position: self.sender.next,
            acknowledged: self.receiver.received + u64::from(self.receiver.has_ended()),
            window_end: self.receiver.window_end(),
            ..Packet::new(self.local, self.remote, kind)
        }
    }
}

fn user_deadline_ns(options: &Options, since_ns: u64) -> Option<u64> {
    let timeout_ms = options.tcp(libc::TCP_USER_TIMEOUT);
    (timeout_ms > 0).then_some(since_ns + timeout_ms * MILLISECOND_NS)
}
