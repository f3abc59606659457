//! All settings of a node, and its opening.

use std::path::Path;

use crate::error::Result;
use crate::host::Host;
use crate::job::{Job, yield_now};
use crate::rule::rule;
use crate::store::{Report, Store};

use super::replica::{Replica, Restore};
use super::session::Limits;
use super::{Node, NodeConfig, StateMachine};

/// Opens a [`Node`] with settings that a [`NodeConfig`] has no field for. Each is off until its
/// method is called, so a host that knows none of them keeps its behaviour.
#[derive(Debug, Clone)]
pub struct NodeBuilder {
    pub(super) config: NodeConfig,
    pub(super) backlog_max: Option<u64>,
    pub(super) keeps_serving: bool,
    snapshot_bytes: Option<u64>,
    session_limits: Limits,
}

impl NodeBuilder {
    /// The settings of [`Node::open`].
    pub fn new(config: NodeConfig) -> Self {
        NodeBuilder {
            config,
            backlog_max: None,
            keeps_serving: false,
            snapshot_bytes: None,
            session_limits: Limits::DEFAULT,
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

    /// Like [`Node::open`].
    pub fn open<S: StateMachine>(
        self,
        host: Host,
        dir: &Path,
        machine: S,
    ) -> Job<Result<(Node<S>, Report)>> {
        let dir = dir.to_path_buf();
        Job::new(async move {
            let options = self.config.store.clone();
            let (store, report) = Store::open(host.clone(), &dir, options).await?;
            if let Some(snapshot_bytes) = self.snapshot_bytes {
                store.follow_space(snapshot_bytes).await;
            }
            let mut replica = Replica::new(machine, self.session_limits);
            if report.snapshot.is_some() && self.backlog_max.is_none() {
                let mut restore = Restore::new();
                while !restore.step(&mut replica, &store)? {
                    yield_now().await;
                }
                host.env.observe(replica.restored_event());
            }
            let node = Node::start(host, self, store, &report, replica)?;
            Ok((node, report))
        })
    }
}
