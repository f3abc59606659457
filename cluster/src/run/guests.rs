//! Starts, runs and stops the programs.

use std::collections::BTreeSet;
use std::mem;
use std::os::unix::process::ExitStatusExt;

use afterimage_disk::__private::date_operations;
use afterimage_disk::disk::{OpKind, OpRecord, SimFs};
use afterimage_disk::rng::hash;
use afterimage_engine::NodeId;
use afterimage_guest::__private::{Conditions, Event, GuestError, Machine, Program, Stream};
use afterimage_sim::__private::external::world::{self, Members, ProcessState};
use afterimage_sim::trace::TraceEvent;

use super::ProgramRun;
use super::early_acks::Syncs;
use super::limits::CallBudget;
use super::log::LogTail;
use super::recovery::Stage;
use super::stalls::Stall;
use super::standing::Standing;
use super::workload::ClientState;
use crate::check::exits::{Excuse, name_of_mistake, reported_crash};
use crate::check::own_work::OwnWork;
use crate::model::{GapKind, GuestRole, LineKind, NodeTimes, ProgramLine, Start, excerpt};

/// The time until a program that may exit is started again. It grows with each start.
pub(super) const RESTART_US: u64 = 300_000;
const LINE_CHARS_MAX: usize = 600;

/// What a machine gets its turn for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Run,
    /// Only its kernel acts, and passes the stores into maps on to the disk.
    FlushMaps,
}

pub(super) struct GuestState {
    pub id: NodeId,
    pub role: GuestRole,
    pub machine: Machine,
    /// What the machine runs, unless the runbook chooses another program.
    own_program: Program,
    /// The number of the runbook's program for its next start.
    pub chosen_program: Option<usize>,
    pub wake_us: Option<u64>,
    /// When its program was started, if that is running.
    pub started_us: Option<u64>,
    pub starts: u64,
    /// When it was first started again during or after the faults.
    pub first_restart_us: Option<u64>,
    /// The data directory of a machine that is no node.
    pub unfaulted_disk: Option<SimFs>,
    pub last: NodeTimes,
    /// In any of its processes.
    pub has_sent_data: bool,
    /// Some of its data has arrived at another machine.
    pub has_reached_another: bool,
    /// When data of another machine last arrived.
    pub last_data_us: Option<u64>,
    pub own_work: OwnWork,
    /// When another machine last tried to connect to it.
    pub asked_us: Option<u64>,
    /// It had an open port at such a time.
    pub is_server: bool,
    pub excuse: Excuse,
    /// The IDs of the `full` steps that excuse an exit of the present process.
    pub full_steps: BTreeSet<u32>,
    pub syncs: Syncs,
    disk_draws: u64,
    /// The skew of the wall clock with which it ran last.
    clock_ahead_ms: i64,
    pub stall: Option<Stall>,
    pub standing: Standing,
    pub calls: CallBudget,
    pub log: LogTail,
    pub client: ClientState,
}

impl GuestState {
    pub fn has_exchanged_data(&self) -> bool {
        self.has_reached_another || self.last_data_us.is_some()
    }

    pub fn new(id: NodeId, role: GuestRole, machine: Machine, own_program: Program) -> Self {
        GuestState {
            id,
            role,
            machine,
            own_program,
            chosen_program: None,
            wake_us: None,
            started_us: None,
            starts: 0,
            first_restart_us: None,
            unfaulted_disk: None,
            last: NodeTimes::default(),
            has_sent_data: false,
            has_reached_another: false,
            last_data_us: None,
            own_work: OwnWork::default(),
            asked_us: None,
            is_server: false,
            excuse: Excuse::default(),
            full_steps: BTreeSet::new(),
            syncs: Syncs::default(),
            disk_draws: 0,
            clock_ahead_ms: 0,
            stall: None,
            standing: Standing::default(),
            calls: CallBudget::default(),
            log: LogTail::default(),
            client: ClientState::default(),
        }
    }
}

impl ProgramRun {
    pub(super) fn start_guest(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        if self.guest(id).started_us.is_some() || !self.prepare_start(id) {
            return;
        }
        let guest = self.guest(id);
        guest.started_us = Some(now_us);
        guest.excuse = Excuse::default();
        guest.full_steps.clear();
        guest.stall = None;
        guest.own_work.note_start();
        guest.syncs.has_received = false;
        guest.starts += 1;
        guest.last.start = Some(Start {
            role: guest.role,
            incarnation: guest.starts,
            at_us: now_us,
        });
        guest.calls.refill();
        let (incarnation, is_node) = (guest.starts, guest.role.is_node());
        let disk = if is_node {
            guest.log.clear();
            self.note_restart();
            if incarnation > 1 && self.stage != Stage::Starting {
                self.guest(id).first_restart_us.get_or_insert(now_us);
            }
            self.world.machine(id).state = ProcessState::Booting;
            self.record(Some(id), TraceEvent::Boot { incarnation });
            self.world.machine(id).disk.clone()
        } else {
            self.guest(id).unfaulted_disk.insert(SimFs::new(0)).clone()
        };
        let guest = &mut self.guests[id.0 as usize - 1];
        let of_runbook = guest
            .chosen_program
            .map(|number| &self.runbook_programs[number]);
        let program = of_runbook.unwrap_or(&guest.own_program);
        let started = guest.machine.start(now_us, program, &disk);
        self.unless_broken(id, started);
        if is_node && let Some(step_index) = self.world.machine(id).recovery_crashes.pop_front() {
            self.world.arm_crash(id, step_index);
        }
    }

    pub(super) fn kill_guest(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        if self.guest(id).started_us.take().is_some() {
            let killed = self.guest(id).machine.kill(now_us);
            self.lose_jobs(id);
            self.unless_broken(id, killed);
            self.take_file_operations(id);
        }
    }

    pub(super) fn power_off_guest(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        let guest = self.guest(id);
        guest.started_us = None;
        guest.last.power_cut_us = Some(now_us);
        let cut = guest.machine.cut_power(now_us);
        self.lose_jobs(id);
        self.unless_broken(id, cut);
        self.take_file_operations(id);
        self.guest(id).syncs.cut_power();
        self.sites.cut_power(id, now_us);
    }

    pub(super) fn unless_broken<T>(
        &mut self,
        id: NodeId,
        result: Result<T, GuestError>,
    ) -> Option<T> {
        if matches!(result, Err(GuestError::Interrupted)) {
            self.interrupt();
        }
        self.is_trustworthy &= result.is_ok();
        let role = self.guest(id).role;
        let why = |error| {
            excerpt(
                &format!("{role} can't be simulated: {error}"),
                2 * LINE_CHARS_MAX,
            )
        };
        result.map_err(|error| self.give_up(why(error), &[id])).ok()
    }

    pub(super) fn schedule_guest(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        let resumes_us = self
            .world
            .machines
            .get(id.0 as usize - 1)
            .map_or(0, |it| it.paused_until_us);
        let mut wake_us = self.guest(id).machine.next_wake_us(false);
        if resumes_us > now_us {
            let paused_us = self
                .guest(id)
                .machine
                .next_wake_us(true)
                .unwrap_or(u64::MAX)
                .min(resumes_us);
            if wake_us.is_some_and(|us| us < paused_us)
                && !mem::replace(&mut self.world.machine(id).pause_recorded, true)
            {
                self.record(Some(id), TraceEvent::Fault { kind: "pause" });
            }
            wake_us = Some(paused_us);
        }
        // A jump of the clock may end a wait for a date at once.
        let ahead_ms =
            (self.world.machines.get(id.0 as usize - 1)).map_or(0, |node| node.clock_ahead_ms);
        if ahead_ms != self.guest(id).clock_ahead_ms {
            wake_us = Some(now_us);
        }
        if self.guest(id).started_us.is_some() {
            let due_us = self.adapter_due_us(id);
            wake_us = wake_us.into_iter().chain(due_us).min();
        }
        self.guest(id).wake_us = wake_us.map(|us| us.max(now_us));
    }

    pub(super) fn run_guest(&mut self, id: NodeId) {
        self.guest(id).log.now_us = self.world.now_us;
        self.drive_adapter(id);
        self.take_turn(id, Turn::Run);
    }

    pub(super) fn take_turn(&mut self, id: NodeId, turn: Turn) {
        let (now_us, seed, timing) = (
            self.world.now_us,
            self.world.plan.seed,
            self.world.plan.disk.clone(),
        );
        let (is_paused, ahead_ms, factor) = match self.world.machines.get(id.0 as usize - 1) {
            Some(node) => (
                node.paused_until_us > now_us,
                node.clock_ahead_ms,
                node.slow_factor(),
            ),
            None => (false, 0, 1),
        };
        let guest = self.guest(id);
        if turn == Turn::Run {
            guest.clock_ahead_ms = ahead_ms;
        }
        // Other changes only reach the page cache, so a slow disk does not hold them up.
        let mut disk_us = |is_sync| {
            let (low, high) = if is_sync {
                (timing.sync_us_min * factor, timing.sync_us_max * factor)
            } else {
                (timing.op_us_min, timing.op_us_max)
            };
            guest.disk_draws += 1;
            low + hash(&[seed, id.0, guest.disk_draws]) % (high.saturating_sub(low) + 1)
        };
        let mut conditions = Conditions {
            is_paused,
            clock_ahead_ms: ahead_ms,
            disk_us: &mut disk_us,
        };
        let ran = match turn {
            Turn::Run => guest.machine.run(now_us, &mut conditions),
            Turn::FlushMaps => guest.machine.flush_maps().map(|()| Vec::new()),
        };
        let ops = self.take_file_operations(id);
        self.follow_sites(id, &ops);
        let has_lost_power = !ops.is_empty() && self.world.machine(id).disk.crash_fired();
        self.record_stall(id);
        let events = self.unless_broken(id, ran).unwrap_or_default();
        self.follow_work(id, &ops, &events);
        let is_line = |event: &&Event| matches!(event, Event::Line(..));
        let lines = events.iter().filter(is_line).count() as u64;
        for event in events {
            if !(has_lost_power
                && matches!(
                    event,
                    Event::Sent(_)
                        | Event::Exited(_)
                        | Event::Crashed(..)
                        | Event::CaughtCrash(..)
                        | Event::JobEnded(..)
                ))
            {
                self.handle_guest_event(id, event);
            }
        }
        if has_lost_power {
            let step_index = self.world.machine(id).armed_crash.take();
            world::cut_power(self, id, step_index);
        } else if !ops.is_empty() {
            self.kill_if_armed(id, &ops);
            self.note_syncs(id, &ops);
        }
        self.review_limits(id, lines, &ops);
        self.schedule_guest(id);
    }

    /// Records the latest operations of a node's disk. Stopping a machine writes its maps back.
    fn take_file_operations(&mut self, node: NodeId) -> Vec<OpRecord> {
        let machine = self.world.machines.get(node.0 as usize - 1);
        let ops = machine.map(|it| it.disk.take_ops()).unwrap_or_default();
        if let Some(machine) = machine.filter(|_| !ops.is_empty()) {
            date_operations(&machine.disk, self.world.now_us);
        }
        for op in ops.iter().cloned() {
            let is_opening = !self.world.machine(node).is_up() || self.stage == Stage::Starting;
            self.world.op_stats.count(is_opening, &op);
            self.world.fs_ops += 1;
            if op.kind == OpKind::Write {
                self.has_written = true;
                let now_us = self.world.now_us;
                self.guest(node).own_work.note_write(now_us);
            }
            let lines = self.history.lines;
            self.guest(node).excuse.follow(op.outcome);
            self.guest(node).syncs.follow(&op, lines);
            self.record(Some(node), TraceEvent::Disk(op));
        }
        ops
    }

    fn is_for_log(&mut self, id: NodeId, stream: Stream, line: &str) -> bool {
        match (stream, self.guest(id).role) {
            (Stream::Stdout, GuestRole::Client(_) | GuestRole::Final) => {
                self.guest(id).started_us.is_none() || !self.is_for_history(id, line)
            }
            (Stream::Stdout, role) => role != GuestRole::Probe,
            (stream, _) => matches!(stream, Stream::Stderr | Stream::Job(_)),
        }
    }

    fn handle_guest_event(&mut self, id: NodeId, mut event: Event) {
        // Some runtimes begin their output with a byte order mark.
        if let Event::Line(_, line) = &mut event
            && let Some(rest) = line.strip_prefix('\u{feff}')
        {
            *line = rest.to_owned();
        }
        // A mask could break a line that is parsed, so those are masked where they are quoted.
        if let Event::Line(stream, line) = &mut event
            && self.is_for_log(id, *stream, line)
        {
            *line = self.cluster.variables.mask(line);
        }
        // The last line of a killed client may be incomplete, so it goes to the log.
        let is_running = self.guest(id).started_us.is_some();
        match (event, self.guest(id).role) {
            (Event::Sent(packet), _) => self.send_packet(id, packet),
            (Event::Line(_, line), _) if line.trim().is_empty() => {}
            (Event::Line(Stream::Stdout, line), GuestRole::Client(_) | GuestRole::Final)
                if is_running && self.is_for_history(id, &line) =>
            {
                self.take_client_line(id, &line);
            }
            (Event::Line(stream @ (Stream::Assertions | Stream::AssertionFile), line), _) => {
                self.take_assertion(id, stream, &line);
            }
            (Event::Line(Stream::Stdout, line), GuestRole::Probe) => self.name_leader(id, &line),
            (Event::Line(Stream::Job(number), line), _) => {
                self.world.recorder.add_to_digest(&line);
                let line = self.jobs.note_line(number, excerpt(&line, LINE_CHARS_MAX));
                self.trace_program(id, LineKind::Log, "log", || line.clone());
                // A node's last words are those of its own program.
                if !self.guest(id).role.is_node() {
                    self.guest(id).log.push(line);
                }
            }
            (Event::JobEnded(number, status), _) => self.job_ended(number, Some(status)),
            (Event::Line(_, line), _) => {
                self.world.recorder.add_to_digest(&line);
                let line = excerpt(&line, LINE_CHARS_MAX);
                self.trace_program(id, LineKind::Log, "log", || line.clone());
                let crash = reported_crash(&line);
                self.guest(id).log.push(line.clone());
                self.check_for_corruption(id, &line);
                if let Some((signal, name)) = crash {
                    self.process_crashed(id, signal, &format!("{name}, by its log"));
                }
            }
            (Event::Diagnostic(text), _) => self.check_for_corruption(id, &text),
            (Event::Crashed(name, status), _) => {
                let how = format!("{}, {status}", excerpt(&name, LINE_CHARS_MAX));
                self.process_crashed(id, status.signal().unwrap_or_default(), &how);
            }
            (Event::CaughtCrash(name, signal), _) => {
                let (name, caught) = (excerpt(&name, LINE_CHARS_MAX), name_of_mistake(signal));
                self.process_crashed(id, signal, &format!("{name} has caught {caught}"));
            }
            (Event::Refused(name), _) => {
                let name = excerpt(&name, LINE_CHARS_MAX);
                self.trace_program(id, LineKind::Log, "refused", || name.clone());
                self.guest(id).log.refused_calls.insert(name);
            }
            (Event::UnwatchedStores, role) => self.gaps.open(GapKind::UnwatchedStores.of(role)),
            (Event::LargeMaps, role) => {
                self.gaps.open_if(role.is_node(), GapKind::LargeMaps);
            }
            (Event::Call(call), _) => {
                self.trace_program(id, LineKind::Log, "call", || excerpt(&call, LINE_CHARS_MAX));
            }
            (Event::Exited(status), _) if self.actions.program_on(id).is_some() => {
                self.command_exited(id, status);
            }
            (Event::Exited(status), GuestRole::Node(_)) => self.node_exited(id, status),
            (Event::Exited(status), GuestRole::Final) => self.final_exited(id, status),
            (Event::Exited(status), GuestRole::Ready) => self.ready_exited(id, status),
            (Event::Exited(status), role @ (GuestRole::Helper(_) | GuestRole::Setup(_))) => {
                self.support_exited(id, role, status);
            }
            (Event::Exited(status), _) if self.is_adapter(id) => {
                self.adapter_exited(id, status);
            }
            (Event::Exited(status), role) => {
                self.kill_guest(id);
                self.give_up(
                    format!("{role} has ended ({status}), but it must retry and keep running"),
                    &[id],
                );
            }
        }
    }

    pub(super) fn trace_program(
        &mut self,
        id: NodeId,
        kind: LineKind,
        verb: &'static str,
        text: impl FnOnce() -> String,
    ) {
        if self.world.recorder.has_walkthrough() {
            let (time_us, role) = (self.world.now_us, self.guest(id).role);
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

    pub(super) fn age_excuses(&mut self, by_us: u64) {
        for id in self.world.ids() {
            let full_steps = self.world.machine(id).full_steps.clone();
            if !full_steps.is_empty() {
                let guest = self.guest(id);
                guest.excuse.note_full_disk();
                guest.full_steps = full_steps;
            } else if self.world.now_us >= self.world.machine(id).paused_until_us
                && self.world.machine(id).slow_factor() == 1
            {
                let guest = self.guest(id);
                guest.excuse.age(by_us);
                if !guest.excuse.has_full_disk() {
                    guest.full_steps.clear();
                }
            }
        }
    }
}
