//! Runs the members of a protocol, to which [`Hooks`] add what is special about them.
//! A member's process is a value that the
//! simulator calls, and a kill drops it. After the faults, the members must *converge* on one state.

mod calls;
mod clients;
mod connections;
mod converge;

mod health;
mod hooks;

mod length;
mod lifecycle;

mod mail;
mod member_state;
mod observe;
mod operator;
mod own_rules;
mod process;
mod steps;
mod user;

use std::mem;

use afterimage_host::{Event, Membership, NodeId};

use self::calls::ProcessEvent;
use self::clients::ClientEvent;
use self::connections::Connections;
use self::length::Length;
use self::mail::Mail;
use self::operator::PendingAsk;
use crate::check::all::Checkers;
use crate::disk::OpRecord;
use crate::execute::recorder::Recorder;
use crate::execute::states::Watch;
use crate::execute::world::{self, Filter, Link, Members, SimEvent, Stop, Traits, Woken, World};
use crate::model::member::erased::{AnyInvariant, AnyOut, MemberFactory};
use crate::model::memory::RunMemory;
use crate::model::plan::{Heal, Naming};
use crate::model::protocol::Protocol;
use crate::model::run::RunOptions;
use crate::model::step_note::StepNote;
use crate::model::trace::{Style, TraceEvent};
use crate::model::{Action, Plan, RunReport};

pub use self::calls::WAKE_US;
pub use self::clients::{Clients, LAST_WRITERS};
pub use self::hooks::Hooks;
pub use self::member_state::{Machine, MemberState};
pub use self::process::{CallResult, Process};
pub use self::user::UserProtocol;

type ClusterWorld<H> = World<ProtocolRun<H>>;

/// An event of the members or their clients in the world's queue.
#[derive(Debug)]
pub enum ProtocolEvent<N> {
    Deliver(Mail<N>),
    /// The next message or notice of a connection arrives.
    Receive(Link),
    Connect,
    /// A power cut that is no step of the plan.
    PowerCut(NodeId),
    /// For one [`MemberState::incarnation`] of this node. It is ignored if that process has ended.
    Process(NodeId, u64, ProcessEvent),
    Client {
        /// The client's place among the [`Clients`].
        index: usize,
        event: ClientEvent,
    },
    /// The simulated operator retries a request, such as a membership change.
    Ask(PendingAsk),
    CheckAvailable,
    CheckConverged,
}

impl<N> ProtocolEvent<N> {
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

/// One run of a cluster.
pub struct ProtocolRun<H: Hooks> {
    protocol: Protocol,
    factory: Box<dyn MemberFactory>,
    invariant: Option<AnyInvariant>,
    pub hooks: H,
    pub world: World<Self>,
    connections: Connections<H::Note>,
    pub clients: Clients,

    /// Only in a search.
    states: Option<Box<Watch>>,

    /// With `Heal::Core`, the minimal quorum that is healed and must converge alone. `None`: all.
    pub core: Option<Vec<NodeId>>,

    length: Length,
    /// Buffers for what a call of a member produces. They are empty between calls, and reused.
    events: Vec<Event>,
    ops: Vec<OpRecord>,
    out: AnyOut,
}

impl<H: Hooks> Members for ProtocolRun<H> {
    type PerMachine = MemberState;
    type Event = ProtocolEvent<H::Note>;

    fn world(&self) -> &World<Self> {
        &self.world
    }

    fn world_mut(&mut self) -> &mut World<Self> {
        &mut self.world
    }

    fn message_of(event: &Self::Event) -> Option<(Link, &'static str)> {
        match event {
            ProtocolEvent::Deliver(mail) => Some(((mail.from, mail.to), mail.kind())),
            _ => None,
        }
    }

    /// The ticks of such members are events of the queue.
    fn wake(&mut self) -> Woken {
        if self.length.count_event(&mut self.world, &self.clients) {
            Woken::Nobody
        } else {
            Woken::Never
        }
    }

    fn handle(&mut self, event: Self::Event) {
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
            ProtocolEvent::Connect => self.connections.connect(&mut self.world),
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
            ProtocolEvent::CheckConverged if H::checks_convergence_itself(self) => {}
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
                self.connections.disconnect(&mut self.world, (node, peer));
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
            let serving = self.clients.supposed_leaders();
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
        let waits_for_disk = |due_us: u64, event: &Self::Event| match event {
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
        H::back_up(self, step_id);
    }

    fn note_held(&mut self, link: Link, held_us: u64) {
        H::note_for(self, link, held_us);
    }

    fn release_held(&mut self, hold: &Filter, sooner: &dyn Fn(u64) -> u64) {
        self.world.queue.reschedule(|due_us, event| match event {
            SimEvent::Own(ProtocolEvent::Receive(link)) if hold.links.contains(link) => {
                sooner(due_us)
            }
            SimEvent::Own(ProtocolEvent::Process(node, _, ProcessEvent::TaskStep(task)))
                if Some(*task) == H::READ_TASK
                    && due_us == hold.until_us
                    && hold.holds_reads_of(*node) =>
            {
                sooner(due_us)
            }
            _ => due_us,
        });
        for link in &hold.links {
            self.connections.advance_last_arrival(*link, sooner);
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

impl<H: Hooks> ProtocolRun<H> {
    /// A run whose members are about to boot.
    pub fn new(
        protocol: Protocol,
        factory: Box<dyn MemberFactory>,
        hooks: H,
        checkers: Checkers,
        plan: &Plan,
        options: &RunOptions,
        memory: RunMemory,
    ) -> Self {
        let traits = Traits {
            counts_clean_power_cuts: H::COUNTS_CLEAN_POWER_CUTS,
            naming: Naming::Messages,
            waits_extend_plan: false,
        };
        let recorder = Recorder::new(options, Style::CLUSTER, checkers, H::INSIGHT);
        let member_of = |id| MemberState::new(plan, id);

        let mut run = ProtocolRun {
            protocol,
            invariant: factory.invariant(),
            factory,
            hooks,
            world: World::new(traits, recorder, plan, options, memory, member_of),
            connections: Connections::default(),
            clients: Clients::new(plan, &protocol, H::pads_with_zeros(plan)),

            states: None,

            core: None,

            length: Length::default(),
            events: Vec::new(),
            ops: Vec::new(),
            out: AnyOut::default(),
        };
        run.start();
        run
    }

    fn start(&mut self) {
        self.record(None, TraceEvent::Members(self.initial_members()));
        // Steps are queued before the boots, so that a step at time 0 precedes them.
        self.world.queue_steps(/* from */ 0);
        for node in self.initial_members().voters {
            self.world.boot_in(node, 0);
        }
        self.clients.start(&mut self.world);
        if self.protocol.ordered {
            self.connections.connect(&mut self.world);
        }
        let heal_us = self.world.plan.cluster.duration_ms * 1000;
        self.world.queue.push(heal_us, SimEvent::Heal);
    }

    /// From now on, the abstract states of the run are collected for a search.
    pub fn collect_states(&mut self) {
        self.states = Some(Box::default());
    }

    pub fn collects_states(&self) -> bool {
        self.states.is_some()
    }

    pub fn report(mut self) -> RunReport {
        if let Some(refusal) = self.world.refusal.take()
            && self.world.recorder.violation().is_none()
        {
            return RunReport::refused(self.world.plan, refusal);
        }
        self.world.recorder.raise("queue", self.world.queue_len_max); // one of the maxima in the report
        RunReport {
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
