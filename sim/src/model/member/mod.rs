//! The interface between a replicated protocol and the simulated cluster: a *member* is one process
//! of the protocol.
//!
//! Implement [`Member`] for your protocol, and a [`Campaign`](crate::Campaign) gives it disks that
//! lose power, a network that loses messages, clients, and the checkers.

mod command;
pub(crate) mod erased;
mod journal;
mod raft_message;
mod service;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::future::Future;

pub use afterimage_host::job::yield_now;
use afterimage_host::raft::{Change, Refused};
pub use afterimage_host::{EntryId, Event, HardState, Host, Index, NodeId, Role, Step, Term};
pub use afterimage_host::{Reply, Request, RequestKind};

use crate::model::kv;
pub use crate::model::mutants::MutantInfo;
use crate::model::plan::Cluster;
pub use crate::model::trace::Contents;
pub use command::Command;
pub use journal::Journal;
pub use service::Service;
pub(crate) use wire::interned;
pub use wire::{Claim, Sent, Wire};

/// Why a member gave up. `?` turns an [`std::io::Error`] into this type.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The members that are up.
pub type Members<'a, M> = BTreeMap<NodeId, &'a M>;

/// A rule of the protocol's own: see [`Member::invariant`]. The error says what is wrong.
pub type InvariantCheck<M> = Box<dyn FnMut(&Members<'_, M>) -> Result<(), String>>;

/// One process of the protocol. The simulation calls `open`, then `handle` for each input and
/// `step` for background work, one call at a time. It kills the process by dropping the value.
///
/// What it does must depend only on its inputs. It may use only the files of [`Start::host`],
/// which `afterimage_disk::std_fs` and `afterimage-libc` reach too, and no threads.
/// On 64-bit Linux, `Instant::now`, `SystemTime::now`, the order of a `HashMap` and the
/// `getrandom` crate are simulated.
pub trait Member: Sized + 'static {
    /// Names the protocol in plans and reports: lower case, without a hyphen.
    const NAME: &'static str;

    /// The messages that members send each other.
    type Message: Wire + Clone;

    /// The number of its background tasks, at most 8. With 0, the member waits for its disk: each
    /// call takes as long as its file operations. Only with tasks can it handle inputs meanwhile.
    const TASKS: usize = 0;

    /// Bugs that can be planted in it: see [`Start::has`]. They show that a campaign finds such
    /// bugs.
    const MUTANTS: &'static [MutantInfo] = &[];

    /// Whether one member leads. If so, a cluster has converged only once all follow that member
    /// and have applied the same commands. If not, [`Member::status`] and [`Member::digest`] are
    /// optional, and faults that aim at the leader hit a member that serves a client.
    const HAS_LEADER: bool = true;

    /// Whether it applies a put only once, however often and at whichever members the client
    /// repeats it, as [`Service`] does. If not, a client never repeats a put: it leaves the outcome
    /// unknown, and puts another value.
    const DEDUPLICATES: bool = true;

    /// Whether the protocol assumes connections like those of TCP. Each pair of members then has
    /// one, which delivers in order, once, and without gaps. Whatever would lose a message breaks
    /// it, and so does the end of a process. It is opened again as soon as possible. Both ends are
    /// told through [`Member::connection`]. A message that is sent without a connection is lost.
    const ORDERED: bool = false;

    /// Whether it panics by design when its disk fails. A panic then counts as a returned error if
    /// an injected fault failed a file operation in the same call. Any other still fails the run.
    const PANICS_ON_IO_ERROR: bool = false;

    /// Whether it answers each request that it takes, unless its process ends, and answers
    /// [`Reply::NotLeader`] only if the request has no effect. Both are then checked.
    const KEEPS_CLIENT_CONTRACT: bool = false;

    /// Whether it may change real files, such as a log file. On Linux that is otherwise refused, and
    /// the run is vacuous, because no power cut would reach the data in such a file.
    const ALLOWS_REAL_IO: bool = false;

    /// The name of [`Member::invariant`] in verdicts and reports.
    const INVARIANT_NAME: &'static str = crate::model::rule::OWN_INVARIANT;

    /// Starts the process with the current contents of its disk. The power may be cut during the
    /// start, at any file operation.
    ///
    /// It may call [`yield_now`] between two file operations, so that time passes and other members
    /// can go on.
    fn open(start: Start) -> impl Future<Output = Result<Self, Error>> + 'static;

    /// Recovers from the disk, and returns the log's contents. The simulation sometimes runs this
    /// on a copy of the disk, cuts the power midway, and runs it again. The result must match what
    /// the member found on the original disk.
    fn recover(start: Start) -> impl Future<Output = Result<Contents, Error>> {
        async { Ok(Self::open(start).await?.contents()?.unwrap_or_default()) }
    }

    /// Handles an input. An error ends this process; it is started again.
    fn handle(
        &mut self,
        input: Input<Self::Message>,
        out: &mut Out<Self::Message>,
    ) -> Result<(), Error>;

    /// Tells an [`ORDERED`](Member::ORDERED) member about its connection to `peer`. A process
    /// starts without connections, and gets the messages of each between `Opened` and `Broken`.
    fn connection(
        &mut self,
        _peer: NodeId,
        _change: Connection,
        _out: &mut Out<Self::Message>,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Its role, its term, and how far its log is committed and applied. Only a member without
    /// [a leader](Member::HAS_LEADER) may leave this out.
    fn status(&self) -> Status {
        const {
            assert!(
                !Self::HAS_LEADER,
                "a member with a leader must implement `status`"
            );
        };
        Status::default()
    }

    /// A hash of its replicated state. Members that applied the same commands have the same hash.
    /// Only a member without [a leader](Member::HAS_LEADER) may leave this out.
    fn digest(&self) -> u64 {
        const {
            assert!(
                !Self::HAS_LEADER,
                "a member with a leader must implement `digest`"
            );
        };
        0
    }

    /// What a [search](crate::Campaign::search) should tell apart besides its [`Status`], such as
    /// the phase of its recovery. It should have few values: no term, index or member's ID.
    fn fingerprint(&self) -> u64 {
        0
    }

    /// An invariant over the members' states, which is checked after each call of a member. This
    /// is called once for each run, so the closure can remember what it has seen, across restarts.
    /// An error or a panic in it fails the run under [`Member::INVARIANT_NAME`].
    fn invariant() -> Option<InvariantCheck<Self>> {
        None
    }

    /// What else must come true after the faults have ended, besides that all members are up and
    /// all clients answered. The error names the condition that is not met yet.
    fn converged(_members: &Members<'_, Self>) -> Result<(), String> {
        Ok(())
    }

    /// Whether this background task has something to do.
    fn has_work(&self, _task: usize) -> bool {
        false
    }

    /// One step of a background task: at most one file operation.
    fn step(&mut self, _task: usize, _out: &mut Out<Self::Message>) -> Result<Step, Error> {
        Ok(Step::Idle)
    }

    /// What its log holds. This is called once, when the member is up. `None`: it has no log like
    /// that of Raft. The Raft checkers then ignore its events, and what its messages claim.
    fn contents(&self) -> Result<Option<Contents>, Error> {
        Ok(None)
    }

    /// Changes the membership or transfers the leadership. `None`: the member does not support it.
    fn operate(
        &mut self,
        _ask: Operate,
        _out: &mut Out<Self::Message>,
    ) -> Result<Option<Answer>, Error> {
        Ok(None)
    }
}

/// The arguments with which a process is started.
#[derive(Debug, Clone)]
pub struct Start {
    pub id: NodeId,
    /// The members at the very beginning; empty for a member that joins later.
    pub members: Vec<NodeId>,
    /// Its disk, its clock, its randomness, and the observer of its events.
    pub host: Host,
    /// The settings of the run's plan: timeouts and sizes.
    pub cluster: Cluster,
    /// The bug that is planted in this run.
    pub mutant: Option<&'static MutantInfo>,
}

impl Start {
    /// Whether this one of [`Member::MUTANTS`] is planted.
    pub fn has(&self, mutant: &str) -> bool {
        self.mutant.is_some_and(|planted| planted.name == mutant)
    }
}

/// An input of a member.
#[derive(Debug)]
pub enum Input<M> {
    /// [`Cluster::tick_ms`] have passed.
    Tick,
    Message {
        from: NodeId,
        message: M,
    },
    /// A client's request. Retries have the same sequence number.
    Request(Request),
}

/// What has happened to a connection: see [`Member::ORDERED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Connection {
    Opened,
    /// The last messages in either direction may be lost. The ends learn of it at different times.
    Broken,
}

/// The outputs of a member: messages and answers to clients.
#[derive(Debug)]
pub struct Out<M>(pub(crate) Vec<Output<M>>);

#[derive(Debug)]
pub(crate) enum Output<M> {
    /// The messages after this go into the connection with this number.
    Uses {
        to: NodeId,
        connection: u64,
    },
    Send {
        to: NodeId,
        message: M,
    },
    Reply {
        client: u64,
        sequence: u64,
        reply: Reply,
    },
}

impl<M> Default for Out<M> {
    fn default() -> Self {
        Out(Vec::new())
    }
}

impl<M> Out<M> {
    pub fn send(&mut self, to: NodeId, message: M) {
        self.0.push(Output::Send { to, message });
    }

    /// Answers request number `sequence` of a client.
    pub fn reply(&mut self, client: u64, sequence: u64, reply: Reply) {
        self.0.push(Output::Reply {
            client,
            sequence,
            reply,
        });
    }

    /// Acknowledges a put, for a member that has a state machine of its own in place of [`Service`].
    /// [`Operation::of`](kv::Operation::of) says what a request asks for.
    pub fn reply_put(&mut self, request: &Request) {
        self.reply(request.client, request.sequence, kv::put_reply());
    }

    /// Answers a get in the same way. `None`: the key was never written.
    pub fn reply_get(&mut self, request: &Request, value: Option<u64>) {
        self.reply(request.client, request.sequence, kv::get_reply(value));
    }

    /// Takes over the outputs of another `Out`.
    pub fn append(&mut self, other: &mut Self) {
        self.0.append(&mut other.0);
    }

    /// Tells the client that this member does not lead. The client then asks `leader`, or any
    /// member if there is none.
    pub fn refuse(&mut self, request: &Request, leader: Option<NodeId>) {
        self.reply(
            request.client,
            request.sequence,
            Reply::NotLeader { leader },
        );
    }
}

/// The role and the progress of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Status {
    /// Whether it believes that it leads, or is the primary. Clients accept any member that leads,
    /// and at the end of a run there must be one, unless [`Member::HAS_LEADER`] is false.
    pub leader: bool,
    /// Its term, view or ballot, in which no other member may lead. 0 in a protocol without terms.
    pub term: Term,
    /// The last index that is committed, as far as the member knows.
    pub commit: Index,
    /// The last index that is applied to the state that clients see.
    pub applied: Index,
}

/// What an operator asks of a member that leads.
#[derive(Debug, Clone, Copy)]
pub enum Operate {
    Change(Change),
    Transfer(NodeId),
}

/// The result of an [`Operate`]: the log position of a `Change`, or `None` for a `Transfer`.
pub type Answer = Result<Option<(Index, Term)>, Refused>;

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A member for tests that need a protocol, but not its behaviour.
    pub struct Idle;

    #[derive(Debug, Clone)]
    pub struct Nothing;

    impl Wire for Nothing {}

    impl Member for Idle {
        const NAME: &'static str = "idle";
        const HAS_LEADER: bool = false;
        type Message = Nothing;

        async fn open(_: Start) -> Result<Self, Error> {
            Ok(Idle)
        }

        fn handle(&mut self, _: Input<Nothing>, _: &mut Out<Nothing>) -> Result<(), Error> {
            Ok(())
        }
    }
}
