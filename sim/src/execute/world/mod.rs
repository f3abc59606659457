//! The simulated cluster: members on simulated disks, a network, clients, and the faults of a plan,
//! all on one thread.
//!
//! The dispatcher (`World::dispatch`) handles one event after the other, from a queue ordered by
//! simulated time: a message, a tick, a step of a disk job, a client's request, a fault. It reaches the
//! members through the trait in `members.rs`.
//!
//! A run starts in `run_cluster` or `run_programs`. After the plan's duration the faults end (the
//! cluster is *healed*), and the members must recover. The first violation stops the run.

mod calls;
mod clients;
mod connections;
mod converge;
mod effects;
mod failed_reads;
mod forks;
mod health;
mod holds;
mod lag;
mod length;
mod lifecycle;
mod losses;
mod machine;
mod mail;
mod members;
mod nemesis;
mod net;
mod observe;
mod op_stats;
mod operator;
mod own_rules;
mod partitions;
mod power_cuts;
mod process;
mod programs;
mod protocol;
mod queue;
mod remedies;
mod repair;
mod schedule;
mod waste;

use std::collections::BTreeMap;

use afterimage_engine::{Event, Index, Membership, NodeId};

use self::calls::ProcessEvent;
use self::clients::{Client, ClientEvent};
use self::connections::Streams;
use self::losses::Backup;
use self::machine::Machine;
use self::mail::Mail;
use self::members::{Hosted, Members, Traits, Woken};
use self::nemesis::Followup;
use self::net::{Link, SimNet};
use self::op_stats::OpStats;
use self::operator::PendingAsk;
pub(crate) use self::programs::run_programs;
pub(crate) use self::protocol::run_cluster;
use self::queue::Queue;
use self::schedule::Schedule;
pub use crate::compat::run::run_members as run;
use crate::disk::OpRecord;
use crate::execute::recorder::Recorder;
use crate::execute::states::Watch;
use crate::model::member::erased::AnyOut;
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::outcome::Refusal;
use crate::model::plan::{NodeSetup, timeout_us};
use crate::model::run_options::RunOptions;
use crate::model::trace::{Record, TraceEvent};
use crate::model::{Outcome, Plan};

/// An event in the queue.
#[derive(Debug)]
enum SimEvent {
    Deliver(Mail),
    /// The next message or notice of a connection arrives.
    Receive(Link),
    Connect,
    Boot(NodeId),
    /// A power cut that is no step of the plan.
    PowerCut(NodeId),
    /// For one [`Machine::incarnation`] of this node. It is ignored if that process has ended.
    Process(NodeId, u64, ProcessEvent),
    Client {
        /// The client's place in `World::clients`.
        index: usize,
        event: ClientEvent,
    },
    /// Begins the step at this place in the plan.
    Step(usize),
    /// A later part of a step that has begun, such as the end of a fault.
    Followup(Followup),
    /// The simulated operator retries a request, such as a membership change.
    Ask(PendingAsk),
    Heal,
    CheckAvailable,
    CheckConverged,
}

impl SimEvent {
    /// The machine that handles this event, and delays it while it is paused or busy.
    fn machine(&self) -> Option<NodeId> {
        match self {
            SimEvent::Deliver(mail) => Some(mail.to),
            SimEvent::Receive((_, to)) => Some(*to),
            // The call that made these outputs is over, so they leave without a further delay.
            SimEvent::Process(.., ProcessEvent::SendOutputs(_)) => None,
            SimEvent::Process(node, ..)
            | SimEvent::Client {
                event: ClientEvent::Arrive(node, _),
                ..
            } => Some(*node),
            _ => None,
        }
    }
}

pub(super) struct World {
    /// The plan. Choices made during the run, such as a fault's target, are written back into it.
    plan: Plan,
    options: RunOptions,
    members: &'static dyn Members,
    traits: Traits,
    hosted: Hosted,
    setup: NodeSetup,
    checks_causes: bool,
    now_us: u64,
    queue: Queue<SimEvent>,
    net: SimNet,
    streams: Streams,
    /// The members at the beginning, then the spares: machines that can join later.
    machines: Vec<Machine>,
    clients: Vec<Client>,
    recorder: Recorder,
    /// By the ID of their step.
    backups: BTreeMap<u32, Backup>,
    /// Only in a search.
    states: Option<Box<Watch>>,
    /// What members showed as kept when the operator accepted a loss, although part of it had no copy.
    outdated_outlooks: BTreeMap<NodeId, Index>,
    fs_ops: u64,
    op_stats: OpStats,
    schedule: Schedule,
    /// When the faults ended.
    healed_us: Option<u64>,
    queue_len_max: u64,
    /// With `Heal::Core`, the minimal quorum that is healed and must converge alone. `None`: all.
    core: Option<Vec<NodeId>>,
    is_finished: bool,
    length: length::Length,
    memory: RunMemory,
    refusal: Option<Refusal>,
    /// Buffers for what a call of a member produces. They are empty between calls, and reused.
    events: Vec<Event>,
    ops: Vec<OpRecord>,
    out: AnyOut,
}

impl World {
    /// A world with an empty queue.
    fn idle(
        members: &'static dyn Members,
        traits: Traits,
        hosted: Hosted,
        recorder: Recorder,
        plan: &Plan,
        options: &RunOptions,
        memory: RunMemory,
    ) -> Self {
        let ids = (1..=u64::from(plan.cluster.nodes + plan.cluster.spares)).map(NodeId);
        let mut world = World {
            plan: plan.clone(),
            options: *options,
            members,
            traits,
            hosted,
            setup: NodeSetup::default(),
            checks_causes: false,
            now_us: 0,
            queue: Queue::new(),
            net: SimNet::new(plan.seed, plan.net.clone()),
            machines: ids.map(|id| Machine::new(plan, id)).collect(),
            clients: Vec::new(),
            streams: Streams::new(),
            recorder,
            backups: BTreeMap::new(),
            states: None,
            outdated_outlooks: BTreeMap::new(),
            fs_ops: 0,
            op_stats: OpStats::default(),
            schedule: Schedule::default(),
            healed_us: None,
            queue_len_max: 0,
            core: None,
            is_finished: false,
            length: length::Length::default(),
            memory,
            refusal: None,
            events: Vec::new(),
            ops: Vec::new(),
            out: AnyOut::default(),
        };
        if let Some(walkthrough) = world.recorder.walkthrough() {
            walkthrough.is_foreign = traits.is_foreign;
        }
        world
    }

    /// With a sink, the trace keeps only its latest events.
    fn limit_trace(&mut self, sink: Option<&TraceSink>) {
        if let Some(sink) = sink {
            self.recorder
                .limit_trace(self.memory.trace_bytes_max(), sink.clone());
        }
    }

    /// Runs to the end or to the first violation.
    fn run(&mut self) {
        self.run_while(|world| !world.is_finished && world.recorder.violation().is_none());
    }

    fn run_while(&mut self, goes_on: impl Fn(&Self) -> bool) {
        while self.refusal.is_none() && goes_on(self) {
            match self.members.wake(self) {
                Woken::Nobody => {}
                Woken::Member => continue,
                Woken::Never => return,
            }
            let Some((time_us, event)) = self.queue.pop() else {
                unreachable!("the queue has at least the end of the faults, or the next check");
            };
            self.queue_len_max = self.queue_len_max.max(self.queue.len() as u64 + 1);
            self.now_us = time_us;
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::Step(step_index) => {
                self.begin_step(step_index);
                self.report_faults();
            }
            SimEvent::Followup(followup) => {
                self.follow_up(followup);
                self.report_faults();
            }
            // A step of the plan may have healed the cluster already.
            SimEvent::Heal if self.is_healed() => {}
            SimEvent::Heal => self.end_faults(),
            event => return self.members.handle(self, event),
        }
        self.members.after_step(self);
    }

    fn report(self) -> Outcome {
        self.members.report(self)
    }

    fn leader(&self) -> Option<NodeId> {
        self.members.leader(self)
    }

    fn ids(&self) -> Vec<NodeId> {
        self.machines.iter().map(|m| m.id).collect()
    }

    fn queue_in(&mut self, after_us: u64, event: SimEvent) {
        self.queue.push(self.now_us + after_us, event);
    }

    /// Queues an event for the process that runs on this machine now.
    fn queue_for(&mut self, node: NodeId, after_us: u64, event: ProcessEvent) {
        let incarnation = self.machine(node).incarnation;
        self.queue_in(after_us, SimEvent::Process(node, incarnation, event));
    }

    fn initial_members(&self) -> Membership {
        Membership::of((1..=u64::from(self.plan.cluster.nodes)).map(NodeId))
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        &mut self.machines[id.0 as usize - 1]
    }

    fn is_healed(&self) -> bool {
        self.healed_us.is_some()
    }

    #[inline(always)] // so that the event, which is large, is built in place
    fn record(&mut self, node: Option<NodeId>, event: TraceEvent) {
        let record = Record {
            time_us: self.now_us,
            node,
            event,
        };
        let naming = self.traits.naming;
        self.reach_milestone(node, |awaited| awaited.matches_in(naming, &record.event));
        self.recorder.record(&record);
        if self.states.is_some() {
            self.observe_state(&record);
        }
        if self.recorder.has_walkthrough() {
            self.track_effects(&record);
        }
    }
}
