//! Runs the members of a protocol: the engine, or a user's. A member's process is a value that the
//! world calls, and a kill drops it. After the faults, the members must *converge* on one state.

use std::mem;

use afterimage_disk::__private::Callers;
use afterimage_engine::NodeId;

use super::clients::{Client, ClientEvent};
use super::machine::Machine;
use super::members::{Hosted, Members, Stop, Traits, Woken};
use super::{SimEvent, World, timeout_us};
use crate::check::all::Checkers;
use crate::check::available::DEADLINE_TIMEOUTS;
use crate::check::repair::RepairCheck;
use crate::execute::recorder::Recorder;
use crate::model::member::erased::{AnyInvariant, MemberFactory};
use crate::model::memory::{RunMemory, TraceSink};
use crate::model::plan::{Heal, Naming, NodeKind, NodeSetup};
use crate::model::protocol::Protocol;
use crate::model::run_options::RunOptions;
use crate::model::trace::{Style, TraceEvent};
use crate::model::verdict::Verdict;
use crate::model::{Action, Outcome, Plan};

const CLIENTS_START_US: u64 = 100_000;

pub(super) struct ProtocolRun {
    pub protocol: &'static Protocol,
    pub factory: Box<dyn MemberFactory>,
    pub invariant: Option<AnyInvariant>,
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
        world.limit_trace(sink);
        if let Some(deadline_us) = deadline_us {
            world.check_availability(deadline_us);
        }
        world.states = collects_states.then(Box::default);
        world.run();
        world.go_on_outside_fault_model();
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

impl Members for Protocol {
    fn start(&self, world: &mut World) {
        if let Some(walkthrough) = world.recorder.walkthrough() {
            for machine in world.machines.iter().filter(|_| self.is_foreign) {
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
        if self.ordered {
            world.connect();
        }
        let heal_us = world.plan.cluster.duration_ms * 1000;
        world.queue.push(heal_us, SimEvent::Heal);
    }

    fn handle(&self, world: &mut World, event: SimEvent) {
        if let Some(node) = event.machine()
            && let Some(until_us) = world.blocked_until_us(node)
        {
            // Delayed events keep their order, because the queue orders equal times by insertion.
            world.queue.push(until_us, event);
            return;
        }
        match event {
            SimEvent::Deliver(mail) => _ = world.deliver(mail),
            SimEvent::Receive(link) => world.receive(link),
            SimEvent::Connect => world.connect(),
            SimEvent::Boot(node) => world.boot(node),
            SimEvent::PowerCut(node) => world.cut_power(node, None),
            SimEvent::Process(node, incarnation, event) => {
                let machine = world.machine(node);
                if machine.incarnation == incarnation && !machine.is_down() {
                    world.resume(node, event);
                }
            }
            SimEvent::Client { index, event } => world.handle_client(index, event),
            SimEvent::Ask(pending) => world.attempt_ask(pending),
            SimEvent::CheckAvailable => world.check_available(),
            SimEvent::CheckConverged if world.has_left_fault_model() => {
                world.is_finished |= world.is_fork_over();
                // The queue must not run empty.
                world.queue_in(timeout_us(&world.plan), SimEvent::CheckConverged);
            }
            SimEvent::CheckConverged => world.check_converged(),
            SimEvent::Step(_) | SimEvent::Followup(_) | SimEvent::Heal => {
                unreachable!("the world handles the plan")
            }
        }
    }

    /// The ticks of such members are events of the queue.
    fn wake(&self, world: &mut World) -> Woken {
        if world.count_event() {
            Woken::Nobody
        } else {
            Woken::Never
        }
    }

    fn stop(&self, world: &mut World, node: NodeId, _how: Stop) {
        // Disconnect the disk first, so that the process's destructors can't write to it.
        world.mark_down(node);
        world.machine(node).drop_process();
        if self.ordered {
            for peer in world.ids() {
                world.disconnect((node, peer));
            }
        }
    }

    fn await_recovery(&self, world: &mut World) {
        world.await_convergence();
    }

    /// The leader of the highest term, if there is a leader. In a protocol without one, a member
    /// that serves a client stands in for it, or else any that could.
    fn leader(&self, world: &World) -> Option<NodeId> {
        if !self.has_leader {
            let can_serve = |id: &NodeId| {
                let is_up = |m: &Machine| m.id == *id && m.is_up();
                world.is_in_core(*id) && world.machines.iter().any(is_up)
            };
            let serving = world.clients.iter().filter_map(|client| client.leader);
            return serving.chain(world.ids()).find(can_serve);
        }
        let leaders = world.machines.iter().filter(|m| m.leads());
        leaders.max_by_key(|m| m.status.term).map(|m| m.id)
    }

    fn why_skipped(&self, action: &Action) -> Option<&'static str> {
        matches!(
            action,
            Action::Reset { .. }
                | Action::KillAfter { .. }
                | Action::CrashOnAck { .. }
                | Action::Stall { .. }
                | Action::Act { .. }
                | Action::Upgrade { .. }
        )
        .then_some("only for real programs")
    }

    fn report(&self, mut world: World) -> Outcome {
        if let Some(refusal) = world.refusal.take()
            && world.recorder.violation().is_none()
        {
            return Outcome::refused(world.plan, refusal);
        }
        world.recorder.raise("queue", world.queue_len_max); // one of the maxima in the report
        let checkers = world.recorder.checkers();
        let skipped = [
            ("availability", checkers.availability().is_none()),
            ("repair", checkers.repair().is_none()),
            ("convergence", world.plan.cluster.heal == Heal::Nobody),
        ];
        let unchecked = skipped
            .iter()
            .filter(|(_, is_skipped)| *is_skipped && !self.is_foreign);
        Outcome {
            unchecked: unchecked.map(|(name, _)| *name).collect(),
            reached: world.states.map(|it| it.reached).unwrap_or_default(),
            ..world
                .recorder
                .into_report(world.plan, world.fs_ops, world.now_us)
        }
    }
}

impl World {
    /// A world whose members are about to boot.
    pub(super) fn new(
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
        if !protocol.is_foreign && setup.repairs() {
            checkers.check_repair(RepairCheck::new(plan.cluster.election_ticks.into()));
        }
        let traits = Traits {
            is_foreign: protocol.is_foreign,
            naming: Naming::Messages,
            waits_extend_plan: false,
        };
        let factory = (protocol.factory)(setup);
        let hosted = Hosted::Protocol(ProtocolRun {
            protocol,
            invariant: factory.invariant(),
            factory,
        });
        let recorder = Recorder::new(options, Style::CLUSTER, checkers);
        let mut world = World::idle(protocol, traits, hosted, recorder, plan, options, memory);
        world.setup = setup;
        world.checks_causes = checks_causes;
        let writers = u64::from(plan.workload.clients);
        world.clients = (1..=writers + u64::from(plan.workload.readers))
            .map(|id| Client::new(plan.seed, id, id > writers))
            .collect();
        protocol.start(&mut world);
        world
    }

    pub(super) fn protocol(&self) -> &'static Protocol {
        self.hosted.protocol().protocol
    }

    /// If no protocol could have prevented the run's violation, the forks must still stay apart.
    fn go_on_outside_fault_model(&mut self) {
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
}
