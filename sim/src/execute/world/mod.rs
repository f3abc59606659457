//! The simulated cluster without its members: the time, the queue of events, the network, the disks and
//! the plan, all on one thread.
//!
//! `run` handles one event after the other, from a queue ordered by simulated time: a step of the
//! plan, a boot, or an event of the members, such as a message. It reaches the members through the
//! trait in `members.rs`.
//!
//! After the plan's duration the faults end (the cluster is *healed*), and the members must recover.
//! The first violation stops the run.

mod effects;
mod healing;
mod holds;
mod machine;
mod members;
mod nemesis;
mod net;
mod op_stats;
mod partitions;
mod power_cuts;
mod queue;
mod schedule;
mod traffic;

use afterimage_host::NodeId;

pub use self::healing::{heal_machine, heal_network, restart_if_needed};
pub use self::machine::{Duty, Machine, ProcessState};
pub use self::members::{Members, Stop, Traits, Woken};
use self::nemesis::{Followup, begin_step, follow_up};
pub use self::nemesis::{kill, mend, record_step, resolve_target};
pub use self::net::{Fate, Filter, Link, SimNet};
use self::op_stats::OpStats;
pub use self::power_cuts::{DOWN_MS, cut_power, lose_power};
use self::queue::Queue;
use self::schedule::Schedule;
pub use self::traffic::record_drop;
use crate::execute::recorder::Recorder;
use crate::model::Plan;
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::report::Refusal;
use crate::model::run::RunOptions;
use crate::model::trace::{Record, TraceEvent};

/// An event in the queue.
#[derive(Debug)]
pub enum SimEvent<E> {
    Own(E),
    Boot(NodeId),
    /// Begins the step at this place in the plan.
    Step(usize),
    /// A later part of a step that has begun, such as the end of a fault.
    Followup(Followup),
    Heal,
}

impl<E> SimEvent<E> {
    fn message<M: Members<Event = E>>(&self) -> Option<(Link, &'static str)> {
        match self {
            SimEvent::Own(event) => M::message_of(event),
            _ => None,
        }
    }
}

pub struct World<M: Members> {
    /// The plan. Choices made during the run, such as a fault's target, are written back into it.
    pub plan: Plan,
    pub options: RunOptions,
    traits: Traits,
    pub now_us: u64,
    pub queue: Queue<SimEvent<M::Event>>,
    pub net: SimNet,
    /// The members at the beginning, then the spares: machines that can join later.
    pub machines: Vec<Machine<M::PerMachine>>,
    pub recorder: Recorder,
    pub fs_ops: u64,
    pub op_stats: OpStats,
    pub schedule: Schedule,
    /// When the faults ended.
    pub healed_us: Option<u64>,
    pub queue_len_max: u64,
    pub is_finished: bool,
    pub memory: RunMemory,
    pub refusal: Option<Refusal>,
}

/// Runs to the end or to the first violation.
pub fn run(members: &mut impl Members) {
    run_while(members, |members| {
        let world = members.world();
        !world.is_finished && world.recorder.violation().is_none()
    });
}

pub fn run_while<M: Members>(members: &mut M, goes_on: impl Fn(&M) -> bool) {
    while members.world().refusal.is_none() && goes_on(members) {
        match members.wake() {
            Woken::Nobody => {}
            Woken::Member => continue,
            Woken::Never => return,
        }
        let world = members.world_mut();
        let Some((time_us, event)) = world.queue.pop() else {
            unreachable!("the queue has at least the end of the faults, or the next check");
        };
        world.queue_len_max = world.queue_len_max.max(world.queue.len() as u64 + 1);
        world.now_us = time_us;
        dispatch(members, event);
    }
}

pub fn dispatch<M: Members>(members: &mut M, event: SimEvent<M::Event>) {
    match event {
        SimEvent::Own(event) => return members.handle(event),
        SimEvent::Boot(node) => return members.boot(node),
        SimEvent::Step(step_index) => begin_step(members, step_index),
        SimEvent::Followup(followup) => follow_up(members, followup),
        // A step of the plan may have healed the cluster already.
        SimEvent::Heal if members.world().is_healed() => {}
        SimEvent::Heal => members.end_faults(),
    }
    members.after_step();
}

/// Kills the process and drops all that it holds. The disk's cache survives.
pub fn end_process(members: &mut impl Members, node: NodeId, why: TraceEvent) {
    members.stop(node, Stop::Kill);
    members.record(Some(node), why);
}

impl<M: Members> World<M> {
    /// A world with an empty queue.
    pub fn new(
        traits: Traits,
        recorder: Recorder,
        plan: &Plan,
        options: &RunOptions,
        memory: RunMemory,
        per_machine: impl Fn(NodeId) -> M::PerMachine,
    ) -> Self {
        let ids = (1..=u64::from(plan.cluster.nodes + plan.cluster.spares)).map(NodeId);
        World {
            plan: plan.clone(),
            options: *options,
            traits,
            now_us: 0,
            queue: Queue::new(),
            net: SimNet::new(plan.seed, plan.net.clone()),
            machines: ids
                .map(|id| Machine::new(plan, id, per_machine(id)))
                .collect(),
            recorder,
            fs_ops: 0,
            op_stats: OpStats::default(),
            schedule: Schedule::default(),
            healed_us: None,
            queue_len_max: 0,
            is_finished: false,
            memory,
            refusal: None,
        }
    }

    /// With a sink, the trace keeps only its latest events.
    pub fn limit_trace(&mut self, sink: Option<&TraceSink>) {
        if let Some(sink) = sink {
            self.recorder
                .limit_trace(self.memory.trace_bytes_max(), sink.clone());
        }
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.machines.iter().map(|machine| machine.id).collect()
    }

    pub fn machine(&mut self, id: NodeId) -> &mut Machine<M::PerMachine> {
        &mut self.machines[id.0 as usize - 1]
    }

    pub fn is_healed(&self) -> bool {
        self.healed_us.is_some()
    }

    pub fn queue_in(&mut self, after_us: u64, event: M::Event) {
        self.queue
            .push(self.now_us + after_us, SimEvent::Own(event));
    }

    pub fn boot_in(&mut self, node: NodeId, after_us: u64) {
        self.queue
            .push(self.now_us + after_us, SimEvent::Boot(node));
    }

    /// From now on, nothing that the process does reaches the disk.
    pub fn mark_down(&mut self, node: NodeId) {
        let machine = self.machine(node);
        machine.state = ProcessState::Down;
        machine.status = Default::default();
        machine.disk.kill();
    }

    #[inline(always)] // so that the event, which is large, is built in place
    pub(crate) fn record_of(&self, node: Option<NodeId>, event: TraceEvent) -> Record {
        Record {
            time_us: self.now_us,
            node,
            event,
        }
    }

    /// For an event at no member, such as that of a client. [`Members::record`] does not see it.
    #[inline(always)]
    pub(crate) fn record_without_node(&mut self, event: TraceEvent) {
        self.add_record(&self.record_of(None, event));
    }

    /// The record of a member must come through [`Members::record`].
    #[inline]
    pub(crate) fn add_record(&mut self, record: &Record) {
        let naming = self.traits.naming;
        self.reach_milestone(record.node, |awaited| {
            awaited.matches_in(naming, &record.event)
        });
        self.recorder.record(record);
        if self.recorder.has_walkthrough() {
            self.track_effects(record);
        }
    }
}
