//! One replica: the Raft core, the store and the user's state machine.
//!
//! The node does no network I/O and starts no threads: its *host* (the user's program, or the
//! simulator) passes messages and ticks to it, collects the [`Output`]s, and runs the steps of each
//! [`Task`].

use std::collections::VecDeque;
use std::fmt;

use crate::entry::EntryKind;
use crate::error::{Error, Result};
use crate::event::{Event, Role};
use crate::host::Host;
use crate::ids::{Index, NodeId, Term};
use crate::job::Step;
use crate::raft::{self, Body, InvalidMessage, Message, Raft, ReadState};
use crate::repair::Envelope;
use crate::repair::aside::Aside;
use crate::store::{Store, Tasks, Upkeep};

mod backlog;
mod builder;
mod checkpoint;
mod clients;
mod lend;
mod members;
mod reads;
mod ready;
mod receive;
mod repair;
mod replica;
mod request;
mod save;
pub mod session;
mod space;
mod steering;
mod transfer;

pub use self::builder::NodeBuilder;
pub use self::checkpoint::Checkpoint;
pub use self::lend::Loan;
pub use self::reads::ReadLoan;
pub use self::receive::InstallLoan;
pub use self::request::{Input, Output, Reply, Request, RequestKind};
pub use afterimage_host::StateMachine;

use self::backlog::Backlog;
use self::clients::Clients;
use self::lend::Lender;
use self::reads::Reads;
use self::ready::InFlight;
use self::receive::Receiving;
use self::repair::Repairer;
use self::replica::{Replica, Restore};
use self::save::Saving;
use self::session::Command;
use self::space::SpaceWatch;
use self::transfer::Transfers;

/// The tasks of a node that use the disk. Each runs one file operation per step. `Save` writes a
/// local snapshot, `Install` one from the leader, and `Hint` the commit index for the next open.
/// `Hint` also does the store's [`Upkeep`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    Writer,
    Preallocator,
    Cleaner,
    Save,
    Install,
    Hint,
}

impl Task {
    pub const ALL: [Task; 6] = [
        Task::Writer,
        Task::Preallocator,
        Task::Cleaner,
        Task::Save,
        Task::Install,
        Task::Hint,
    ];
}

/// One member of a cluster, on its own store. [`NodeBuilder`] opens it.
///
/// - It repairs a damaged, wiped or rolled back directory from its peers, and meanwhile its word does
///   not count for what it may have forgotten. After an error that [is damage](Error::is_damage), call
///   [`Node::prepare_repair`].
/// - A healthy majority keeps serving: a leader gives way if its disk is full or hangs, or if its
///   entries reach no majority. A removed member is told so, so messages also go to former members.
/// - Snapshots and the log follow the free space, so a cluster whose disks are all full recovers.
/// - A command that its client repeats is applied once.
pub struct Node<S> {
    settings: NodeBuilder,
    host: Host,
    store: Store,
    tasks: Tasks,
    upkeep: Upkeep,
    raft: Raft,
    repairer: Box<Repairer>,
    replica: Lender<S>,
    backlog: Backlog,
    /// Batches that the writer has not made durable yet, oldest first.
    in_flight: VecDeque<InFlight>,
    save: Saving,
    /// Ticks until a failed save is tried again.
    save_delay_ticks: u32,
    space: SpaceWatch,
    /// The current snapshot's last index.
    saved_index: Index,
    /// The host wants a snapshot that covers this entry.
    requested_index: Index,
    receiving: Receiving,
    /// For how long the host has had an `InstallLoan`.
    install_lent_ticks: Option<u64>,
    transfers: Transfers,
    /// `None` unless the node lends them.
    reads: Option<Reads>,
    /// What the store was last told to keep for followers that are catching up.
    retained_from: Option<Index>,
    /// See [`Node::hold_log`].
    is_log_held: bool,
    clients: Clients,
    /// The replies. The messages are in the `repairer`.
    outputs: Vec<Output>,
}

impl<S: StateMachine> Node<S> {
    fn start(
        host: Host,
        settings: NodeBuilder,
        store: Store,
        mut raft: Raft,
        aside: Aside,
        replica: Replica<S>,
    ) -> Result<Self> {
        let saved_index = store.status().snapshot_index;
        let receiving = if replica.applied_index() < saved_index {
            Receiving::Restoring(Restore::new())
        } else {
            Receiving::Nothing
        };
        raft.keep_serving(settings.store.chunk_bytes);
        let repairer = Repairer::start(&settings, aside, &mut raft, &store, &host)?;
        let mut node = Node {
            tasks: store.tasks(),
            upkeep: store.upkeep(),
            raft,
            repairer,
            saved_index,
            requested_index: Index(0),
            replica: Lender::new(replica),
            backlog: Backlog::default(),
            in_flight: VecDeque::new(),
            save: Saving::Nothing,
            save_delay_ticks: 0,
            space: SpaceWatch::default(),
            receiving,
            install_lent_ticks: None,
            transfers: Transfers::default(),
            reads: settings.lends_reads.then(Reads::default),
            retained_from: None,
            is_log_held: false,
            clients: Clients::default(),
            outputs: Vec::new(),
            settings,
            host,
            store,
        };
        node.pass_on_repairs()?;
        node.drain()?;
        Ok(node)
    }

    /// Takes one input. An error is fatal for this node: drop it and open again.
    pub fn handle(&mut self, input: Input) -> Result<()> {
        match input {
            Input::Tick => {
                self.transfers.tick(self.settings.transfer_idle_ticks());
                self.receiving.tick();
                self.backlog.tick();
                self.install_lent_ticks = self.install_lent_ticks.map(|ticks| ticks + 1);
                self.save_delay_ticks = self.save_delay_ticks.saturating_sub(1);
                self.raft.tick(&self.store, self.host.env.random())?;
                // After the core's tick, which may have ended the lease of its leader.
                self.watch_space()?;
                self.retain_log();
                self.drain()?;
                self.tick_repair()?;
            }
            Input::Message(envelope) => self.receive(envelope)?,
            Input::Request(request) => self.request(request)?,
        }
        // Carries out what the core has decided: writes, messages, entries to apply.
        self.drain()
    }

    /// Takes several requests at once, so that the commands among them share one batch and one
    /// message to each follower. An error is fatal for this node.
    pub fn handle_requests(&mut self, requests: impl IntoIterator<Item = Request>) -> Result<()> {
        for request in requests {
            self.request(request)?;
        }
        self.drain()
    }

    /// Answers a query from this node's own state, whether it leads or not, and asks no other
    /// member. The answer reflects at least [`Node::applied_index`]. An error is fatal for this node.
    pub fn read_applied(&mut self, request: Request) -> Result<()> {
        if self.clients.has_room(request.body.len()) {
            let (context, index) = (self.clients.next_context(), self.applied_index());
            self.clients.asked(context, request);
            self.clients.confirmed(ReadState { context, index });
        } else {
            self.outputs.push(Output::Reply {
                client: request.client,
                sequence: request.sequence,
                reply: Reply::NotLeader {
                    leader: self.leader(),
                },
            });
        }
        self.apply_committed()
    }

    /// Refuses a message that no correct member can have sent, and on which [`Node::handle`] might
    /// panic or fail. Call this just before, for each message from a network. The outer error is
    /// fatal for this node.
    pub fn check_message(&self, envelope: &Envelope) -> Result<Result<(), InvalidMessage>> {
        match envelope.message() {
            // A message to an earlier incarnation may well contradict this one's log.
            Some(message) if self.knows_sender(envelope) => self.check_content(message),
            _ => Ok((envelope.note_as_message())
                .map_err(InvalidMessage)
                .and_then(|message| message.as_ref().map_or(Ok(()), check_form))),
        }
    }

    fn check_content(&self, message: &Message) -> Result<Result<(), InvalidMessage>> {
        if let Err(invalid) = check_form(message) {
            return Ok(Err(invalid));
        }
        self.raft.check_message(message, &self.store)
    }

    fn request(&mut self, request: Request) -> Result<()> {
        let (client, sequence) = (request.client, request.sequence);
        let must_wait = request.kind == RequestKind::Command && self.is_backlog_full();
        let mut refuse = |leader| {
            self.outputs.push(Output::Reply {
                client,
                sequence,
                reply: Reply::NotLeader { leader },
            });
        };
        let bytes = request.body.len();
        if bytes > session::BODY_BYTES_MAX || !self.clients.has_room(bytes) || must_wait {
            refuse(self.raft.leader());
        } else if request.kind == RequestKind::Command {
            let command = Command {
                client,
                sequence,
                body: &request.body,
            };
            let (kind, data) = (EntryKind::Command, command.encode());
            let now_ms = self.host.env.now_ms();
            match self.raft.propose(kind, data, now_ms, &self.store)? {
                Ok(position) => self.clients.proposed(position, &request),
                Err(refused) => refuse(refused.leader(self.settings.raft.id)),
            }
        } else {
            let read_id = self.clients.next_context();
            match self.raft.read_index(read_id, &self.store)? {
                Ok(()) => self.clients.asked(read_id, request),
                Err(not_leader) => refuse(not_leader.leader),
            }
        }
        Ok(())
    }

    /// The messages since the last call, and then the replies. Call this after each `handle` and
    /// `step`, because they pile up without a limit. Dropping the iterator discards the rest.
    pub fn outputs(&mut self) -> impl Iterator<Item = Output> {
        let messages = self.repairer.protocol.outputs.envelopes.drain(..);
        messages.map(Output::Send).chain(self.outputs.drain(..))
    }

    /// Whether a step of this task would find work.
    pub fn has_work(&self, task: Task) -> bool {
        match task {
            Task::Writer => self.tasks.writer.has_work(),
            Task::Preallocator => self.tasks.preallocator.has_work(),
            Task::Cleaner => self.tasks.cleaner.has_work(),
            Task::Save => self.has_save_work(),
            Task::Install => self.has_install_work(),
            Task::Hint => self.tasks.hint_writer.has_work() || self.upkeep.has_work(),
        }
    }

    /// Runs one step of a task. An error is fatal for this node.
    pub fn step(&mut self, task: Task) -> Result<Step> {
        match task {
            Task::Writer => {
                let step = self.tasks.writer.step()?;
                self.release_persisted()?;
                Ok(step)
            }
            Task::Preallocator => self.tasks.preallocator.step(),
            Task::Cleaner => self.tasks.cleaner.step(),
            Task::Save => self.step_save(),
            Task::Install => {
                // If the host runs the writer itself, the core must hear of the durable batches
                // before the install replaces their log.
                self.release_persisted()?;
                self.step_install()
            }
            Task::Hint if self.upkeep.has_work() => self.upkeep.step(),
            Task::Hint => self.tasks.hint_writer.step(),
        }
    }

    /// Sends what waited for the batches that have become durable.
    ///
    /// This is for a host that must not hold the node during a sync. It takes the writer, the
    /// preallocator, the cleaner and the hint writer from [`Store::tasks`], steps them on other
    /// threads in place of the node's own, and calls this whenever [`Store::persisted`] rises. See
    /// also [`Node::begin_save`]. An error is fatal for this node.
    pub fn handle_persisted(&mut self) -> Result<()> {
        self.release_persisted()
    }

    /// Reports an I/O error as an event, so that the work can be retried later. Any other error, or
    /// any error once the store is poisoned, is fatal and is returned.
    fn report_if_retryable(&self, error: Error) -> Result<()> {
        if self.store.is_poisoned() || !matches!(error, Error::Io { .. }) {
            return Err(error);
        }
        let why = error.to_string();
        self.host.env.observe(Event::PutOff { why });
        Ok(())
    }

    pub fn store(&self) -> &Store {
        &self.store
    }
    /// The state machine, as of [`Node::applied_index`]. While it reads an installed snapshot,
    /// its state is incomplete. Panics while it is [lent](Node::lend_machine).
    pub fn machine(&self) -> &S {
        self.replica.get().machine()
    }
    /// Whether a write has been waiting for the disk, which is full or hangs, for two election
    /// timeouts.
    pub fn is_disk_stalled(&self) -> bool {
        let install_ticks = self.install_lent_ticks.unwrap_or(0);
        self.raft.is_stalled() || self.raft.counts_as_stalled(install_ticks)
    }
    pub fn term(&self) -> Term {
        self.raft.term()
    }
    pub fn role(&self) -> Role {
        self.raft.role()
    }
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.leader()
    }
    pub fn commit_index(&self) -> Index {
        self.raft.commit_index()
    }
    pub fn applied_index(&self) -> Index {
        self.replica.applied_index()
    }
}

/// What is wrong with a message, whoever receives it.
fn check_form(message: &Message) -> Result<(), InvalidMessage> {
    if let Body::Append { entries, .. } = &message.body
        && entries
            .iter()
            .any(|entry| entry.kind == EntryKind::Command && Command::decode(&entry.data).is_none())
    {
        return Err(InvalidMessage("a command has no client and sequence"));
    }
    raft::malformed(message).map_or(Ok(()), |why| Err(InvalidMessage(why)))
}

impl<S> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.settings.raft.id)
            .field("dir", &self.store.dir())
            .field("raft", &self.raft)
            .finish_non_exhaustive()
    }
}
