//! Everything behind a simulated descriptor: sockets, pipes, counters, timers and epoll.
//!
//! No call waits here. A call that can't finish answers [`Reply::Blocks`], and is made again when
//! [`Objects::changes`] has risen.

mod address;
mod attachments;
mod counters;
mod datagrams;
mod epoll;
mod listing;
mod netlink;
mod network;
mod options;
mod packet;
mod pipe;
mod poll;
mod segmenter;
mod socket;
mod tcp;
mod time_wait;
mod transfer;
mod unix;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::net::Ipv4Addr;

use afterimage_syscalls::Call;
use rustix::io::{Errno, Result};

pub use self::attachments::{Passed, PassedFile};
use self::counters::{Counter, Timer};
use self::epoll::Epoll;
use self::network::Network;
pub use self::packet::{Packet, PacketKind};
use self::pipe::{Output, Pipe};
use self::socket::{Link, Socket};
use crate::harshness::Harshness;
use crate::interface::{Event, Stream};
use crate::memory::Memory;

// Readiness, in the bits that poll and epoll share.
const IN: u32 = (libc::EPOLLIN | libc::EPOLLRDNORM) as u32;
const OUT: u32 = (libc::EPOLLOUT | libc::EPOLLWRNORM) as u32;
const ERR: u32 = libc::EPOLLERR as u32;
const HUP: u32 = libc::EPOLLHUP as u32;
const RDHUP: u32 = libc::EPOLLRDHUP as u32;
const ANY: u32 = IN | OUT | ERR | HUP | RDHUP;

const MILLISECOND_NS: u64 = 1_000_000;
/// The kernel treats later times as "never".
const TIME_NS_MAX: u64 = i64::MAX as u64;
/// The flags of every call that creates an object. Each call has its own names for these bits.
const OPEN_FLAGS: i32 = libc::O_CLOEXEC | libc::O_NONBLOCK;
const DONE: Result<Reply> = Ok(Reply::Done(0));

/// Identifies an open file description. IDs are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId(u64);

/// A process's simulated descriptors. Any other number is a real file, or closed.
pub type Table = BTreeMap<i32, ObjectId>;

/// The thread that makes a call.
pub struct Context<'a> {
    pub memory: Memory,
    /// Identifies the file whose path a `bind` or a `connect` names.
    pub socket_file: Option<Vec<u8>>,
    pub table: &'a Table,
    /// Whether a number that is not in the table is a real file. It is slow.
    pub is_open: &'a dyn Fn(i32) -> bool,
    pub now_ns: u64,
    /// How far the wall clock is ahead of `now_ns`.
    pub wall_offset_ns: u64,
    /// When the monotonic clock was at zero.
    pub boot_ns: u64,
    /// Those of its process.
    pub credentials: Credentials,
    pub progress: &'a mut Progress,
}

/// A `struct ucred`: the IDs of a process, of its effective user and of its effective group.
pub type Credentials = [u32; 3];

/// What the attempts at one call have in common.
#[derive(Default)]
pub struct Progress {
    /// If this is positive, it is the result of a call that a signal interrupts.
    pub transferred: u64,
    /// The descriptors that `sendmsg` is to send, or that `recvmsg` has received.
    pub passed: Vec<Passed>,
    deadline_ns: Option<u64>,
    /// The object on which the call has blocked. Another thread may reuse its descriptor.
    object: Option<ObjectId>,
}

#[derive(Debug)]
pub enum Reply {
    Done(i64),
    Blocks {
        until_ns: Option<u64>,
        /// Whether `SA_RESTART` applies.
        restarts: bool,
        /// The address of a temporary signal mask, or 0.
        mask_at: u64,
    },
    Opens {
        object: ObjectId,
        is_cloexec: bool,
    },
    OpensPair {
        objects: [ObjectId; 2],
        is_cloexec: bool,
        /// The address of an `int[2]` for the descriptors.
        at: u64,
    },
    /// `EPIPE` and `SIGPIPE`.
    BrokenPipe,
    /// The named feature is not simulated.
    Refused(String, Errno),
}

impl Reply {
    fn opens(object: ObjectId, flags: i32) -> Reply {
        Reply::Opens {
            object,
            is_cloexec: flags & libc::O_CLOEXEC != 0,
        }
    }

    fn opens_pair(objects: [ObjectId; 2], flags: i32, at: u64) -> Reply {
        Reply::OpensPair {
            objects,
            is_cloexec: flags & libc::O_CLOEXEC != 0,
            at,
        }
    }
}

impl Context<'_> {
    fn simulated(&self, fd: u64) -> Option<ObjectId> {
        self.progress
            .object
            .or_else(|| self.table.get(&(fd as i32)).copied())
    }

    fn object(&self, fd: u64, if_real: Errno) -> Result<ObjectId> {
        let is_real = || fd as i32 >= 0 && (self.is_open)(fd as i32);
        self.simulated(fd)
            .ok_or_else(|| if is_real() { if_real } else { Errno::BADF })
    }

    /// Blocks until `timeout_ns` after the first attempt. `None` if that time has come.
    fn block(&mut self, timeout_ns: Option<u64>, restarts: bool, mask_at: u64) -> Option<Reply> {
        let from_now = timeout_ns.map(|ns| self.now_ns.saturating_add(ns));
        self.progress.deadline_ns = self.progress.deadline_ns.or(from_now);
        let until_ns = self.progress.deadline_ns.filter(|ns| *ns < TIME_NS_MAX);
        let has_time = until_ns.is_none_or(|ns| ns > self.now_ns);
        has_time.then_some(Reply::Blocks {
            until_ns,
            restarts,
            mask_at,
        })
    }
}

enum Kind {
    Output(Output),
    /// What the simulator has written, and the program has not read yet.
    Input(VecDeque<u8>),
    Random,
    PipeReader(Pipe),
    PipeWriter {
        reader: ObjectId,
    },
    Counter(Counter),
    Timer(Timer),
    Signals {
        mask: u64,
        is_ready: bool,
    },
    Epoll(Epoll),
    Socket(Box<Socket>),
}

struct Object {
    kind: Kind,
    /// A socket has no references before it is accepted, and while its connection closes.
    references: u32,
    /// Those of `F_SETFL`.
    flags: i32,
    /// The events for which blocked calls wait.
    awaited: u32,
    /// Each epoll instance that watches the object, with the descriptor that it was given.
    watchers: BTreeSet<(ObjectId, i32)>,
    timer_ns: Option<u64>,
}

/// The objects of one machine, from one power-on.
pub struct Objects {
    all: BTreeMap<ObjectId, Object>,
    next_id: u64,
    network: Network,
    unix_names: BTreeMap<Vec<u8>, ObjectId>,
    timers: BTreeSet<(u64, ObjectId)>,
    now_ns: u64,
    harshness: Harshness,
    seed: u64,
    draws: u64,
    changes: u64,
    events: Vec<Event>,
}

impl Objects {
    /// Each power-on needs a new seed, which tells its connections from earlier ones.
    pub fn new(address: Ipv4Addr, seed: u64, harshness: Harshness) -> Objects {
        Objects {
            all: BTreeMap::new(),
            next_id: 0,
            network: Network::new(address, seed),
            unix_names: BTreeMap::new(),
            timers: BTreeSet::new(),
            now_ns: 0,
            harshness,
            seed,
            draws: 0,
            changes: 0,
            events: Vec::new(),
        }
    }

    pub fn open_output(&mut self, stream: Stream) -> ObjectId {
        self.open(Kind::Output(Output::new(stream)), 0)
    }

    pub fn open_random(&mut self) -> ObjectId {
        self.open(Kind::Random, 0)
    }

    /// Creates a `signalfd`, or changes the mask of the `old` one.
    pub fn open_signals(&mut self, old: Option<ObjectId>, mask: u64, flags: i32) -> ObjectId {
        let (id, is_ready) = (old.unwrap_or_else(|| self.open(Kind::Random, flags)), false);
        self.object(id).kind = Kind::Signals { mask, is_ready };
        id
    }

    pub fn signal_mask(&self, id: ObjectId) -> Option<u64> {
        match self.all[&id].kind {
            Kind::Signals { mask, .. } => Some(mask),
            _ => None,
        }
    }

    pub fn set_has_signal(&mut self, id: ObjectId, has_signal: bool) {
        if let Kind::Signals { is_ready, .. } = &mut self.object(id).kind
            && mem::replace(is_ready, has_signal) != has_signal
        {
            self.wake(id, when(has_signal, IN));
        }
    }

    pub fn retain(&mut self, id: ObjectId) {
        self.object(id).references += 1;
    }

    pub fn release(&mut self, id: ObjectId, now_ns: u64) {
        self.advance(now_ns);
        self.object(id).references -= 1;
        if self.all[&id].references > 0 {
            return;
        }
        self.unwatch(id);
        self.wake(id, ANY);
        if self.socket(id).is_ok() {
            self.close_socket(id);
            return self.deliver_loopback();
        }
        match self.remove(id) {
            Kind::Output(output) => self.events.extend(output.finish()),
            Kind::PipeReader(pipe) => self.wake(pipe.writer, ANY),
            Kind::PipeWriter { reader } => self.wake(reader, ANY),
            Kind::Epoll(epoll) => self.close_epoll(id, epoll),
            _ => {}
        }
    }

    /// The file type, for `fstat`.
    pub fn mode(&self, id: ObjectId) -> u32 {
        match self.all[&id].kind {
            Kind::Socket(_) => libc::S_IFSOCK,
            Kind::Random => libc::S_IFCHR,
            Kind::Counter(_) | Kind::Timer(_) | Kind::Epoll(_) | Kind::Signals { .. } => 0,
            _ => libc::S_IFIFO,
        }
    }

    /// Rises when a blocked call might go on.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        mem::take(&mut self.events)
    }

    pub fn next_timer_ns(&self) -> Option<u64> {
        self.timers.first().map(|(ns, _)| *ns)
    }

    /// Fires the timers that are due.
    pub fn advance(&mut self, now_ns: u64) {
        self.now_ns = self.now_ns.max(now_ns);
        while let Some(&(ns, id)) = self.timers.first()
            && ns <= self.now_ns
        {
            self.set_timer(id, None);
            if self.socket(id).is_ok() {
                self.drive(id);
                self.deliver_loopback();
            } else {
                self.wake(id, IN);
            }
        }
    }

    /// Takes a call as far as it can go. `None` if the call does not concern simulated objects.
    pub fn call(&mut self, call: Call, cx: &mut Context) -> Option<Result<Reply>> {
        self.advance(cx.now_ns);
        loop {
            let reply = self.attempt(call, cx)?;
            let changes = self.changes;
            self.deliver_loopback();
            // The call's own packets may have brought about what it waits for.
            if changes == self.changes || !matches!(reply, Ok(Reply::Blocks { .. })) {
                return Some(reply);
            }
        }
    }

    fn attempt(&mut self, call: Call, cx: &mut Context) -> Option<Result<Reply>> {
        let is_closed = |id| self.all.get(&id).is_none_or(|it| it.references == 0);
        if cx.progress.object.is_some_and(is_closed) {
            return Some(match cx.progress.transferred {
                0 => Err(Errno::BADF),
                count => Ok(Reply::Done(count as i64)),
            });
        }
        let [a, b, c, d, ..] = call.args;
        Some(match call.number {
            libc::SYS_pipe => self.open_pipe(a, 0, cx),
            libc::SYS_pipe2 => self.open_pipe(a, b as i32, cx),
            libc::SYS_eventfd => self.open_counter(a as u32, 0),
            libc::SYS_eventfd2 => self.open_counter(a as u32, b as i32),
            libc::SYS_timerfd_create => self.open_timer(a as i32, b as i32),
            libc::SYS_timerfd_settime => self.timer_set(a, b as i32, c, d, cx),
            libc::SYS_timerfd_gettime => self.timer_get(a, b, cx),
            libc::SYS_epoll_create if a as i32 <= 0 => Err(Errno::INVAL),
            libc::SYS_epoll_create => self.open_epoll(0),
            libc::SYS_epoll_create1 => self.open_epoll(a as i32),
            libc::SYS_epoll_ctl => self.epoll_control(a, b as i32, c, d, cx),
            libc::SYS_epoll_wait | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2 => {
                self.epoll_wait(call, cx)
            }
            libc::SYS_poll | libc::SYS_ppoll => self.poll(call, cx),
            libc::SYS_select | libc::SYS_pselect6 => self.select(call, cx),
            libc::SYS_socket => self.open_socket(a as i32, b as i32, c as i32),
            libc::SYS_socketpair => self.open_socket_pair(call.args, cx),
            libc::SYS_connect..=libc::SYS_getpeername
            | libc::SYS_setsockopt
            | libc::SYS_getsockopt
            | libc::SYS_accept4
            | libc::SYS_sendmmsg
            | libc::SYS_recvmmsg => self.socket_call(call, cx),
            _ => self.file_call(cx.simulated(a)?, call, cx)?,
        })
    }

    fn file_call(&mut self, id: ObjectId, call: Call, cx: &mut Context) -> Option<Result<Reply>> {
        let [_, b, c, ..] = call.args;
        Some(match call.number {
            libc::SYS_read
            | libc::SYS_readv
            | libc::SYS_pread64
            | libc::SYS_preadv
            | libc::SYS_preadv2 => self.file_transfer(id, IN, call, cx),
            libc::SYS_write
            | libc::SYS_writev
            | libc::SYS_pwrite64
            | libc::SYS_pwritev
            | libc::SYS_pwritev2 => self.file_transfer(id, OUT, call, cx),
            libc::SYS_lseek if self.acts_as_file(id) => DONE,
            libc::SYS_lseek if matches!(self.mode(id), 0 | libc::S_IFCHR) => DONE,
            libc::SYS_lseek => Err(Errno::SPIPE),
            libc::SYS_ioctl => self.ioctl(id, b as u32, c, cx.memory),
            libc::SYS_fcntl => self.fcntl(id, b as i32, c as i32),
            _ => return None,
        })
    }

    fn ioctl(&mut self, id: ObjectId, request: u32, at: u64, memory: Memory) -> Result<Reply> {
        match request as libc::Ioctl {
            libc::FIONBIO => {
                let flag = when(memory.get::<i32>(at)? != 0, libc::O_NONBLOCK);
                let object = self.object(id);
                object.flags = object.flags & !libc::O_NONBLOCK | flag;
            }
            libc::FIONREAD => {
                let count = match &self.all[&id].kind {
                    Kind::Socket(socket) => socket.unread()?,
                    Kind::Input(bytes) => bytes.len(),
                    Kind::Output(_) => 0,
                    Kind::PipeReader(_) | Kind::PipeWriter { .. } => {
                        self.pipe(id).map_or(0, |pipe| pipe.bytes.len())
                    }
                    _ => return Err(Errno::NOTTY),
                };
                memory.put(at, count as i32)?;
            }
            libc::TIOCOUTQ if let Ok(Link::Tcp(connection)) = self.link(id) => {
                memory.put(at, connection.unacknowledged() as i32)?;
            }
            libc::FIOASYNC => return refuse("SIGIO", Errno::INVAL),
            // Programs ask any descriptor whether it is a terminal.
            _ if (request >> 8) as u8 == b'T' => return Err(Errno::NOTTY),
            _ => return refuse(&format!("ioctl {request:#x}"), Errno::NOTTY),
        }
        DONE
    }

    fn fcntl(&mut self, id: ObjectId, command: i32, value: i32) -> Result<Reply> {
        let object = self.object(id);
        match command {
            libc::F_GETFL => {
                let access = match object.kind {
                    Kind::Input(_) | Kind::PipeReader(_) => libc::O_RDONLY,
                    Kind::Output(_) | Kind::PipeWriter { .. } => libc::O_WRONLY,
                    _ => libc::O_RDWR,
                };
                Ok(Reply::Done((access | object.flags).into()))
            }
            libc::F_SETFL if value & libc::O_ASYNC != 0 => refuse("SIGIO", Errno::INVAL),
            libc::F_SETFL => {
                object.flags = value & (libc::O_NONBLOCK | libc::O_APPEND);
                DONE
            }
            libc::F_GETPIPE_SZ => self.pipe_size(id, None),
            libc::F_SETPIPE_SZ => self.pipe_size(id, Some(value)),
            _ => refuse(&format!("fcntl command {command}"), Errno::INVAL),
        }
    }

    fn open(&mut self, kind: Kind, flags: i32) -> ObjectId {
        let id = ObjectId(self.next_id);
        self.next_id += 1;
        let object = Object {
            kind,
            references: 1,
            flags: flags & libc::O_NONBLOCK,
            awaited: 0,
            watchers: BTreeSet::new(),
            timer_ns: None,
        };
        self.all.insert(id, object);
        id
    }

    /// The IDs of the next two objects, so that each can be created with the other's ID.
    fn next_pair(&self) -> [ObjectId; 2] {
        [self.next_id, self.next_id + 1].map(ObjectId)
    }

    fn remove(&mut self, id: ObjectId) -> Kind {
        self.set_timer(id, None);
        self.all.remove(&id).expect("the object exists").kind
    }

    fn object(&mut self, id: ObjectId) -> &mut Object {
        self.all.get_mut(&id).expect("the object exists")
    }

    fn set_timer(&mut self, id: ObjectId, new_ns: Option<u64>) {
        if let Some(old_ns) = mem::replace(&mut self.object(id).timer_ns, new_ns) {
            self.timers.remove(&(old_ns, id));
        }
        self.timers
            .extend(new_ns.filter(|ns| *ns < TIME_NS_MAX).map(|ns| (ns, id)));
    }

    fn readiness(&self, id: ObjectId) -> u32 {
        match &self.all[&id].kind {
            Kind::Output(_) => OUT,
            Kind::Input(bytes) => when(!bytes.is_empty(), IN),
            Kind::Signals { is_ready, .. } => when(*is_ready, libc::EPOLLIN as u32),
            Kind::Random => IN | OUT,
            Kind::PipeReader(pipe) => {
                when(!pipe.bytes.is_empty(), IN) | when(!self.all.contains_key(&pipe.writer), HUP)
            }
            Kind::PipeWriter { reader } => match self.all.get(reader).map(|it| &it.kind) {
                Some(Kind::PipeReader(pipe)) => when(pipe.is_writable(), OUT),
                _ => OUT | ERR,
            },
            Kind::Counter(counter) => counter.readiness(),
            Kind::Timer(timer) => timer.readiness(self.now_ns),
            Kind::Epoll(epoll) => self.epoll_readiness(epoll),
            Kind::Socket(socket) => match &socket.link {
                Link::None => OUT | HUP,
                Link::Datagrams(inbox) => OUT | when(!inbox.queue.is_empty(), IN),
                Link::Listener(listener) => when(!listener.queue.is_empty(), IN),
                Link::Tcp(connection) => connection.readiness(),
                Link::Unix(end) => self.unix_readiness(end),
            },
        }
    }

    /// Tells blocked calls and epoll instances that `events` happened, if the object still exists.
    fn wake(&mut self, id: ObjectId, events: u32) {
        let Some(object) = self.all.get_mut(&id).filter(|_| events != 0) else {
            return;
        };
        if object.awaited & events != 0 {
            // Each blocked call is attempted again, and then says again what it awaits.
            object.awaited = 0;
            self.changes += 1;
        }
        for (epoll, fd) in object.watchers.clone() {
            self.notify(epoll, (fd, id), events);
        }
    }

    /// Blocks until the object is ready for `direction`, which is `IN` or `OUT`. The error is
    /// `EAGAIN`, for an object that does not block or whose timeout has passed.
    fn wait(&mut self, id: ObjectId, direction: u32, cx: &mut Context) -> Result<Reply> {
        require(self.all[&id].flags & libc::O_NONBLOCK == 0, Errno::AGAIN)?;
        let timeout_ns = self
            .socket(id)
            .ok()
            .and_then(|it| it.options.timeout_ns(direction));
        self.object(id).awaited |= direction;
        cx.progress.object = Some(id);
        cx.block(timeout_ns, timeout_ns.is_none(), 0)
            .ok_or(Errno::AGAIN)
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        xxhash_rust::xxh3::xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed)
    }
}

/// The value if the condition holds, and otherwise zero.
fn when<T: Default>(condition: bool, value: T) -> T {
    if condition { value } else { T::default() }
}

fn require(condition: bool, otherwise: Errno) -> Result<()> {
    condition.then_some(()).ok_or(otherwise)
}

fn refuse(feature: &str, errno: Errno) -> Result<Reply> {
    Ok(Reply::Refused(feature.to_owned(), errno))
}
