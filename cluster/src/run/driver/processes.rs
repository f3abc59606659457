//! Starts, runs and stops the programs.

use std::mem;

use afterimage_disk::disk::SimFs;
use afterimage_guest::{Event, GuestError};
use afterimage_host::NodeId;
use afterimage_sim::execute::world::{self, Members, ProcessState};
use afterimage_sim::plan::Milestone;
use afterimage_sim::trace::{Contents, TraceEvent};
use afterimage_sim::walkthrough::StepNote::Described;

use super::ProgramRun;
use crate::model::GuestRole;
use crate::run::adapters::Adapters;
use crate::run::guest::Turn;
use crate::run::stage::Stage;
use crate::run::{commits, stalls};

impl ProgramRun {
    /// Does nothing if the machine runs already, or must stay off.
    pub(super) fn start_guest(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        if self.guests[id].is_running() {
            return;
        }
        let command = self.operator.program_on(id);
        let Some(launch) = self.roster.launch(&self.world, &self.guests[id], command) else {
            return;
        };
        if let Some(step_index) = launch.upgrade_step {
            let note = Described(
                format!("n{id}: upgraded"),
                format!("n{id} starts with its `upgrade` command."),
            );
            self.record_fault(id, "upgrade", step_index, note);
        }
        let guest = &mut self.guests[id];
        let is_node = guest.role.is_node();
        guest.note_start(now_us);
        if is_node || command.is_some() {
            guest.log.clear();
        }
        let disk = if is_node {
            let incarnation = guest.starts;
            self.adapters.iter_mut().for_each(Adapters::note_restart);
            if incarnation > 1 && self.stage != Stage::Starting {
                guest.first_restart_us.get_or_insert(now_us);
            }
            self.world.machine(id).state = ProcessState::Booting;
            self.record(Some(id), TraceEvent::Boot { incarnation });
            self.world.machine(id).disk.clone()
        } else if let Some(disk) = &guest.unfaulted_disk
            && matches!(guest.role, GuestRole::Helper(_))
        {
            // Its restart policy has started it again.
            disk.kill();
            disk.clone()
        } else {
            guest.unfaulted_disk.insert(SimFs::new(0)).clone()
        };
        let started = self.guests[id].start_program(now_us, launch.program, &disk);
        self.unless_broken(id, started);
        if is_node && let Some(step_index) = self.world.machine(id).recovery_crashes.pop_front() {
            self.world.arm_crash(id, step_index);
        }
    }

    /// The machine has shown that its program works.
    pub(super) fn mark_up(&mut self, id: NodeId) {
        if self.guests[id].role.is_node() && self.world.machine(id).state == ProcessState::Booting {
            self.guests[id].has_sent_data = true;
            self.world.machine(id).state = ProcessState::Up;
            self.record(Some(id), TraceEvent::Up(Contents::default()));
        }
    }

    pub(super) fn kill_guest(&mut self, id: NodeId) {
        if self.guests[id].started_us.take().is_some() {
            let killed = self.guests[id].machine.kill(self.world.now_us);
            self.follow_stop(id, killed);
        }
    }

    pub(super) fn power_off_guest(&mut self, id: NodeId) {
        let now_us = self.world.now_us;
        let guest = &mut self.guests[id];
        guest.started_us = None;
        guest.last.power_cut_us = Some(now_us);
        let cut = guest.machine.cut_power(now_us);
        self.follow_stop(id, cut);
        self.guests[id].syncs.cut_power();
        self.sites.cut_power(id, now_us);
    }

    /// Stopping a machine ends its jobs, and writes its maps back.
    fn follow_stop(&mut self, id: NodeId, stopped: Result<(), GuestError>) {
        for number in self.jobs.numbers_on(id) {
            self.job_ended(number, None);
        }
        self.unless_broken(id, stopped);
        self.take_file_operations(id);
    }

    pub(super) fn stop_if_running(&mut self, node: NodeId) {
        if !self.world.machine(node).is_down() {
            world::end_process(self, node, TraceEvent::Killed);
        }
    }

    pub(super) fn schedule_guest(&mut self, id: NodeId) {
        let due_us = self
            .adapters
            .as_ref()
            .and_then(|adapters| adapters.due_us(id));
        let is_held_up = self.guests[id].schedule(&self.world, due_us);
        if is_held_up && !mem::replace(&mut self.world.machine(id).pause_recorded, true) {
            self.record(Some(id), TraceEvent::Fault { kind: "pause" });
        }
    }

    pub(super) fn run_guest(&mut self, id: NodeId) {
        self.guests[id].log.now_us = self.world.now_us;
        self.drive_adapter(id);
        self.take_turn(id, Turn::Run);
    }

    pub(super) fn take_turn(&mut self, id: NodeId, turn: Turn) {
        let ran = self.guests[id].take_turn(&self.world, turn);
        let ops = self.take_file_operations(id);
        self.sites
            .follow_turn(&self.world, &mut self.guests[id], &ops);
        let has_lost_power = !ops.is_empty() && self.world.machine(id).disk.crash_fired();
        if let Some(late) = stalls::take_late_thread(&self.world, &mut self.guests[id]) {
            self.record_fault(id, late.kind, late.step_index, late.note);
            (self.world).reach_milestone(Some(id), |awaited| awaited == Milestone::Stalls);
        }
        let events = self.unless_broken(id, ran).unwrap_or_default();
        stalls::follow_work(&mut self.guests[id], &ops, &events);
        let is_line = |event: &&Event| matches!(event, Event::Line(..));
        let lines = events.iter().filter(is_line).count() as u64;
        for event in events {
            if !(has_lost_power && needs_power(&event)) {
                self.handle_guest_event(id, event);
            }
        }
        if has_lost_power {
            let step_index = self.world.machine(id).armed_crash.take();
            world::cut_power(self, id, step_index);
        } else if !ops.is_empty() {
            self.kill_if_armed(id, &ops);
            commits::follow_syncs(&mut self.world, &self.cluster, id, &ops);
        }
        self.review_limits(id, lines, &ops);
        self.schedule_guest(id);
    }
}

/// Whether the event does not happen if the machine has lost power during its turn.
fn needs_power(event: &Event) -> bool {
    matches!(
        event,
        Event::Sent(_)
            | Event::Exited(_)
            | Event::Crashed(..)
            | Event::CaughtCrash(..)
            | Event::JobEnded(..)
    )
}
