//! All settings of a node, and its opening.

use std::path::Path;

use super::replica::{Replica, Restore};
use super::session::Limits;
use super::{Node, StateMachine};
use crate::error::Result;
use crate::host::Host;
use crate::job::{Job, yield_now};
use crate::membership::Membership;
use crate::raft::{self, Raft};
use crate::recovery::Role;
use crate::repair::RepairOptions;
use crate::repair::aside::Aside;
use crate::rule::rule;
use crate::store::{Options, Report, Store};

/// A snapshot transfer is abandoned after this many election timeouts without activity.
const TRANSFER_IDLE_ELECTIONS: u32 = 10;

/// Opens a [`Node`]. No setting switches off a guarantee.
///
/// ```
/// # use afterimage_engine::{Host, Membership, NodeId, Result, raft};
/// # use afterimage_engine::node::{NodeBuilder, StateMachine};
/// # fn open(host: Host, machine: impl StateMachine, is_first_start: bool) -> Result<()> {
/// let config = raft::Config {
///     id: NodeId(1),
///     membership: Membership::of([1, 2, 3].map(NodeId)),
///     ..raft::Config::default()
/// };
/// let builder = NodeBuilder::new(config).may_found(is_first_start);
/// let (node, report) = builder.open(host, "raft".as_ref(), machine).run()?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct NodeBuilder {
    pub(super) raft: raft::Config,
    pub(super) store: Options,
    pub(super) snapshot_every: u64,
    snapshot_bytes: u64,
    session_limits: Limits,
    pub(super) repair: RepairOptions,
    may_found: bool,
    pub(super) backlog_max: Option<u64>,
    pub(super) lends_reads: bool,
}

impl NodeBuilder {
    /// The default of [`NodeBuilder::follow_space`].
    pub const SNAPSHOT_BYTES: u64 = 256 << 20;
    /// What `afterimage-server` passes to [`NodeBuilder::lend_machine`] by default.
    pub const BACKLOG_MAX: u64 = 8192;

    /// A node that joins its cluster, or goes on with its directory. To begin a cluster, see
    /// [`NodeBuilder::may_found`].
    pub fn new(raft: raft::Config) -> Self {
        NodeBuilder {
            raft,
            store: Options::default(),
            snapshot_every: 10_000,
            snapshot_bytes: Self::SNAPSHOT_BYTES,
            session_limits: Limits::DEFAULT,
            repair: RepairOptions::default(),
            may_found: false,
            backlog_max: None,
            lends_reads: false,
        }
    }

    /// The options of the node's store.
    pub fn store(mut self, options: Options) -> Self {
        self.store = options;
        self
    }

    /// A snapshot is saved when this many entries (at least one) were applied since the last one.
    /// Default: 10,000.
    pub fn snapshot_every(mut self, entries: u64) -> Self {
        self.snapshot_every = entries;
        self
    }

    /// The node never calls the state machine, not even to restore it at the open. The host must
    /// run it, with [`Node::lend_machine`].
    ///
    /// Once the state machine has fallen behind by `backlog_max` entries, the node takes further
    /// ones only as fast as it applies them. An entry counts once more for each 16 KiB of its data.
    pub fn lend_machine(mut self, backlog_max: u64) -> Self {
        self.backlog_max = rule!(MachinesRunOutsideTheNode).then_some(backlog_max);
        self
    }

    /// After the open, the node reads neither its log nor its snapshot for a peer. The host must do
    /// that, with [`Node::lend_read`]. A state machine that is lent reads its entries in its loan.
    /// The node does not notice if a loan hangs: the host should then call [`Node::step_down`].
    pub fn lend_reads(mut self) -> Self {
        self.lends_reads = rule!(ReadsRunOutsideTheNode);
        self
    }

    /// A snapshot is also saved after `snapshot_bytes` of log, or twice the size of the last snapshot
    /// if that is more. The trailing entries take no more than that either.
    pub fn follow_space(mut self, snapshot_bytes: u64) -> Self {
        self.snapshot_bytes = snapshot_bytes;
        self
    }

    /// How many clients' last answers are remembered. This decides what the log does, so it must be
    /// the same on all members, and must never change. Default: [`Limits::DEFAULT`].
    pub fn session_limits(mut self, limits: Limits) -> Self {
        self.session_limits = limits;
        self
    }

    /// The rate of the scrub, and how much of the damaged files is kept.
    pub fn repair_itself(mut self, options: RepairOptions) -> Self {
        self.repair = options;
        self
    }

    /// Whether the node founds its cluster on an empty directory, with the configured membership.
    /// Default: false.
    ///
    /// Pass true until the first open of a new cluster's founder has succeeded, and false ever after:
    /// a founder can't tell a lost disk from a new one. A node that does not found, or has no configured
    /// voters, begins in [doubt](Node::doubt) on an empty directory, and does not vote until a leader
    /// has repaired it.
    pub fn may_found(mut self, may_found: bool) -> Self {
        self.may_found = may_found;
        self
    }

    pub(super) fn transfer_idle_ticks(&self) -> u32 {
        TRANSFER_IDLE_ELECTIONS.saturating_mul(self.raft.election_ticks)
    }

    /// Opens the store in `dir` and restores the state machine from its snapshot. `machine` must
    /// be in its initial state, as after [`StateMachine::reset`].
    ///
    /// Errors are the store's, [`Forked`](crate::Error::Forked), and `Corrupt` with
    /// [`crate::Corruption::State`] if the state machine can't read the snapshot.
    pub fn open<S: StateMachine>(
        self,
        host: Host,
        dir: &Path,
        machine: S,
    ) -> Job<Result<(Node<S>, Report)>> {
        let dir = dir.to_path_buf();
        Job::new(async move {
            let mut replica = Replica::new(machine, self.session_limits);
            let id = self.raft.id;
            let began_alone = self.raft.membership == Membership::of([id]);
            let founds = self.may_found && !self.raft.membership.voters.is_empty();
            let role = Some(Role {
                id,
                began_alone,
                founds,
            });
            let mut may_retry = true;
            let (store, report, raft) = loop {
                let options = self.store.clone();
                let (store, report) = Store::open_as(host.clone(), &dir, options, role).await?;
                may_retry = may_retry && !(began_alone && store.saved_memory().peers.is_empty());
                match self.load(&host, &store, &report, &mut replica).await {
                    // The store has read only the end of its log.
                    Err(error) if error.is_damage() && std::mem::take(&mut may_retry) => {
                        store.mark_suspect().await?;
                        replica.reset();
                    }
                    raft => break (store, report, raft?),
                }
            };
            let aside = match store.saved_doubt() {
                Some(_) => Aside::read(&store.directory()).await?,
                None => Aside::default(),
            };
            let node = Node::start(host, self, store, raft, aside, replica)?;
            Ok((node, report))
        })
    }

    /// Reads the snapshot, unless the host is to restore it, and the log after it.
    async fn load<S: StateMachine>(
        &self,
        host: &Host,
        store: &Store,
        report: &Report,
        replica: &mut Replica<S>,
    ) -> Result<Raft> {
        store.follow_space(self.snapshot_bytes).await;
        if report.snapshot.is_some() && self.backlog_max.is_none() {
            let mut restore = Restore::new();
            while !restore.step(replica, store)? {
                yield_now().await;
            }
        }
        let config = self.raft.clone();
        let (snapshot, entropy) = (report.snapshot.as_ref(), host.env.random());
        let mut raft = Raft::new(config, report.hard_state, snapshot, store, entropy)?;
        if self.lends_reads {
            store.remember_terms()?;
        }
        raft.recover_commit(report.commit_hint, store);
        if report.snapshot.is_some() && self.backlog_max.is_none() {
            host.env.observe(replica.restored_event());
        }
        Ok(raft)
    }
}
