//! The simulated cluster: members on simulated disks, a network, clients, and the faults of a plan,
//! all on one thread.
//!
//! The dispatcher (`World::dispatch`) handles one event after the other, from a queue ordered by
//! simulated time: a message, a tick, a step of a disk job, a client's request, a fault. A member's
//! process is a value that the dispatcher calls, and a kill drops it.
//!
//! A run starts in `run_cluster`. After the plan's duration the faults end (the cluster is
//! *healed*), and the members must *converge* on one state. The first violation stops the run.

mod calls;
pub(crate) mod capacity;
mod clients;
mod connections;
mod converge;
mod effects;
mod forks;
mod health;
mod holds;
mod lag;
mod length;
mod lifecycle;
mod losses;
mod machine;
mod mail;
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
mod queue;
mod remedies;
mod repair;
mod schedule;
mod waste;

use std::collections::BTreeMap;
use std::mem;

use afterimage_disk::__private::Callers;
use afterimage_engine::{Event, Membership, NodeId};

use self::calls::ProcessEvent;
use self::clients::{Client, ClientEvent};
use self::connections::Streams;
pub(crate) use self::health::timeout_us;
use self::losses::Backup;
use self::machine::Machine;
use self::mail::Mail;
use self::nemesis::Followup;
use self::net::{Link, SimNet};
use self::op_stats::OpStats;
use self::operator::PendingAsk;
use self::programs::ProgramRun;
pub(crate) use self::programs::run_programs;
use self::queue::Queue;
use self::schedule::Schedule;
use crate::check::available::DEADLINE_TIMEOUTS;
use crate::check::repair::RepairCheck;
pub use crate::compat::run::run_members as run;
use crate::disk::OpRecord;
use crate::member::erased::{AnyInvariant, AnyOut, MemberFactory};
use crate::memory::{RunMemory, TraceSink};
use crate::model::{Checkers, Outcome, Plan};
use crate::outcome::Refusal;
use crate::plan::{Heal, Naming, NodeKind, NodeSetup};
use crate::protocol::Protocol;
use crate::recorder::Recorder;
use crate::run_options::RunOptions;
use crate::search::states::Watch;
use crate::trace::{Record, Style, TraceEvent};
use crate::verdict::Verdict;

const CLIENTS_START_US: u64 = 100_000;

/// An event in the queue.
#[derive(Debug)]
enum SimEvent {
    Deliver(Mail),
    /// The next message or notice of a connection arrives.
    Receive(Link),
    Connect,
    Boot(NodeId),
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

/// Carries out `plan` on this thread. With a deadline, a healthy majority of a user's members must
/// answer each call within it, also during the faults. The engine has a deadline of its own.
pub(crate) fn run_cluster(
    protocol: &'static Protocol,
    plan: &Plan,
    options: &RunOptions,
    deadline_us: Option<u64>,
    collects_states: bool,
    memory: RunMemory,
    sink: Option<&TraceSink>,
) -> Outcome {
    let (setup, deadline_us) = if protocol.is_foreign {
        (NodeSetup::default(), deadline_us)
    } else {
        let setup = plan.node.for_run(&plan.scenario, options.mutant);
        // `--unbounded` heals nobody, and checks safety alone.
        let must_serve = !setup.plain && plan.cluster.heal != Heal::Nobody;
        (
            setup,
            must_serve.then(|| DEADLINE_TIMEOUTS * timeout_us(plan)),
        )
    };
    // If a bug is planted in the engine, it is active as long as this guard lives.
    let _mutant_guard = options.mutant.and_then(|mutant| mutant.broken());
    let _limits = setup.limits.apply();
    let run = |checks_causes, sink: Option<&TraceSink>| {
        let mut world = World::new(protocol, plan, options, setup, checks_causes, memory);
        if let Some(sink) = sink {
            world
                .recorder
                .limit_trace(memory.trace_bytes_max(), sink.clone());
        }
        if let Some(deadline_us) = deadline_us {
            world.check_availability(deadline_us);
        }
        world.states = collects_states.then(Box::default);
        world.run();
        world.report()
    };
    if protocol.is_foreign {
        return run(false, sink);
    }
    run(true, sink).or_harm(setup.kind != NodeKind::Server, || {
        // The second run counts only if it fails, so its text must not reach the sink before that.
        let discard: TraceSink = std::sync::Arc::new(|_, _| {});
        let harm = run(false, sink.and(Some(&discard)));
        if matches!(harm.verdict, Verdict::Fail(_)) && harm.omitted_events() > 0 {
            return run(false, sink);
        }
        harm
    })
}

pub(super) struct World {
    /// The plan. Choices made during the run, such as a fault's target, are written back into it.
    plan: Plan,
    options: RunOptions,
    protocol: &'static Protocol,
    factory: Box<dyn MemberFactory>,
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
    invariant: Option<AnyInvariant>,
    /// By the ID of their step.
    backups: BTreeMap<u32, Backup>,
    /// Only in a search.
    states: Option<Box<Watch>>,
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
    /// Only if the members are real programs.
    programs: Option<Box<ProgramRun>>,
    /// Buffers for what a call of a member produces. They are empty between calls, and reused.
    events: Vec<Event>,
    ops: Vec<OpRecord>,
    out: AnyOut,
}

impl World {
    fn new(
        protocol: &'static Protocol,
        plan: &Plan,
        options: &RunOptions,
        setup: NodeSetup,
        checks_causes: bool,
        memory: RunMemory,
    ) -> Self {
        let mut world = World::idle(protocol, plan, options, setup, checks_causes, memory);
        if let Some(walkthrough) = world.recorder.walkthrough() {
            for machine in world.machines.iter().filter(|_| protocol.is_foreign) {
                walkthrough
                    .callers
                    .push((machine.id, Callers::of(&machine.disk)));
            }
        }
        world.record(None, TraceEvent::Members(world.initial_members()));
        // Steps are queued before the boots, so that a step at time 0 precedes them.
        world.queue_steps(/* from */ 0);
        for node in world.initial_members().voters {
            world.boot_in(node, 0);
        }
        for index in 0..world.clients.len() {
            let event = ClientEvent::Invoke;
            world.queue_in(CLIENTS_START_US, SimEvent::Client { index, event });
        }
        if protocol.ordered {
            world.connect();
        }
        let heal_us = plan.cluster.duration_ms * 1000;
        world.queue.push(heal_us, SimEvent::Heal);
        world
    }

    /// A world with an empty queue.
    fn idle(
        protocol: &'static Protocol,
        plan: &Plan,
        options: &RunOptions,
        setup: NodeSetup,
        checks_causes: bool,
        memory: RunMemory,
    ) -> Self {
        let ids = (1..=u64::from(plan.cluster.nodes + plan.cluster.spares)).map(NodeId);
        let writers = u64::from(plan.workload.clients);
        let clients = (1..=writers + u64::from(plan.workload.readers))
            .map(|id| Client::new(plan.seed, id, id > writers))
            .collect();
        let mut checkers = if protocol.has_leader {
            Checkers::of_a_cluster()
        } else {
            Checkers::of_a_leaderless_cluster()
        };
        if checks_causes || protocol.keeps_client_contract {
            checkers.check_contract();
        }
        if checks_causes {
            checkers.check_evidence();
            checkers.check_damage_causes();
        }
        if !protocol.is_foreign && setup.repairs() {
            checkers.check_repair(RepairCheck::new(plan.cluster.election_ticks.into()));
        }
        let factory = (protocol.factory)(setup);
        let mut world = World {
            plan: plan.clone(),
            options: *options,
            setup,
            checks_causes,
            now_us: 0,
            queue: Queue::new(),
            net: SimNet::new(plan.seed, plan.net.clone()),
            machines: ids.map(|id| Machine::new(plan, id)).collect(),
            clients,
            streams: Streams::new(),
            recorder: Recorder::new(options, Style::CLUSTER, checkers),
            invariant: factory.invariant(),
            protocol,
            factory,
            backups: BTreeMap::new(),
            states: None,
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
            programs: None,
            events: Vec::new(),
            ops: Vec::new(),
            out: AnyOut::default(),
        };
        if let Some(walkthrough) = world.recorder.walkthrough() {
            walkthrough.is_foreign = protocol.is_foreign;
        }
        world
    }

    fn run(&mut self) {
        self.run_while(|world| !world.is_finished && world.recorder.violation().is_none());
        let violation = self
            .recorder
            .violation()
            .filter(|_| !self.recorder.is_overruled());
        let excuse =
            (self.repair().zip(violation)).and_then(|(check, violation)| check.excuse(violation));
        if let Some(act) = excuse.cloned()
            && self.watch_forks(&act)
        {
            self.recorder.leave_fault_model(act.cause, &act.what);
        }
    }

    fn run_while(&mut self, goes_on: impl Fn(&Self) -> bool) {
        while self.refusal.is_none() && goes_on(self) && self.count_event() {
            let Some((time_us, event)) = self.queue.pop() else {
                unreachable!("the queue has at least the end of the faults, or the next check");
            };
            self.queue_len_max = self.queue_len_max.max(self.queue.len() as u64 + 1);
            self.now_us = time_us;
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: SimEvent) {
        if let Some(node) = event.machine()
            && let Some(until_us) = self.blocked_until_us(node)
        {
            // Delayed events keep their order, because the queue orders equal times by insertion.
            self.queue.push(until_us, event);
            return;
        }
        match event {
            SimEvent::Deliver(mail) => _ = self.deliver(mail),
            SimEvent::Receive(link) => self.receive(link),
            SimEvent::Connect => self.connect(),
            SimEvent::Boot(node) => self.boot(node),
            SimEvent::Process(node, incarnation, event) => {
                let machine = self.machine(node);
                if machine.incarnation == incarnation && !machine.is_down() {
                    self.resume(node, event);
                }
            }
            SimEvent::Client { index, event } => self.handle_client(index, event),
            SimEvent::Step(step_index) => {
                self.begin_step(step_index);
                self.report_faults();
            }
            SimEvent::Followup(followup) => {
                self.follow_up(followup);
                self.report_faults();
            }
            SimEvent::Ask(pending) => self.attempt_ask(pending),
            // A step of the plan may have healed the cluster already.
            SimEvent::Heal if self.is_healed() => {}
            SimEvent::Heal => self.end_faults(),
            SimEvent::CheckAvailable => self.check_available(),
            SimEvent::CheckConverged if self.has_left_fault_model() => {
                self.is_finished |= self.is_fork_over();
                // The queue must not run empty.
                self.queue_in(timeout_us(&self.plan), SimEvent::CheckConverged);
            }
            SimEvent::CheckConverged => self.check_converged(),
        }
    }

    /// Until when the machine handles no events, because it is paused or waits for its disk. The
    /// first event that a pause delays records the pause as a fault.
    fn blocked_until_us(&mut self, node: NodeId) -> Option<u64> {
        let now_us = self.now_us;
        let machine = self.machine(node);
        let (paused_until_us, busy_until_us) = (machine.paused_until_us, machine.busy_until_us);
        if paused_until_us > now_us {
            if !mem::replace(&mut machine.pause_recorded, true) {
                self.record(Some(node), TraceEvent::Fault { kind: "pause" });
            }
            return Some(paused_until_us);
        }
        (busy_until_us > now_us).then_some(busy_until_us)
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

    /// The leader of the highest term, if there is a leader. In a protocol without one, a member
    /// that serves a client stands in for it, or else any that could.
    fn leader(&self) -> Option<NodeId> {
        if let Some(programs) = &self.programs {
            return programs.leader();
        }
        if !self.protocol.has_leader {
            let can_serve = |id: &NodeId| {
                let is_up = |m: &Machine| m.id == *id && m.is_up();
                self.is_in_core(*id) && self.machines.iter().any(is_up)
            };
            let serving = self.clients.iter().filter_map(|client| client.leader);
            return serving.chain(self.ids()).find(can_serve);
        }
        self.machines
            .iter()
            .filter(|m| m.leads())
            .max_by_key(|m| m.status.term)
            .map(|m| m.id)
    }

    fn naming(&self) -> Naming {
        match self.plan.programs {
            Some(_) => Naming::Packets,
            None => Naming::Messages,
        }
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
        let naming = self.naming();
        self.reach_milestone(node, |awaited| awaited.matches_in(naming, &record.event));
        self.recorder.record(&record);
        if self.states.is_some() {
            self.observe_state(&record);
        }
        if self.recorder.has_walkthrough() {
            self.track_effects(&record);
        }
    }

    fn report(mut self) -> Outcome {
        if let Some(refusal) = self.refusal.take()
            && self.recorder.violation().is_none()
        {
            return Outcome::refused(self.plan, refusal);
        }
        self.recorder.raise("queue", self.queue_len_max); // one of the maxima in the report
        let checkers = self.recorder.checkers();
        let skipped = [
            ("availability", checkers.availability().is_none()),
            ("repair", checkers.repair().is_none()),
            ("convergence", self.plan.cluster.heal == Heal::Nobody),
        ];
        let unchecked = skipped
            .iter()
            .filter(|(_, is_skipped)| *is_skipped && !self.protocol.is_foreign);
        Outcome {
            unchecked: unchecked.map(|(name, _)| *name).collect(),
            reached: self.states.map(|it| it.reached).unwrap_or_default(),
            ..self
                .recorder
                .into_report(self.plan, self.fs_ops, self.now_us)
        }
    }
}
