//! Opens the engine's nodes with the settings of a plan.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use afterimage_engine::node::session::Limits;
use afterimage_engine::node::{Node, NodeBuilder};
use afterimage_engine::repair::RepairOptions;
use afterimage_engine::{Membership, NodeId, raft};
use afterimage_sim::member::{Contents, Error, Start};
use afterimage_sim::plan::{Cluster, NodeSetup};
use afterimage_sim::protocol::{AnyMember, MemberFactory, Recovery};

use super::checkpoints::{Checkpoints, StoredCheckpoints};
use super::detached::Detached;
use super::fitness::Fitness;
use super::machine::{MachineTime, TimedKv};
use super::server_calls::ServerCalls;
use super::{DIR, Engine, store_options};
use crate::contents;

/// What all processes of one run share.
#[derive(Clone)]
pub(crate) struct EngineFactory {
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

    /// Whether the member's next opens may found its cluster on an empty disk.
    pub fn set_may_found(&self, id: NodeId, may_found: bool) {
        let mut not_founding = self.not_founding.borrow_mut();
        if may_found {
            not_founding.remove(&id);
        } else {
            not_founding.insert(id);
        }
    }

    /// The simulated time that state machines have taken since the last call.
    pub fn take_machine_us(&self) -> u64 {
        self.machine_time.take_us()
    }

    async fn open_node(self, start: Start) -> Result<Engine, Error> {
        let setup = self.setup;
        let machine = TimedKv::new(&setup, self.machine_time, start.id, start.host.env.clone());
        let may_found = !self.not_founding.borrow().contains(&start.id);
        let server_calls = (setup.server_calls && !setup.plain)
            .then(|| ServerCalls::new(&start, self.has_stepped_down.clone()));
        let (mut node, _report) = builder(start.id, &start.members, &start.cluster, setup)
            .may_found(may_found)
            .open(start.host, Path::new(DIR), machine.clone())
            .await?;
        let contents = read_back(&mut node).await?;
        Ok(Engine {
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
            contents,
            closing: None,
        })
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
        let (opening, time) = (self.clone().open_node(start), self.machine_time.clone());
        Box::pin(async move {
            let contents = opening.await?.contents;
            // No time passes on a copy of the disk.
            time.take_us();
            Ok(contents)
        })
    }
}

/// The checkers need all that the store has. Damage found this way is met as any other.
async fn read_back(node: &mut Node<TimedKv>) -> Result<Contents, Error> {
    let contents = contents::read_unless_damaged(node.store());
    if let Err(error) = &contents
        && error.is_damage()
    {
        node.prepare_repair(error, None).await?;
    }
    Ok(contents?)
}

/// `members` is empty for a node that joins later: it learns them from a leader.
pub(super) fn builder(
    id: NodeId,
    members: &[NodeId],
    cluster: &Cluster,
    setup: NodeSetup,
) -> NodeBuilder {
    let config = raft::Config {
        id,
        membership: Membership::of(members.iter().copied()),
        election_ticks: cluster.election_ticks,
        heartbeat_ticks: cluster.heartbeat_ticks,
        append_bytes_max: cluster.append_bytes_max as usize,
        inflight_max: cluster.inflight_max as usize,
    };
    let mut repair = RepairOptions::default();
    let or = |limit: Option<u32>, default| limit.map_or(default, u64::from);
    repair.scrub_bytes_per_tick = or(
        setup.limits.scrub_bytes_per_tick,
        repair.scrub_bytes_per_tick,
    );
    repair.aside_bytes_max = or(setup.limits.aside_bytes_max, repair.aside_bytes_max);
    let mut builder = NodeBuilder::new(config)
        .store(store_options(cluster, &setup.limits))
        .snapshot_every(cluster.snapshot_every)
        .follow_space(setup.snapshot_bytes)
        .repair_itself(repair)
        .session_limits(Limits {
            clients_max: setup.sessions_max as usize,
            ..Limits::DEFAULT
        });
    if !setup.plain {
        builder = builder.lend_machine(setup.backlog_max);
    }
    if setup.lends_reads() {
        builder = builder.lend_reads();
    }
    builder
}
