//! Opens the engine's nodes with the settings of a plan.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use afterimage_engine::__private::ServerPreset;
use afterimage_engine::node::session::Limits;
use afterimage_engine::node::{NodeBuilder, NodeConfig};
use afterimage_engine::repair::RepairOptions;
use afterimage_engine::{Membership, NodeId, raft};

use super::checkpoints::{Checkpoints, StoredCheckpoints};
use super::detached::Detached;
use super::fitness::Fitness;
use super::machine::{MachineTime, TimedKv};
use super::server_calls::ServerCalls;
use super::{DIR, Engine, recover, store_options};
use crate::model::member::erased::{AnyMember, MemberFactory, Recovery};
use crate::model::member::{Contents, Error, Start};
use crate::model::plan::{NodeKind, NodeSetup};

/// What all processes of one run share.
#[derive(Clone)]
pub(super) struct EngineFactory {
    setup: NodeSetup,
    checkpoints: StoredCheckpoints,
    machine_time: MachineTime,
    has_stepped_down: Rc<Cell<bool>>,
    /// The members that may not found the cluster.
    not_founding: Rc<RefCell<BTreeSet<NodeId>>>,
}

impl EngineFactory {
    pub fn new(setup: NodeSetup) -> Self {
        EngineFactory {
            setup,
            checkpoints: StoredCheckpoints::default(),
            machine_time: MachineTime::default(),
            has_stepped_down: Rc::default(),
            not_founding: Rc::default(),
        }
    }

    async fn open_node(self, start: Start) -> Result<Engine, Error> {
        let setup = self.setup;
        let machine = TimedKv::new(&setup, self.machine_time);
        let may_found = !self.not_founding.borrow().contains(&start.id);
        let server_calls = (setup.server_calls && setup.is_server())
            .then(|| ServerCalls::new(&start, self.has_stepped_down.clone()));
        let (node, _report) = builder(config(&start, &setup), setup)
            .may_found(may_found)
            .open(start.host, Path::new(DIR), machine.clone())
            .await?;
        let mut engine = Engine {
            detached: setup
                .detached
                .then(|| Detached::new(&node, self.has_stepped_down)),
            server_calls,
            setup,
            node,
            machine,
            loan: None,
            fitness: Fitness::new(&start.cluster, &setup),
            install_loan: None,
            read_loan: None,
            checkpoints: Checkpoints::new(start.id, setup, self.checkpoints),
            contents: None,
            closing: None,
        };
        if setup.repairs() {
            engine.read_back().await?;
        }
        Ok(engine)
    }
}

impl MemberFactory for EngineFactory {
    fn open(&self, start: Start) -> Recovery<Box<dyn AnyMember>> {
        let opening = self.clone().open_node(start);
        Box::pin(async {
            let mut engine = opening.await?;
            (engine.checkpoints).resume(&mut engine.node, &engine.machine)?;
            Ok(Box::new(engine) as Box<dyn AnyMember>)
        })
    }

    fn recover(&self, start: Start) -> Recovery<Contents> {
        if !self.setup.repairs() {
            return Box::pin(recover(
                start.host,
                store_options(&start.cluster, &self.setup.limits),
            ));
        }
        let (opening, time) = (self.clone().open_node(start), self.machine_time.clone());
        Box::pin(async move {
            let contents = opening.await?.contents;
            // No time passes on a copy of the disk.
            time.take_us();
            Ok(contents.expect("the open has read them"))
        })
    }

    fn set_may_found(&self, id: NodeId, may_found: bool) {
        let mut not_founding = self.not_founding.borrow_mut();
        if may_found {
            not_founding.remove(&id);
        } else {
            not_founding.insert(id);
        }
    }

    fn take_machine_us(&self) -> u64 {
        self.machine_time.take_us()
    }
}

pub(super) fn preset(setup: NodeSetup) -> ServerPreset {
    let mut repair = RepairOptions::default();
    let or = |limit: Option<u32>, default| limit.map_or(default, u64::from);
    repair.scrub_bytes_per_tick = or(
        setup.limits.scrub_bytes_per_tick,
        repair.scrub_bytes_per_tick,
    );
    repair.aside_bytes_max = or(setup.limits.aside_bytes_max, repair.aside_bytes_max);
    ServerPreset {
        backlog_max: setup.backlog_max,
        snapshot_bytes: setup.snapshot_bytes,
        repair,
        lends_reads: setup.lends_reads,
        session_limits: Limits {
            clients_max: setup.sessions_max as usize,
            ..Limits::DEFAULT
        },
    }
}

fn builder(config: NodeConfig, setup: NodeSetup) -> NodeBuilder {
    if setup.is_server() {
        return preset(setup).builder(config);
    }
    // Plain nodes, and those of older plans. They get no further switch.
    let mut builder = NodeBuilder::new(config);
    if !setup.plain {
        builder = builder.keep_serving().follow_space(setup.snapshot_bytes);
    }
    if setup.kind != NodeKind::Server && setup.backlog_max > 0 {
        builder = builder.lend_machine(setup.backlog_max);
    }
    if setup.repairs() {
        builder = builder.repair_itself(RepairOptions::default());
    }
    builder
}

fn config(start: &Start, setup: &NodeSetup) -> NodeConfig {
    let cluster = &start.cluster;
    NodeConfig {
        raft: raft::Config {
            id: start.id,
            // Empty for a node that joins later: it learns the members from a leader.
            membership: Membership::of(start.members.clone()),
            election_ticks: cluster.election_ticks,
            heartbeat_ticks: cluster.heartbeat_ticks,
            append_bytes_max: cluster.append_bytes_max as usize,
            inflight_max: cluster.inflight_max as usize,
        },
        store: store_options(cluster, &setup.limits),
        snapshot_every: cluster.snapshot_every,
    }
}
