//! Connects the parts of a run with each other and with the world.
//!
//! The order of the records, of the queued events and of the random draws makes a run's digest, and it
//! is decided here. A part never calls another back, and never adds a record.

mod actions;
mod clients;
mod disks;
mod ends;
mod exits;
mod jobs;
mod network;
mod output;
mod processes;
mod report;
mod script;
mod stages;
mod steps;

use std::sync::Arc;

use afterimage_disk::disk::{FateRow, Fates, Keep, Profile};
use afterimage_host::NodeId;
use afterimage_sim::execute::world::{
    self, Duty, Link, Members, SimNet, Stop, Traits, Woken, World,
};
use afterimage_sim::execute::{Recorder, Runner, report_progress};
use afterimage_sim::plan::{Naming, Plan};
use afterimage_sim::run::{RunOptions, TraceSink};
use afterimage_sim::trace::TraceEvent;
use afterimage_sim::walkthrough::StepNote;

use super::Machines;
use super::adapters::Adapters;
use super::composer::Composer;
use super::early_acks::AckWatch;
use super::early_end::{HistoryWatch, ProgressWatch};
use super::findings::Findings;
use super::guests::Guests;
use super::halt::Halter;
use super::jobs::Jobs;
use super::leader::LeaderSigns;
use super::limits::Limits;
use super::losses::oldest_loss;
use super::operator::Operator;
use super::readiness::{Readiness, SetupEvent};
use super::recovery::{Recovery, Suspect};
use super::roster::Roster;
use super::script::Script;
use super::sites::Sites;
use super::stage::Stage;
use super::startup::Startup;
use super::surroundings::{ProgramEvent, ProgramWorld, REVIEW_EVERY_US, hardware, only_latency};
use super::test_commands::TestCommand;
use super::workload::Workload;
use crate::check::assertions::Assertions;
use crate::check::majority::MajorityWrites;
use crate::check::panics::Panic;
use crate::file::ClusterFile;
use crate::model::{
    GuestRole, LineKind, OldestLoss, ProgramLine, ProgramTrace, RunGaps, RunSettings,
};

pub(super) struct ProgramRun {
    // What is simulated.
    cluster: Arc<ClusterFile>,
    world: ProgramWorld,
    /// The links to and from clients, which have only latency.
    client_net: SimNet,
    guests: Guests,
    roster: Roster,
    jobs: Jobs,

    // What gives the programs work.
    adapters: Option<Adapters>,
    /// Present if test templates are the workload.
    composer: Option<Composer>,
    script: Option<Script>,
    operator: Operator,

    // How far the run has come.
    stage: Stage,
    startup: Startup,
    readiness: Readiness,
    recovery: Recovery,
    history_watch: HistoryWatch,
    progress_watch: ProgressWatch,
    limits: Limits,
    halter: Halter,

    // What aims the faults.
    leader_signs: LeaderSigns,
    ack_watch: AckWatch,

    // What checks the programs, and what the report is made from.
    workload: Workload,
    assertions: Assertions,
    majority: Option<MajorityWrites>,
    panic: Option<Panic>,
    findings: Findings,
    /// Those of the cluster file, and those that events have opened. The report adds the rest.
    gaps: RunGaps,
    oldest_losses: Vec<OldestLoss>,
    kept_by_profile: Option<String>,
    sites: Sites,
    /// It stays empty unless a trace is asked for.
    trace: ProgramTrace,
}

impl ProgramRun {
    pub fn new(
        machines: &Machines,
        runner: &Runner,
        settings: &RunSettings,
        plan: &Plan,
        options: &RunOptions,
        setup_event: SetupEvent,
    ) -> Self {
        let cluster = &machines.file;
        let traits = Traits {
            counts_clean_power_cuts: true,
            naming: Naming::Packets,
            // How long real programs let a plan wait is unknown.
            waits_extend_plan: true,
        };
        let recorder = Recorder::of_external_members(options);
        let world = World::new(traits, recorder, plan, options, runner.memory, |_| ());
        let mut guests = machines.create(plan, options, runner.is_interrupted);
        let adapters = Adapters::new(cluster, plan);
        let first_adapter = adapters.as_ref().and_then(|adapters| adapters.ids().next());
        let unasked = guests.ids(|role| cluster.unasked_nodes.contains(&role));
        let commands = &machines.test_commands;
        ProgramRun {
            cluster: cluster.clone(),
            client_net: SimNet::new(plan.seed, only_latency(&plan.net)),
            roster: Roster::new(cluster),
            jobs: Jobs::default(),
            adapters,
            composer: Composer::new(commands, plan.seed, cluster.recovery_limit_ms * 1000),
            script: Script::new(cluster, &guests),
            operator: Operator::new(cluster),
            stage: Stage::Starting,
            startup: Startup::new(cluster),
            readiness: Readiness::new(cluster, setup_event),
            recovery: Recovery::new(cluster),
            history_watch: HistoryWatch::default(),
            progress_watch: ProgressWatch::default(),
            limits: Limits::new(cluster.call_limit, runner.is_interrupted),
            halter: Halter::new(settings.halt.clone(), &mut guests),
            leader_signs: LeaderSigns::default(),
            ack_watch: AckWatch::default(),
            workload: Workload::new(cluster, first_adapter),
            assertions: Assertions::expecting(commands.iter().map(TestCommand::rule_name)),
            majority: (cluster.available_within_ms)
                .map(|ms| MajorityWrites::new(ms, unasked.into_iter().collect())),
            panic: None,
            findings: Findings::default(),
            gaps: machines.gaps.clone(),
            oldest_losses: Vec::new(),
            kept_by_profile: None,
            sites: Sites::new(
                settings.synced_place.clone(),
                world.recorder.has_walkthrough(),
                &mut guests,
            ),
            trace: ProgramTrace::of_clients(cluster.machines[cluster.nodes() as usize..].to_vec()),
            world,
            guests,
        }
    }

    /// Starts the machines, and runs to the end, to a halt or to the first violation.
    pub fn run(&mut self, sink: Option<&TraceSink>) {
        self.world.limit_trace(sink);
        for spare in &self.cluster.runbook.spares {
            self.world.machine(*spare).duty = Duty::Spare;
        }
        for node in self.world.ids() {
            self.fill_new_disk(node);
        }
        for id in self.guests.ids(|role| role != GuestRole::Final) {
            let could_be_adapter =
                self.cluster.adapters.is_some() && self.guests[id].role.is_client();
            let is_unused = could_be_adapter && !self.is_adapter(id);
            if !is_unused && self.startup.plan_first_start(id) {
                self.world.boot_in(id, 0);
            }
        }
        self.world.queue_in(REVIEW_EVERY_US, ProgramEvent::Review);
        world::run(self);
    }

    pub fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    pub fn suspect(&self) -> Option<Suspect> {
        self.recovery.suspect
    }

    pub fn is_halted_after_start(&self) -> bool {
        self.halter.is_halted && self.stage != Stage::Starting
    }

    fn review(&mut self) {
        self.world.queue_in(REVIEW_EVERY_US, ProgramEvent::Review);
        for node in self.world.ids() {
            let hardware = hardware(&self.world, node);
            (self.guests[node].excuses).age(hardware, self.world.now_us, REVIEW_EVERY_US);
        }
        report_progress(self.world.now_us);
        self.review_write_back();
        self.review_memory();
        self.review_majority();
        self.review_startup();
        self.review_test_commands();
        self.review_script();
        self.review_early_end();
        self.review_stage();
        self.report_panic();
    }

    /// The step at this place in the plan has taken effect on the node, some time after it began.
    fn record_fault(
        &mut self,
        node: NodeId,
        kind: &'static str,
        step_index: usize,
        note: StepNote,
    ) {
        self.record(Some(node), TraceEvent::Fault { kind });
        self.world.credit_step(step_index);
        self.record_step(step_index, note);
    }

    fn record_step(&mut self, step_index: usize, note: StepNote) {
        world::record_step(self, self.world.plan.steps[step_index].id, note);
    }

    fn trace_log(&mut self, id: NodeId, verb: &'static str, text: impl FnOnce() -> String) {
        self.trace_program(id, LineKind::Log, verb, text);
    }

    fn trace_program(
        &mut self,
        id: NodeId,
        kind: LineKind,
        verb: &'static str,
        text: impl FnOnce() -> String,
    ) {
        if self.world.recorder.has_walkthrough() {
            let (time_us, role) = (self.world.now_us, self.guests[id].role);
            let line = ProgramLine {
                time_us,
                role,
                kind,
                verb,
                text: self.cluster.variables.mask(&text()),
            };
            let events_before = self.world.recorder.add_external_line(&line.to_string());
            self.trace.push(events_before, line);
        }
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
            ProgramEvent::Deliver(delivery) => Some((delivery.link, delivery.segment.kind)),
            ProgramEvent::Review | ProgramEvent::SyncDisks | ProgramEvent::CrashOnAck { .. } => {
                None
            }
        }
    }

    /// An event goes first if it is due at the same time, so that a step after an `await` precedes the
    /// node's next system call.
    fn wake(&mut self) -> Woken {
        if let Some(halt_us) = self.halter.review(&self.world, &self.guests) {
            self.world.now_us = halt_us;
            return Woken::Never;
        }
        let next = self.guests.next_wake();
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
            ProgramEvent::Review => self.review(),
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
        self.workload.note_stop();
        self.adapters.iter_mut().for_each(Adapters::note_restart);
    }

    fn leader(&self) -> Option<NodeId> {
        let share_writes = self.workload.nodes.share_writes();
        self.leader_signs
            .guess(&self.cluster, &self.guests, share_writes)
    }

    fn take_step(&mut self, step_index: usize) -> Option<StepNote> {
        self.take_cluster_step(step_index)
    }

    fn take_step_on(&mut self, node: NodeId, step_index: usize) -> Option<StepNote> {
        // A reset or a jump of a clock leaves no other trace.
        self.majority.iter_mut().for_each(MajorityWrites::restart);
        self.take_node_step(node, step_index)
    }

    fn after_step(&mut self) {
        if let Some(adapters) = &mut self.adapters {
            adapters.hurry(self.world.schedule.begun, self.world.now_us);
        }
        self.advance_actions();
        for id in self.guests.ids(|_| true) {
            self.schedule_guest(id);
        }
    }

    fn move_disk_waits(&mut self, node: NodeId, end_us: &dyn Fn(u64) -> u64) {
        self.guests[node].machine.move_syncs(end_us);
    }

    fn cut_power_of_other_disks(&mut self, node: NodeId, fates: &Fates) -> Keep {
        self.cut_power_of_containers(node, fates)
    }

    fn note_fates(&mut self, node: NodeId, fates: &[FateRow]) {
        let loss = oldest_loss(&self.world, node, fates, self.readiness.ready_us);
        self.oldest_losses.extend(loss);
        let kept = (self.guests[node].unsynced_entries).cut_power(fates, self.world.now_us);
        if self.world.plan.disk.profile != Profile::POSIX_WORST {
            self.kept_by_profile = self.kept_by_profile.take().or(kept);
        }
    }

    fn end_faults(&mut self) {
        world::heal_network(self, |_| false);
        if let Some(script) = &self.script {
            script.keep_partitions(&mut self.world.net);
        }
        for node in Vec::from_iter(self.world.active()) {
            self.heal_program(node);
            world::heal_machine(self, node);
            world::restart_if_needed(self, node);
        }
        self.record(None, TraceEvent::Healed { core: None });
        self.heal_spares();
        self.operator.end_faults();
        self.advance_actions();
    }
}
