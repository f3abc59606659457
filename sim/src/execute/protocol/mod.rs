//! Runs the members of a protocol: the engine, or a user's. A member's process is a value that the
//! simulator calls, and a kill drops it. After the faults, the members must *converge* on one state.

mod calls;
mod clients;
mod connections;
mod converge;
mod failed_reads;
mod forks;
mod health;
mod lag;
mod length;
mod lifecycle;
mod losses;
mod mail;
mod member_state;
mod observe;
mod operator;
mod own_rules;
mod process;
mod remedies;
mod repair;
mod small_disks;
mod steps;
#[cfg(test)]
mod tests;
mod waste;

use std::collections::BTreeMap;
use std::mem;

use afterimage_disk::__private::Callers;
use afterimage_engine::{Event, Index, Membership, NodeId};

use self::calls::ProcessEvent;
use self::clients::{Client, ClientEvent};
use self::connections::Streams;
use self::length::Length;
use self::losses::Backup;
use self::mail::Mail;
use self::member_state::{Machine, MemberState};
use self::operator::PendingAsk;
use self::small_disks::SpaceNeed;
use crate::check::all::Checkers;
use crate::check::available::DEADLINE_TIMEOUTS;
use crate::check::repair::RepairCheck;
use crate::disk::OpRecord;
use crate::execute::engine::READ_TASK;
use crate::execute::recorder::Recorder;
use crate::execute::states::Watch;
use crate::execute::world::{self, Filter, Link, Members, SimEvent, Stop, Traits, Woken, World};
use crate::model::member::erased::{AnyInvariant, AnyOut, MemberFactory};
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::plan::{Heal, Naming, NodeSetup, timeout_us};
use crate::model::protocol::Protocol;
use crate::model::run::RunOptions;
use crate::model::step_note::StepNote;
use crate::model::trace::{Style, TraceEvent};
use crate::model::verdict::Verdict;
use crate::model::{Action, Plan, RunReport};

const CLIENTS_START_US: u64 = 100_000;

/// An event of the members or their clients in the world's queue.
#[derive(Debug)]
enum ProtocolEvent {
    Deliver(Mail),
    /// The next message or notice of a connection arrives.
    Receive(Link),
    Connect,
    /// A power cut that is no step of the plan.
    PowerCut(NodeId),
    /// For one [`MemberState::incarnation`] of this node. It is ignored if that process has ended.
    Process(NodeId, u64, ProcessEvent),
    Client {
        /// The client's place in `ProtocolRun::clients`.
        index: usize,
        event: ClientEvent,
    },
    /// The simulated operator retries a request, such as a membership change.
    Ask(PendingAsk),
    CheckAvailable,
    CheckConverged,
}

impl ProtocolEvent {
    /// The machine that handles this event, and delays it while it is paused or busy.
    fn machine(&self) -> Option<NodeId> {
        match self {
            ProtocolEvent::Deliver(mail) => Some(mail.to),
            ProtocolEvent::Receive((_, to)) => Some(*to),
            // The call that made these outputs is over, so they leave without a further delay.
            ProtocolEvent::Process(.., ProcessEvent::SendOutputs(_)) => None,
            ProtocolEvent::Process(node, ..)
            | ProtocolEvent::Client {
                event: ClientEvent::Arrive(node, _),
                ..
            } => Some(*node),
            _ => None,
        }
    }
}

struct ProtocolRun {
    protocol: &'static Protocol,
    factory: Box<dyn MemberFactory>,
    invariant: Option<AnyInvariant>,
    setup: NodeSetup,
    checks_causes: bool,
    world: World<Self>,
    streams: Streams,
    clients: Vec<Client>,
    /// By the ID of their step.
    backups: BTreeMap<u32, Backup>,
    /// Only in a search.
    states: Option<Box<Watch>>,
    /// What members showed as kept when the operator accepted a loss, although part of it had no copy.
    outdated_outlooks: BTreeMap<NodeId, Index>,
    /// With `Heal::Core`, the minimal quorum that is healed and must converge alone. `None`: all.
    core: Option<Vec<NodeId>>,
    space_need: SpaceNeed,
    length: Length,
    /// Buffers for what a call of a member produces. They are empty between calls, and reused.
    events: Vec<Event>,
    ops: Vec<OpRecord>,
    out: AnyOut,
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
) -> RunReport {
    let (setup, deadline_us) = if protocol.is_foreign {
        (NodeSetup::default(), deadline_us)
    } else {
        // `--unbounded` heals nobody, and checks safety alone.
        let must_serve = plan.cluster.heal != Heal::Nobody;
        (
            plan.node,
            must_serve.then(|| DEADLINE_TIMEOUTS * timeout_us(plan)),
        )
    };
    // If a bug is planted in the engine, it is active as long as this guard lives.
    let _mutant_guard = options.mutant.and_then(|mutant| mutant.broken());
    let _limits = setup.limits.apply();
    let run = |checks_causes, sink: Option<&TraceSink>| {
        let mut run = ProtocolRun::new(protocol, plan, options, setup, checks_causes, memory);
        run.world.limit_trace(sink);
        if let Some(deadline_us) = deadline_us {
            run.check_availability(deadline_us);
        }
        run.states = collects_states.then(Box::default);
        world::run(&mut run);
        run.go_on_outside_fault_model();
        run.report()
    };
    if protocol.is_foreign {
        return run(false, sink);
    }
    run(true, sink).or_harm(|| {
        // The second run counts only if it fails, so its text must not reach the sink before that.
        let discard: TraceSink = std::sync::Arc::new(|_, _| {});
        let harm = run(false, sink.and(Some(&discard)));
        if matches!(harm.verdict, Verdict::Fail(_)) && harm.omitted_events() > 0 {
            return run(false, sink);
        }
        harm
    })
}

impl Members for ProtocolRun {
    type PerMachine = MemberState;
    type Event = ProtocolEvent;

    fn world(&self) -> &World<Self> {
        &self.world
    }

    fn world_mut(&mut self) -> &mut World<Self> {
        &mut self.world
    }

    fn message_of(event: &ProtocolEvent) -> Option<(Link, &'static str)> {
        match event {
            ProtocolEvent::Deliver(mail) => Some(((mail.from, mail.to), mail.kind())),
            _ => None,
        }
    }

    /// The ticks of such members are events of the queue.
    fn wake(&mut self) -> Woken {
        if self.count_event() {
            Woken::Nobody
        } else {
            Woken::Never
        }
    }

    fn handle(&mut self, event: ProtocolEvent) {
        if let Some(node) = event.machine()
            && let Some(until_us) = self.blocked_until_us(node)
        {
            // Delayed events keep their order, because the queue orders equal times by insertion.
            self.world.queue.push(until_us, SimEvent::Own(event));
            return;
        }
        match event {
            ProtocolEvent::Deliver(mail) => _ = self.deliver(mail),
            ProtocolEvent::Receive(link) => self.receive(link),
            ProtocolEvent::Connect => self.connect(),
            ProtocolEvent::PowerCut(node) => world::cut_power(self, node, None),
            ProtocolEvent::Process(node, incarnation, event) => {
                let machine = self.world.machine(node);
                if machine.member.incarnation == incarnation && !machine.is_down() {
                    self.resume(node, event);
                }
            }
            ProtocolEvent::Client { index, event } => self.handle_client(index, event),
            ProtocolEvent::Ask(pending) => self.attempt_ask(pending),
            ProtocolEvent::CheckAvailable => self.check_available(),
            ProtocolEvent::CheckConverged if self.has_left_fault_model() => {
                self.world.is_finished |= self.is_fork_over();
                // The queue must not run empty.
                self.world
                    .queue_in(timeout_us(&self.world.plan), ProtocolEvent::CheckConverged);
            }
            ProtocolEvent::CheckConverged => self.check_converged(),
        }
    }

    fn boot(&mut self, node: NodeId) {
        self.start_process(node);
    }

    fn stop(&mut self, node: NodeId, how: Stop) {
        // Disconnect the disk first, so that the process's destructors can't write to it.
        self.world.mark_down(node);
        let member = &mut self.world.machine(node).member;
        member.drop_process();
        member.busy_until_us = 0;
        // No unsynced writes will be left, which the next boot's recovery probe needs to know.
        member.settled |= how == Stop::PowerCut;
        if self.protocol.ordered {
            for peer in self.world.ids() {
                self.disconnect((node, peer));
            }
        }
    }

    /// The leader of the highest term, if there is a leader. In a protocol without one, a member
    /// that serves a client stands in for it, or else any that could.
    fn leader(&self) -> Option<NodeId> {
        if !self.protocol.has_leader {
            let can_serve = |id: &NodeId| {
                let is_up = |m: &Machine| m.id == *id && m.is_up();
                self.is_in_core(*id) && self.world.machines.iter().any(is_up)
            };
            let serving = self.clients.iter().filter_map(|client| client.leader);
            return serving.chain(self.world.ids()).find(can_serve);
        }
        let leaders = self.world.machines.iter().filter(|m| m.leads());
        leaders.max_by_key(|m| m.status.term).map(|m| m.id)
    }

    fn take_step(&mut self, step_index: usize) -> Option<StepNote> {
        matches!(
            self.world.plan.steps[step_index].action,
            Action::Reset { .. }
                | Action::KillAfter { .. }
                | Action::CrashOnAck { .. }
                | Action::Stall { .. }
                | Action::Preempt { .. }
                | Action::Flood { .. }
                | Action::Act { .. }
                | Action::Upgrade { .. }
        )
        .then(|| StepNote::Skipped("only for real programs".to_owned()))
    }

    fn take_step_on(&mut self, node: NodeId, step_index: usize) -> Option<StepNote> {
        self.apply_to_member(node, step_index)
    }

    fn after_step(&mut self) {
        self.report_faults();
    }

    fn move_disk_waits(&mut self, node: NodeId, end_us: &dyn Fn(u64) -> u64) {
        let member = &mut self.world.machine(node).member;
        let busy_until_us = member.busy_until_us;
        member.busy_until_us = end_us(busy_until_us);
        let waits_for_disk = |due_us: u64, event: &ProtocolEvent| match event {
            _ if due_us == busy_until_us && event.machine() == Some(node) => true,
            ProtocolEvent::Process(of, _, event) => {
                *of == node && !matches!(event, ProcessEvent::Tick)
            }
            _ => false,
        };
        self.world.queue.reschedule(|due_us, event| match event {
            SimEvent::Own(event) if waits_for_disk(due_us, event) => end_us(due_us),
            _ => due_us,
        });
    }

    /// `Heal::Nobody` also ends the run.
    fn end_faults(&mut self) {
        match self.world.plan.cluster.heal {
            Heal::Nobody => self.world.is_finished = true,
            Heal::All | Heal::Core => self.heal(),
        }
    }

    fn back_up(&mut self, step_id: u32) {
        self.copy_disks(step_id);
    }

    fn note_held(&mut self, link: Link, held_us: u64) {
        self.judge_send(link, held_us);
    }

    fn release_held(&mut self, hold: &Filter, sooner: &dyn Fn(u64) -> u64) {
        self.world.queue.reschedule(|due_us, event| match event {
            SimEvent::Own(ProtocolEvent::Receive(link)) if hold.links.contains(link) => {
                sooner(due_us)
            }
            SimEvent::Own(ProtocolEvent::Process(node, _, ProcessEvent::TaskStep(READ_TASK)))
                if due_us == hold.until_us && hold.holds_reads_of(*node) =>
            {
                sooner(due_us)
            }
            _ => due_us,
        });
        for link in &hold.links {
            self.advance_last_arrival(*link, sooner);
        }
    }

    #[inline(always)] // so that the event, which is large, is built in place
    fn record(&mut self, node: Option<NodeId>, event: TraceEvent) {
        let record = self.world.record_of(node, event);
        self.world.add_record(&record);
        if self.states.is_some() {
            self.observe_state(&record);
        }
    }
}

impl ProtocolRun {
    /// A run whose members are about to boot.
    fn new(
        protocol: &'static Protocol,
        plan: &Plan,
        options: &RunOptions,
        setup: NodeSetup,
        checks_causes: bool,
        memory: RunMemory,
    ) -> Self {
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
        if !protocol.is_foreign {
            checkers.check_repair(RepairCheck::new(plan.cluster.election_ticks.into()));
        }
        let traits = Traits {
            is_foreign: protocol.is_foreign,
            naming: Naming::Messages,
            waits_extend_plan: false,
        };
        let factory = (protocol.factory)(setup);
        let recorder = Recorder::new(options, Style::CLUSTER, checkers);
        let member_of = |id| MemberState::new(plan, id);
        let writers = u64::from(plan.workload.clients);
        let mut run = ProtocolRun {
            protocol,
            invariant: factory.invariant(),
            factory,
            setup,
            checks_causes,
            world: World::new(traits, recorder, plan, options, memory, member_of),
            streams: Streams::new(),
            clients: (1..=writers + u64::from(plan.workload.readers))
                .map(|id| Client::new(plan.seed, id, id > writers))
                .collect(),
            backups: BTreeMap::new(),
            states: None,
            outdated_outlooks: BTreeMap::new(),
            core: None,
            space_need: SpaceNeed::default(),
            length: Length::default(),
            events: Vec::new(),
            ops: Vec::new(),
            out: AnyOut::default(),
        };
        run.start();
        run
    }

    fn start(&mut self) {
        if let Some(walkthrough) = self.world.recorder.walkthrough() {
            for machine in self
                .world
                .machines
                .iter()
                .filter(|_| self.protocol.is_foreign)
            {
                walkthrough
                    .callers
                    .push((machine.id, Callers::of(&machine.disk)));
            }
        }
        self.record(None, TraceEvent::Members(self.initial_members()));
        // Steps are queued before the boots, so that a step at time 0 precedes them.
        self.world.queue_steps(/* from */ 0);
        for node in self.initial_members().voters {
            self.world.boot_in(node, 0);
        }
        for index in 0..self.clients.len() {
            let event = ClientEvent::Invoke;
            self.world
                .queue_in(CLIENTS_START_US, ProtocolEvent::Client { index, event });
        }
        if self.protocol.ordered {
            self.connect();
        }
        let heal_us = self.world.plan.cluster.duration_ms * 1000;
        self.world.queue.push(heal_us, SimEvent::Heal);
    }

    fn report(mut self) -> RunReport {
        if let Some(refusal) = self.world.refusal.take()
            && self.world.recorder.violation().is_none()
        {
            return RunReport::refused(self.world.plan, refusal);
        }
        self.world.recorder.raise("queue", self.world.queue_len_max); // one of the maxima in the report
        let checkers = self.world.recorder.checkers();
        let skipped = [
            ("availability", checkers.availability().is_none()),
            ("convergence", self.world.plan.cluster.heal == Heal::Nobody),
        ];
        let unchecked = skipped
            .iter()
            .filter(|(_, is_skipped)| *is_skipped && !self.protocol.is_foreign);
        RunReport {
            unchecked: unchecked.map(|(name, _)| *name).collect(),
            reached: self.states.map(|it| it.reached).unwrap_or_default(),
            ..self
                .world
                .recorder
                .into_report(self.world.plan, self.world.fs_ops, self.world.now_us)
        }
    }

    /// Queues an event for the process that runs on this machine now.
    fn queue_for(&mut self, node: NodeId, after_us: u64, event: ProcessEvent) {
        let incarnation = self.world.machine(node).member.incarnation;
        self.world
            .queue_in(after_us, ProtocolEvent::Process(node, incarnation, event));
    }

    fn initial_members(&self) -> Membership {
        Membership::of((1..=u64::from(self.world.plan.cluster.nodes)).map(NodeId))
    }

    /// If no protocol could have prevented the run's violation, the forks must still stay apart.
    fn go_on_outside_fault_model(&mut self) {
        if !self.world.plan.may_lose_data_silently() {
            return;
        }
        let violation = self
            .world
            .recorder
            .violation()
            .filter(|_| !self.world.recorder.is_overruled());
        let excuse =
            (self.repair().zip(violation)).and_then(|(check, violation)| check.excuse(violation));
        if let Some(act) = excuse.cloned()
            && self.watch_forks(&act)
        {
            self.world.recorder.leave_fault_model(act.cause, &act.what);
        }
    }

    /// Until when the machine handles no events, because it is paused or waits for its disk. The
    /// first event that a pause delays records the pause as a fault.
    fn blocked_until_us(&mut self, node: NodeId) -> Option<u64> {
        let now_us = self.world.now_us;
        let machine = self.world.machine(node);
        let (paused_until_us, busy_until_us) =
            (machine.paused_until_us, machine.member.busy_until_us);
        if paused_until_us > now_us {
            if !mem::replace(&mut machine.pause_recorded, true) {
                self.record(Some(node), TraceEvent::Fault { kind: "pause" });
            }
            return Some(paused_until_us);
        }
        (busy_until_us > now_us).then_some(busy_until_us)
    }
}
