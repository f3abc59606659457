//! Runs real programs as the members and the clients of the world.
//!
//! The network, the disks and the steps of the plan are the world's own. The plan's time begins when the
//! cluster is ready. Every machine has a `NodeId`, and those of the clients follow the nodes'.

mod actions;
mod adapter_lines;
mod adapters;
mod assertions;
mod composer;
mod containers;
mod copies;
mod early_acks;
mod early_end;
mod exits;
mod fit;
mod gaps;
mod guests;
mod halt;
mod health;
mod hub;
mod image_files;
mod jobs;
mod limits;
mod log;
mod log_excerpt;
mod machines;
mod packets;
mod padding;
mod quotes;
mod readiness;
mod recovery;
mod sites;
mod stalls;
mod standing;
mod startup;
mod steps;
mod templates;
mod test_commands;
mod verdict;
mod volumes;
mod workload;
mod write_back;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use afterimage_disk::__private::FateRow;
use afterimage_disk::disk::{Fates, Keep};
use afterimage_disk::rng::hash;
use afterimage_engine::NodeId;
use afterimage_guest::__private::{Layer, Program};
use afterimage_history::__private::{DataModel, LiveHistory};
use afterimage_history::Model;
use afterimage_sim::__private::external::world::{
    self, Duty, Link, Members, SimNet, Stop, Traits, Woken, World,
};
use afterimage_sim::__private::external::{Naming, Recorder, StepNote, TraceSink, report_progress};
use afterimage_sim::__private::{Action, Outcome, Plan, Refusal, RuleId, Runner};
use afterimage_sim::plan::Net;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::verdict::Verdict;

use self::actions::ActionQueue;
use self::adapters::Adapters;
use self::composer::Composer;
use self::early_acks::AckWatch;
use self::early_end::HistoryWatch;
use self::fit::{misfit, why_skipped};
use self::guests::GuestState;
use self::hub::Traffic;
use self::jobs::Jobs;
pub use self::machines::Machines;
use self::packets::Delivery;
use self::readiness::{Readiness, SetupEvent};
use self::recovery::{Stage, Suspect};
use self::startup::Startup;
use crate::check::assertions::Assertions;
use crate::check::majority::MajorityWrites;
use crate::check::nodes::{NodeService, ReadDuty};
use crate::check::service::{Service, Unserved};
use crate::check::survivors::Survivors;
use crate::check::wrong_read::Answerers;
use crate::file::ClusterFile;
use crate::model::{
    GapKind, GuestRole, Halt, LineKind, OldestLoss, ProgramFinding, ProgramTrace, RunGaps,
    RunSettings,
};

const REVIEW_EVERY_US: u64 = 20_000;

/// An event of the programs in the world's queue.
enum ProgramEvent {
    Deliver(Delivery),
    /// Looks at the limits and at the progress of the run.
    Review,
    /// The sync of a `synced_start`.
    SyncDisks,
    /// Cuts the power for a `crash_on_ack` step. The write was `invoked` in this line of the history.
    CrashOnAck {
        step_index: usize,
        invoked: usize,
    },
}

struct ProgramRun {
    world: World<Self>,
    cluster: Arc<ClusterFile>,
    /// What machines run for the runbook, in the order of its numbers.
    runbook_programs: Vec<Program>,
    /// What the new disk of each machine has.
    disk_files: Arc<Vec<Layer>>,
    guests: Vec<GuestState>,
    startup: Startup,
    jobs: Jobs,
    /// Present if test templates are the workload.
    composer: Option<Composer>,
    /// The links to and from clients, which have only latency.
    client_net: SimNet,
    /// It stays empty without a model.
    history: LiveHistory,
    history_watch: HistoryWatch,
    answerers: Answerers,
    adapters: Option<Adapters>,
    assertions: Assertions,
    traffic: Traffic,
    ack_watch: AckWatch,
    stage: Stage,
    /// The node that the probe has named last.
    probed_leader: Option<NodeId>,
    /// The node that has acknowledged the latest write.
    last_writer: Option<NodeId>,
    /// The length of the history when the faults ended.
    healed_line: Option<usize>,
    /// The keys with an acknowledged write from before that, which no client has read since.
    unread_keys: BTreeSet<String>,
    /// The same, with those that were read.
    old_keys: BTreeSet<String>,
    survivors: Survivors,
    /// Those that have not ended the run.
    findings: Vec<ProgramFinding>,
    /// Those of the cluster file, and those that events have opened. `gaps.rs` adds the rest at the end.
    gaps: RunGaps,
    /// When all clients had been served again.
    served_us: Option<u64>,
    has_written: bool,
    /// A test command has ended on a node, or on a machine that talks to others.
    has_tested_by_command: bool,
    /// The faults have ended at the plan's `stuck_ms`.
    has_been_stuck: bool,
    /// The successful writes before the faults ended.
    early_writes: u64,
    /// False once the simulation or the history has gone wrong, so that a violation would prove nothing.
    is_trustworthy: bool,
    readiness: Readiness,
    oldest_losses: Vec<OldestLoss>,
    /// The bytes that were written since the memory was last checked.
    unchecked_bytes: u64,
    /// A run may take minutes, so a signal does not wait for its end.
    is_interrupted: fn() -> bool,
    service: Service,
    nodes: NodeService,
    /// The nodes that must each answer the final reads of adapters.
    readers: BTreeMap<NodeId, ReadDuty>,
    majority: Option<MajorityWrites>,
    actions: ActionQueue,
    /// Who was not served in time.
    unserved: Option<Unserved>,
    /// The run has ended because this has not succeeded.
    suspect: Option<Suspect>,
    halt: Halt,
    sites: sites::Sites,
    /// It stays empty unless a trace is asked for.
    trace: ProgramTrace,
    /// The run has reached the time of `halt`.
    is_halted: bool,
}

impl Machines {
    /// Carries out `plan` on this thread.
    pub fn run(
        &self,
        runner: &Runner,
        settings: &RunSettings,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> Outcome {
        if let Some(why) = misfit(&self.file, plan, options) {
            return Outcome::refused(plan.clone(), Refusal::of_setup(why, Vec::new()));
        }
        let run = |plan: &Plan, options: &RunOptions, sink: Option<&TraceSink>, halt: Halt| {
            let attempt = |setup_event| {
                let mut run = ProgramRun::new(self, plan, options, runner, setup_event);
                run.world.limit_trace(sink);
                run.prepare_halt(halt.clone());
                run.prepare_sites(settings.synced_site);
                run.start();
                world::run(&mut run);
                run
            };
            // A test command that starts too early may fail before any SDK is heard.
            let mut run = attempt(match self.test_commands[..] {
                [] => SetupEvent::Unknown,
                _ => self.setup_event(runner),
            });
            // A run that is halted early must be the beginning of the whole run.
            let may_hear_later = run.is_halted && run.stage != Stage::Starting;
            if run.readiness.needs_repeat
                || may_hear_later && self.setup_event(runner) == SetupEvent::Awaited
            {
                drop(run);
                run = attempt(self.setup_event(runner));
            }
            let suspect = run.suspect;
            (run.report(settings.focus.as_ref()), suspect)
        };
        let ((mut outcome, mut facts), suspect) = run(plan, options, sink, settings.halt.clone());
        // `keep=` names writes by their numbers, which change with the program.
        let tearing = |plan: &Plan| {
            let steps = plan.steps.iter().filter(|it| {
                it.action
                    .keep()
                    .is_some_and(|keep| *keep != Keep::default())
            });
            BTreeSet::from_iter(steps.map(|it| it.id))
        };
        if !tearing(plan).is_subset(&tearing(&outcome.resolved)) {
            facts.gaps.open(GapKind::KeepUnmatched);
        }
        if let Some(suspect) = suspect
            && outcome.rule() == Some(RuleId::ServesAgain)
            && !settings.is_failure_confirmed
        {
            let control = suspect.control_plan(plan);
            let ((calm, _), again) = run(&control, &RunOptions::default(), None, Halt::default());
            match calm.refusal {
                Some(Refusal::Interrupted) => {
                    return Outcome::refused(plan.clone(), Refusal::Interrupted);
                }
                Some(refusal) if again == Some(suspect) => {
                    outcome.refusal = Some(refusal);
                    (outcome.verdict, outcome.violation) = (Verdict::Vacuous, None);
                    facts.findings.retain(|it| it.exemption.is_some());
                }
                Some(other) => facts.gaps.open(GapKind::ControlUndecided.of(other)),
                None => {}
            }
        }
        outcome.annex = Some(Arc::new(facts));
        outcome
    }
}

fn only_latency(net: &Net) -> Net {
    Net {
        latency_us_min: net.latency_us_min,
        latency_us_max: net.latency_us_max,
        ..Net::default()
    }
}

impl Members for ProgramRun {
    type PerMachine = ();
    type Event = ProgramEvent;

    fn world(&self) -> &World<Self> {
        &self.world
    }

    fn world_mut(&mut self) -> &mut World<Self> {
        &mut self.world
    }

    fn message_of(event: &ProgramEvent) -> Option<(Link, &'static str)> {
        match event {
            ProgramEvent::Deliver(delivery) => Some((delivery.link, delivery.kind())),
            ProgramEvent::Review | ProgramEvent::SyncDisks | ProgramEvent::CrashOnAck { .. } => {
                None
            }
        }
    }

    /// An event goes first if it is due at the same time, so that a step after an `await` precedes the
    /// node's next system call.
    fn wake(&mut self) -> Woken {
        let guests = self.guests.iter();
        let next = guests.filter_map(|it| Some((it.wake_us?, it.id))).min();
        if self.halts_before(next.map(|(wake_us, _)| wake_us)) {
            return Woken::Never;
        }
        let Some((wake_us, id)) =
            next.filter(|(us, _)| Some(*us) < self.world.queue.next_time_us())
        else {
            return Woken::Nobody;
        };
        self.world.now_us = wake_us;
        self.run_guest(id);
        Woken::Member
    }

    fn handle(&mut self, event: ProgramEvent) {
        match event {
            ProgramEvent::Deliver(delivery) => return self.deliver_packet(&delivery),
            ProgramEvent::Review => {
                self.world.queue_in(REVIEW_EVERY_US, ProgramEvent::Review);
                self.age_excuses(REVIEW_EVERY_US);
                report_progress(self.world.now_us);
                self.review_write_back();
                self.review_memory();
                self.review_majority();
                self.review_startup();
                self.review_test_commands();
                self.review_history();
                self.review_progress();
                self.review_stage();
            }
            ProgramEvent::SyncDisks => self.sync_disks(),
            ProgramEvent::CrashOnAck {
                step_index,
                invoked,
            } => self.crash_on_ack(step_index, invoked),
        }
        self.after_step();
    }

    fn boot(&mut self, id: NodeId) {
        self.start_guest(id);
        self.after_step();
    }

    fn stop(&mut self, node: NodeId, how: Stop) {
        match how {
            Stop::Kill => self.kill_guest(node),
            Stop::PowerCut => self.power_off_guest(node),
        }
        self.world.mark_down(node);
        self.survivors.note_stop(self.history.lines);
        self.note_restart();
    }

    fn leader(&self) -> Option<NodeId> {
        self.guess_leader()
    }

    fn take_step(&mut self, step_index: usize) -> Option<StepNote> {
        match &self.world.plan.steps[step_index].action {
            Action::Act { .. } => Some(self.queue_action(step_index)),
            Action::CrashOnAck { .. } => Some(self.watch_acks(step_index)),
            Action::Mend { step } => self.release(*step),
            action => why_skipped(action).map(|why| StepNote::Skipped(why.to_owned())),
        }
    }

    fn take_step_on(&mut self, node: NodeId, step_index: usize) -> Option<StepNote> {
        // A reset or a jump of a clock leaves no other trace.
        self.restart_outage();
        self.take_program_step(node, step_index)
    }

    fn after_step(&mut self) {
        let (steps_begun, now_us) = (self.world.schedule.begun, self.world.now_us);
        if let Some(adapters) = &mut self.adapters {
            adapters.hurry(steps_begun, now_us);
        }
        self.advance_actions();
        for id in self.guest_ids(|_| true) {
            self.schedule_guest(id);
        }
    }

    fn move_disk_waits(&mut self, node: NodeId, end_us: &dyn Fn(u64) -> u64) {
        self.guest(node).machine.move_syncs(end_us);
    }

    fn cut_power_of_other_disks(&mut self, node: NodeId, fates: &Fates) -> Keep {
        self.cut_power_of_containers(node, fates)
    }

    fn note_fates(&mut self, node: NodeId, fates: &[FateRow]) {
        self.note_oldest_loss(node, fates);
    }

    fn end_faults(&mut self) {
        world::heal_network(self, |_| false);
        for node in Vec::from_iter(self.world.active()) {
            self.heal_program(node);
            world::heal_machine(self, node);
            world::restart_if_needed(self, node);
        }
        self.record(None, TraceEvent::Healed { core: None });
        self.finish_actions();
    }
}

impl ProgramRun {
    fn start(&mut self) {
        for spare in &self.cluster.runbook.spares {
            self.world.machine(*spare).duty = Duty::Spare;
        }
        for node in self.world.ids() {
            self.fill_new_disk(node);
        }
        for id in self.guest_ids(|role| role != GuestRole::Final) {
            let is_adapter = self.cluster.adapters.is_some() && self.guest(id).role.is_client();
            if !is_adapter || self.is_adapter(id) {
                self.plan_first_start(id);
            }
        }
        self.world.queue_in(REVIEW_EVERY_US, ProgramEvent::Review);
    }

    /// Ends the faults of a node that the world leaves in force.
    fn heal_program(&mut self, node: NodeId) {
        self.guest(node).machine.end_stalls();
        if self.world.plan.external.clocks_heal
            && mem::take(&mut self.world.machine(node).clock_ahead_ms) != 0
        {
            let text = || "(its clock is set right)".to_owned();
            self.trace_program(node, LineKind::Log, "log", text);
        }
    }

    fn guest(&mut self, id: NodeId) -> &mut GuestState {
        &mut self.guests[id.0 as usize - 1]
    }

    fn guest_ids(&mut self, wanted: impl Fn(GuestRole) -> bool) -> Vec<NodeId> {
        let guests = self.guests.iter();
        guests
            .filter(|it| wanted(it.role))
            .map(|it| it.id)
            .collect()
    }

    fn new(
        machines: &Machines,
        plan: &Plan,
        options: &RunOptions,
        runner: &Runner,
        setup_event: SetupEvent,
    ) -> Self {
        let (cluster, seed) = (&machines.file, plan.seed);
        let cpus = match plan.external.cpus {
            0 => 1 + (hash(&[seed]) % 2) as u32,
            cpus => cpus,
        };
        let traces_calls = options.trace == Some(Detail::Everything);
        let guests = cluster.machines.iter().enumerate().map(|(index, role)| {
            let id = NodeId(index as u64 + 1);
            let (mut machine, program) =
                machines.create(index, hash(&[seed, id.0]), cpus, traces_calls);
            machine.renew_container(plan.disk.profile);
            machine.stop_when(runner.is_interrupted);
            GuestState::new(id, *role, machine, program)
        });
        let nodes = cluster.machines.iter().filter(|role| role.is_node());
        let exempt =
            nodes.map(|role| cluster.model.is_none() || cluster.exempt_nodes.contains(role));
        let adapters = Adapters::new(cluster, plan);
        let roles = (1..).map(NodeId).zip(cluster.machines.iter().copied());
        let unasked = roles
            .clone()
            .filter(|(_, role)| cluster.unasked_nodes.contains(role));
        let service = match adapters.as_ref().and_then(|it| it.ids().next()) {
            Some(first) => Service::of_adapters(first),
            None => Service::new(roles.filter(|_| cluster.model.is_some())),
        };
        let traits = Traits {
            is_foreign: true,
            naming: Naming::Packets,
            // How long real programs let a plan wait is unknown.
            waits_extend_plan: true,
        };
        let recorder = Recorder::of_external_members(options);
        ProgramRun {
            world: World::new(traits, recorder, plan, options, runner.memory, |_| ()),
            cluster: cluster.clone(),
            runbook_programs: machines.runbook.clone(),
            trace: ProgramTrace::of_clients(cluster.machines[cluster.nodes() as usize..].to_vec()),
            disk_files: machines.disk_files.clone(),
            guests: guests.collect(),
            startup: Startup::default(),
            jobs: Jobs::default(),
            composer: Composer::new(
                &machines.test_commands,
                seed,
                cluster.recovery_limit_ms * 1000,
            ),
            client_net: SimNet::new(seed, only_latency(&plan.net)),
            history: LiveHistory::new(cluster.model.unwrap_or(DataModel::Linear(Model::Register))),
            history_watch: HistoryWatch::default(),
            answerers: Answerers::new(),
            adapters,
            assertions: Assertions::expecting(
                machines.test_commands.iter().map(templates::rule_name),
            ),
            traffic: Traffic::default(),
            ack_watch: AckWatch::default(),
            stage: Stage::Starting,
            probed_leader: None,
            last_writer: None,
            healed_line: None,
            unread_keys: BTreeSet::new(),
            old_keys: BTreeSet::new(),
            survivors: Survivors::default(),
            findings: Vec::new(),
            gaps: machines.gaps.clone(),
            served_us: None,
            has_written: false,
            has_tested_by_command: false,
            has_been_stuck: false,
            early_writes: 0,
            is_trustworthy: true,
            service,
            nodes: NodeService::new((1..).map(NodeId).zip(exempt)),
            majority: (cluster.available_within_ms)
                .map(|ms| MajorityWrites::new(ms, unasked.map(|(id, _)| id).collect())),
            readers: BTreeMap::new(),
            actions: ActionQueue::default(),
            readiness: Readiness::new(cluster, setup_event),
            oldest_losses: Vec::new(),
            unchecked_bytes: 0,
            is_interrupted: runner.is_interrupted,
            unserved: None,
            suspect: None,
            halt: Halt::default(),
            sites: sites::Sites::default(),
            is_halted: false,
        }
    }

    /// Ends the run without a verdict, and quotes the logs of these machines. If no fault can be the
    /// reason, other seeds would end in the same way.
    fn give_up(&mut self, why: String, machines: &[NodeId]) {
        let why = self.cluster.variables.mask(&why);
        let (log, is_setup) = (self.quote(machines), self.world.schedule.begun == 0);
        self.world
            .refusal
            .get_or_insert(Refusal::Untestable { why, log, is_setup });
    }

    /// What was found so far is dropped, because no repetition would end at the same point.
    fn interrupt(&mut self) {
        (self.world.refusal, self.is_trustworthy) = (Some(Refusal::Interrupted), false);
    }

    /// Like [`World::give_up`], for a mistake that no fault excuses.
    fn refuse_setup(&mut self, why: String, machines: &[NodeId]) {
        let why = self.cluster.variables.mask(&why);
        let log = self.quote(machines);
        self.world
            .refusal
            .get_or_insert(Refusal::of_setup(why, log));
    }

    fn quote(&mut self, machines: &[NodeId]) -> Vec<String> {
        let quote = |id: &NodeId| {
            let guest = self.guest(*id);
            guest.log.quote(guest.role, machines.len())
        };
        machines.iter().flat_map(quote).collect()
    }
}
