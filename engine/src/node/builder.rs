//! All settings of a node, and its opening.

use std::path::Path;

use super::replica::{Replica, Restore};
use super::session::Limits;
use super::{Node, NodeConfig, StateMachine};
use crate::error::Result;
use crate::host::Host;
use crate::job::{Job, yield_now};
use crate::membership::Membership;
use crate::raft::Raft;
use crate::recovery::Role;
use crate::repair::RepairOptions;
use crate::repair::aside::Aside;
use crate::rule::rule;
use crate::store::{Report, Store};

/// Opens a [`Node`] with settings that a [`NodeConfig`] has no field for. Each is off until its
/// method is called, so a host that knows none of them keeps its behaviour.
#[derive(Debug, Clone)]
pub struct NodeBuilder {
    pub(super) config: NodeConfig,
    pub(super) backlog_max: Option<u64>,
    pub(super) keeps_serving: bool,
    pub(super) lends_reads: bool,
    snapshot_bytes: Option<u64>,
    session_limits: Limits,
    pub(super) repair: Option<RepairOptions>,
    may_found: bool,
}

/// The node that `afterimage-server` runs, and that the simulator therefore runs by default.
///
/// A new switch of [`NodeBuilder`] is turned on in [`ServerPreset::builder`]. If it has a setting,
/// that is a field here, and neither of the two compiles without it.
#[derive(Debug, Clone, Copy)]
pub struct ServerPreset {
    pub backlog_max: u64,
    pub snapshot_bytes: u64,
    pub repair: RepairOptions,
    pub session_limits: Limits,
    /// Off only for a plan that asks for it, or that is older than this switch.
    pub lends_reads: bool,
}

/// Tests hold the defaults of both the server and the simulator to this.
impl Default for ServerPreset {
    fn default() -> Self {
        ServerPreset {
            backlog_max: 8192,
            snapshot_bytes: 256 << 20,
            repair: RepairOptions::default(),
            session_limits: Limits::DEFAULT,
            lends_reads: true,
        }
    }
}

impl ServerPreset {
    pub fn builder(self, config: NodeConfig) -> NodeBuilder {
        let builder = NodeBuilder::new(config)
            .keep_serving()
            .lend_machine(self.backlog_max)
            .follow_space(self.snapshot_bytes)
            .repair_itself(self.repair)
            .session_limits(self.session_limits);
        if self.lends_reads {
            builder.lend_reads()
        } else {
            builder
        }
    }
}

impl NodeBuilder {
    /// The settings of [`Node::open`].
    pub fn new(config: NodeConfig) -> Self {
        NodeBuilder {
            config,
            backlog_max: None,
            keeps_serving: false,
            lends_reads: false,
            snapshot_bytes: None,
            session_limits: Limits::DEFAULT,
            repair: None,
            may_found: true,
        }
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

    /// Switches on the rules by which a healthy majority keeps serving. Nodes with and without them
    /// work together.
    ///
    /// - A leader whose disk is full or hangs, or whose entries reach no majority, gives way.
    /// - The bytes in flight to a follower follow its link. A piece of a snapshot may then have up
    ///   to 4 MiB, or a chunk if that is larger.
    /// - The log after a snapshot is kept while a follower receives the snapshot.
    /// - A learner can be promoted once it is less than an election timeout behind.
    /// - A removed member is told so: the node also sends messages to servers that are no members.
    pub fn keep_serving(mut self) -> Self {
        self.keeps_serving = true;
        self
    }

    /// Makes snapshots and the log follow bytes and free space, and not only numbers of entries.
    ///
    /// - A snapshot is also saved after `snapshot_bytes` of log, or twice the size of the last
    ///   snapshot if that is more. The trailing entries take no more than that either.
    /// - When the disk has little room for the next snapshot, trailing entries are purged, and then
    ///   a snapshot is saved. Segments are smaller on a small disk.
    /// - A log that has filled its disk may use a quarter of the reserve, to commit the entries
    ///   that the next snapshot covers. So a cluster whose disks are all full recovers.
    pub fn follow_space(mut self, snapshot_bytes: u64) -> Self {
        self.snapshot_bytes = Some(snapshot_bytes);
        self
    }

    /// How many clients' last answers are remembered. This decides what the log does, so it must be
    /// the same on all members, and must never change. Default: [`Limits::DEFAULT`].
    pub fn session_limits(mut self, limits: Limits) -> Self {
        self.session_limits = limits;
        self
    }

    /// The node repairs a damaged, wiped or rolled back directory from its peers, and meanwhile its
    /// word does not count for what it may have forgotten. That holds once every member does this.
    ///
    /// The host must send what [`Node::drain_envelopes`] returns, pass what arrives to
    /// [`Node::handle_envelope`], and call [`Node::prepare_repair`] after an error that
    /// [is damage](crate::Error::is_damage).
    pub fn repair_itself(mut self, options: RepairOptions) -> Self {
        self.repair = Some(options);
        self
    }

    /// Whether a node that [repairs itself](NodeBuilder::repair_itself) founds its cluster on an empty
    /// directory, with the configured membership. Default: true, for which no guarantee covers a lost disk.
    ///
    /// Pass true until the first open of a new cluster's founder has succeeded, and false ever after.
    /// A node that does not found, or has no configured voters, begins in [doubt](Node::doubt) on an
    /// empty directory, and does not vote until a leader has repaired it.
    pub fn may_found(mut self, may_found: bool) -> Self {
        self.may_found = may_found;
        self
    }

    /// Like [`Node::open`].
    pub fn open<S: StateMachine>(
        self,
        host: Host,
        dir: &Path,
        machine: S,
    ) -> Job<Result<(Node<S>, Report)>> {
        let dir = dir.to_path_buf();
        Job::new(async move {
            let mut replica = Replica::new(machine, self.session_limits);
            let id = self.config.raft.id;
            let began_alone = self.config.raft.membership == Membership::of([id]);
            let founds = self.may_found && !self.config.raft.membership.voters.is_empty();
            let role = self.repair.map(|_| Role {
                id,
                began_alone,
                founds,
            });
            let mut may_retry = role.is_some();
            let (store, report, raft) = loop {
                let options = self.config.store.clone();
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
        if let Some(snapshot_bytes) = self.snapshot_bytes {
            store.follow_space(snapshot_bytes).await;
        }
        if report.snapshot.is_some() && self.backlog_max.is_none() {
            let mut restore = Restore::new();
            while !restore.step(replica, store)? {
                yield_now().await;
            }
        }
        let config = self.config.raft.clone();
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
