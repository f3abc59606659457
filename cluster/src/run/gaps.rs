//! Collects what a run has left untested, and what it has tested. `model/gaps.rs` has their classes.

use std::path::PathBuf;

use afterimage_disk::disk::{Kind, SimFs};
use afterimage_history::__private::{DataModel, Isolation, Operations};
use afterimage_sim::__private::Action;

use super::ProgramRun;
use super::guests::GuestState;
use crate::model::{GapKind, GuestRole, RunGaps, excerpt};

/// A shorter run may be a single failover.
const SPARSE_FROM_S: u64 = 30;
/// A program may have a directory for each record.
const DIRS_MAX: usize = 3;
const PATH_CHARS_MAX: usize = 200;
/// What a container writes there is no data of its users.
const SCRATCH_DIRS: [&str; 7] = [
    "/etc",
    "/run",
    "/tmp",
    "/var/cache",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

/// Whether a machine that is no node has files in its data directory, or in its container.
fn has_saved_files(guest: &GuestState) -> bool {
    let mut entries = guest.unfaulted_disk.iter().flat_map(SimFs::entries);
    let is_scratch = |dir: &PathBuf| SCRATCH_DIRS.iter().any(|scratch| dir.starts_with(scratch));
    entries.any(|entry| matches!(entry.kind, Kind::File { len: 1.., .. }))
        || !guest.machine.written_dirs().iter().all(is_scratch)
}

impl ProgramRun {
    /// Call this after the machines are stopped, which shows the assertions that they had not flushed.
    pub(super) fn final_gaps(&self) -> RunGaps {
        let mut gaps = self.gaps.clone();
        if !self.world.is_finished {
            return gaps;
        }
        self.add_gaps_of_data(&mut gaps);
        self.add_gaps_of_containers(&mut gaps);
        self.add_gaps_of_checks(&mut gaps);
        self.add_gaps_of_assertions(&mut gaps);
        self.add_gaps_of_faults(&mut gaps);
        self.nodes.add_gaps(&mut gaps);
        self.actions.add_gaps(&mut gaps);
        if let Some(adapters) = &self.adapters {
            adapters.add_gaps(&mut gaps);
        }
        if let Some(composer) = &self.composer {
            gaps.extend(&composer.gaps);
        }
        if self.first_restart_us().is_some() {
            gaps.note_restart();
        }
        if let Some(majority) = &self.majority {
            let is_unproven = !majority.is_tested && majority.unproven_outage().is_some();
            gaps.open_if(is_unproven, GapKind::UnprovenOutage);
            gaps.close_if(majority.is_tested, GapKind::UnprovenOutage);
            gaps.open_if(!majority.is_tested && !is_unproven, GapKind::NoLongFault);
        }
        gaps
    }

    fn aims_at_disks(&self) -> bool {
        self.world.plan.steps.iter().any(|step| {
            matches!(
                step.action,
                Action::Fail { .. }
                    | Action::Full { .. }
                    | Action::Crash { .. }
                    | Action::CrashOnAck { .. }
            )
        })
    }

    fn add_gaps_of_data(&self, gaps: &mut RunGaps) {
        let aims_at_disks = self.aims_at_disks();
        gaps.open_if(!self.has_written && aims_at_disks, GapKind::NoDataOnDisk);
        gaps.close_if(self.has_written, GapKind::NoDataOnDisk);
        gaps.open_if(!self.has_written && !aims_at_disks, GapKind::DiskUnused);
        if !self.old_keys.is_empty() {
            let kind = match self.cluster.model {
                Some(DataModel::ListAppend(level)) if level < Isolation::StrictSerializable => {
                    GapKind::NoFinalRead
                }
                _ => GapKind::UnreadKeys,
            };
            gaps.decide(!self.unread_keys.is_empty(), kind);
        }
        let fetches = self
            .guests
            .iter()
            .filter_map(|guest| guest.client.has_fetched);
        if let Some(has_fetched) = fetches.max() {
            gaps.decide(!has_fetched, GapKind::CachedReads);
        }
        self.survivors.add_gaps(gaps);
        if let Operations::Collection(history) = &self.history.operations {
            gaps.decide(history.has_unseen_elements(), GapKind::UnknownDequeues);
        }
    }

    /// Finds the data that the plan's faults could not reach.
    fn add_gaps_of_containers(&self, gaps: &mut RunGaps) {
        let steps = &self.world.plan.steps;
        let aims_at_disks = self.aims_at_disks();
        for (guest, command) in self.guests.iter().zip(&self.cluster.commands) {
            let synced = guest.machine.synced_dirs();
            if guest.role.is_node() && aims_at_disks {
                let is_outermost = |dir: &&PathBuf| {
                    let mut above = dir.ancestors().skip(1);
                    !above.any(|outer| synced.contains(outer))
                };
                for dir in synced.iter().filter(is_outermost).take(DIRS_MAX) {
                    let dir = self.cluster.variables.mask(&dir.to_string_lossy());
                    gaps.open(GapKind::SyncedOutside.of(excerpt(&dir, PATH_CHARS_MAX)));
                }
            } else if guest.role.is_helper() || guest.role.is_client() && !command.is_adapter {
                let has_volume = (command.image.iter()).any(|image| !image.data_dirs.is_empty());
                let is_store = guest.is_server && (!synced.is_empty() || has_saved_files(guest));
                gaps.open_if(
                    (has_volume || is_store) && !command.declines_faults && !steps.is_empty(),
                    GapKind::UnfaultedData.of(&self.cluster.host_of(guest.id).names[0]),
                );
            }
        }
    }

    /// Whether anything checks the data, and does so after the faults.
    fn add_gaps_of_checks(&self, gaps: &mut RunGaps) {
        let clients = || self.guests.iter().filter(|guest| guest.role.is_client());
        let has_client = clients().any(GuestState::has_exchanged_data);
        let drives_itself = |guest: &GuestState| {
            guest.own_work.has_gone_on() && (guest.role.is_node() || guest.has_exchanged_data())
        };
        let has_workload =
            has_client || self.has_tested_by_command || self.guests.iter().any(drives_itself);
        let has_final_check = (self.guests.iter())
            .any(|guest| guest.role == GuestRole::Final && guest.last_data_us.is_some());
        let has_unreachable = self.assertions.has_declared_unreachable && has_client;
        let has_check = self.cluster.model.is_some()
            || self.assertions.can_fail && has_workload
            || has_unreachable
            || has_final_check;
        gaps.decide(!has_check, GapKind::NoWorkload);
        if has_check
            && self.cluster.model.is_none()
            && !has_final_check
            && let Some(fault_us) = self.first_fault_to_check_us()
        {
            // Nothing shows when an `unreachable` was not reached, so the client's work stands for that.
            let answers_us = clients()
                .map(|client| client.last_data_us)
                .filter(|_| has_unreachable);
            let checked_us = answers_us.fold(self.assertions.checked_us, Option::max);
            gaps.decide(checked_us < Some(fault_us), GapKind::UncheckedFaults);
        }
    }

    fn add_gaps_of_assertions(&self, gaps: &mut RunGaps) {
        for name in &self.assertions.always {
            let is_evaluated = self.assertions.points[name];
            gaps.decide(!is_evaluated, GapKind::UnevaluatedAlways.of(name));
        }
        for guest in &self.guests {
            // A kill may meet a program that flushes each line just before its first one.
            let gap = GapKind::UnflushedAssertions.of(guest.role);
            gaps.open_if(guest.machine.may_have_lost_assertions(), gap.clone());
            gaps.close_if(self.assertions.writers.contains(&guest.role), gap);
        }
        let has_dropped_points = self.assertions.has_dropped_points;
        gaps.open_if(has_dropped_points, GapKind::UncountedAssertions);
        gaps.open_if(self.readiness.is_setup_late, GapKind::LateSetup);
    }

    /// A loss shows only after a restart, if the run has one. `None` for a plan without steps.
    fn first_fault_to_check_us(&self) -> Option<u64> {
        let first_ms = self.world.plan.steps.iter().map(|step| step.at_ms).min()?;
        Some(
            self.first_restart_us()
                .unwrap_or(self.readiness.ready_us + first_ms * 1000),
        )
    }

    fn first_restart_us(&self) -> Option<u64> {
        self.guests
            .iter()
            .filter_map(|guest| guest.first_restart_us)
            .min()
    }

    fn add_gaps_of_faults(&self, gaps: &mut RunGaps) {
        let faulty_s = self.world.healed_us.unwrap_or(0) / 1_000_000;
        let is_sparse = faulty_s >= SPARSE_FROM_S && self.early_writes < faulty_s;
        gaps.open_if(
            is_sparse && self.cluster.model.is_some(),
            GapKind::SparseWrites,
        );
        gaps.open_if(self.has_been_stuck, GapKind::FaultsEndedEarly);
        let required = self.required_nodes();
        let mut machines = self.world.machines.iter();
        let is_silent = machines.any(|machine| required.contains(&machine.id) && !machine.is_up());
        gaps.open_if(is_silent, GapKind::SilentNode);
        gaps.open_if(self.is_damaged_node_down(), GapKind::DamagedNodeDown);
        let has_probe = self.cluster.machines.contains(&GuestRole::Probe);
        gaps.open_if(
            has_probe && self.probed_leader.is_none(),
            GapKind::LeaderUnnamed,
        );
    }
}
