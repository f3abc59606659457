//! Collects what a run has left untested, and what it has tested. `model/gaps.rs` has their classes.

use std::path::PathBuf;

use afterimage_disk::disk::{Kind, SimFs};
use afterimage_sim::plan::{Action, Plan};

use super::guest::GuestState;
use super::guests::Guests;
use super::roster::Roster;
use super::surroundings::{ProgramWorld, hardware};
use crate::check::assertions::Assertions;
use crate::check::majority::MajorityWrites;
use crate::file::ClusterFile;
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

pub(super) fn aims_at_disks(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| {
        matches!(
            step.action,
            Action::Fail { .. }
                | Action::Full { .. }
                | Action::Crash { .. }
                | Action::CrashOnAck { .. }
        )
    })
}

pub(super) fn add_of_disks(gaps: &mut RunGaps, aims_at_disks: bool, guests: &Guests) {
    let has_written = guests.have_written();
    gaps.open_if(!has_written && aims_at_disks, GapKind::NoDataOnDisk);
    gaps.close_if(has_written, GapKind::NoDataOnDisk);
    gaps.open_if(!has_written && !aims_at_disks, GapKind::DiskUnused);
}

/// Finds the data that the plan's faults could not reach.
pub(super) fn add_of_containers(
    gaps: &mut RunGaps,
    plan: &Plan,
    aims_at_disks: bool,
    cluster: &ClusterFile,
    guests: &Guests,
) {
    let steps = &plan.steps;
    for (guest, command) in guests.iter().zip(&cluster.commands) {
        let synced = guest.machine.synced_dirs();
        if guest.role.is_node() && aims_at_disks {
            let is_outermost = |dir: &&PathBuf| {
                let mut above = dir.ancestors().skip(1);
                !above.any(|outer| synced.contains(outer))
            };
            for dir in synced.iter().filter(is_outermost).take(DIRS_MAX) {
                let dir = cluster.variables.mask(&dir.to_string_lossy());
                gaps.open(GapKind::SyncedOutside.of(excerpt(&dir, PATH_CHARS_MAX)));
            }
        } else if guest.role.is_helper() || guest.role.is_client() && !command.is_adapter {
            let has_volume = (command.image.iter()).any(|image| !image.data_dirs.is_empty());
            let is_store = guest.is_server && (!synced.is_empty() || has_saved_files(guest));
            gaps.open_if(
                (has_volume || is_store) && !command.declines_faults && !steps.is_empty(),
                GapKind::UnfaultedData.of(&cluster.host_of(guest.id).names[0]),
            );
        }
    }
}

/// Whether anything checks the data, and does so after the faults.
pub(super) fn add_of_checks(
    gaps: &mut RunGaps,
    cluster: &ClusterFile,
    guests: &Guests,
    assertions: &Assertions,
    has_tested_by_command: bool,
    first_fault_us: Option<u64>,
) {
    let clients = || guests.iter().filter(|guest| guest.role.is_client());
    let has_client = clients().any(GuestState::has_exchanged_data);
    let drives_itself = |guest: &GuestState| {
        guest.own_work.has_gone_on() && (guest.role.is_node() || guest.has_exchanged_data())
    };
    let has_workload = has_client || has_tested_by_command || guests.iter().any(drives_itself);
    let has_final_check =
        (guests.iter()).any(|guest| guest.role == GuestRole::Final && guest.last_data_us.is_some());
    let has_unreachable = assertions.has_declared_unreachable && has_client;
    let has_check = cluster.model.is_some()
        || assertions.can_fail && has_workload
        || has_unreachable
        || has_final_check;
    gaps.decide(!has_check, GapKind::NoWorkload);
    if has_check
        && cluster.model.is_none()
        && !has_final_check
        && let Some(fault_us) = first_fault_us
    {
        // Nothing shows when an `unreachable` was not reached, so the client's work stands for that.
        let answers_us = clients()
            .map(|client| client.last_data_us)
            .filter(|_| has_unreachable);
        let checked_us = answers_us.fold(assertions.checked_us, Option::max);
        gaps.decide(checked_us < Some(fault_us), GapKind::UncheckedFaults);
    }
}

pub(super) fn add_of_assertions(gaps: &mut RunGaps, guests: &Guests, assertions: &Assertions) {
    for name in &assertions.always {
        let is_evaluated = assertions.points[name];
        gaps.decide(!is_evaluated, GapKind::UnevaluatedAlways.of(name));
    }
    for guest in guests.iter() {
        // A kill may meet a program that flushes each line just before its first one.
        let gap = GapKind::UnflushedAssertions.of(guest.role);
        gaps.open_if(guest.machine.may_have_lost_assertions(), gap.clone());
        gaps.close_if(assertions.writers.contains(&guest.role), gap);
    }
    let has_dropped_points = assertions.has_dropped_points;
    gaps.open_if(has_dropped_points, GapKind::UncountedAssertions);
}

/// A loss shows only after a restart, if the run has one. `None` for a plan without steps.
pub(super) fn first_fault_to_check_us(plan: &Plan, guests: &Guests, ready_us: u64) -> Option<u64> {
    let first_ms = plan.steps.iter().map(|step| step.at_ms).min()?;
    Some((guests.first_restart_us()).unwrap_or(ready_us + first_ms * 1000))
}

/// The clients have made so many successful writes before the faults ended.
pub(super) fn add_of_writes(gaps: &mut RunGaps, world: &ProgramWorld, early_writes: u64) {
    let faulty_s = world.healed_us.unwrap_or(0) / 1_000_000;
    let is_sparse = faulty_s >= SPARSE_FROM_S && early_writes < faulty_s;
    gaps.open_if(is_sparse, GapKind::SparseWrites);
}

pub(super) fn add_of_absent_nodes(gaps: &mut RunGaps, world: &ProgramWorld, roster: &Roster) {
    let required = roster.required(world);
    let is_silent = required.iter().any(|node| !hardware(world, *node).is_up());
    gaps.open_if(is_silent, GapKind::SilentNode);
    gaps.open_if(roster.is_damaged_node_down(world), GapKind::DamagedNodeDown);
}

pub(super) fn add_of_outages(gaps: &mut RunGaps, majority: &MajorityWrites) {
    let is_unproven = !majority.is_tested && majority.unproven_outage().is_some();
    gaps.open_if(is_unproven, GapKind::UnprovenOutage);
    gaps.close_if(majority.is_tested, GapKind::UnprovenOutage);
    gaps.open_if(!majority.is_tested && !is_unproven, GapKind::NoLongFault);
}
