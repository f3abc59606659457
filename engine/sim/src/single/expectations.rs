//! In a single-store run, checks that each task (writer, cleaner, ...) really did its work.
//!
//! The checkers in `check` only compare what a store has with what it promised. They would accept a
//! store that promises nothing, or does nothing.
//!
//! A *ticket* is the number that the store gives each batch. The *reserve* is disk space that the
//! store holds back, so that it can still save a snapshot when the disk is full.

use std::path::Path;

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Report, Store, Ticket};
use afterimage_engine::{Error, Event, HardState, Index, Op, Step};
use afterimage_sim::check::{DiskDamage, StoreModel};
use afterimage_sim::disk::{FaultKind, OpKind, OpOutcome, OpRecord, SimFs};

use super::data::meta;
use super::{NODE, Single, WAIT_REPORTED_LATE};
use crate::check::on_disk::file_sizes::FileSizes;
use crate::check::on_disk::stored;
use crate::check::one_store::files;
use crate::driver::Task;
use crate::node::DIR;

/// What must hold once the writer has carried out a batch or a truncation.
#[derive(Default)]
pub(super) struct Expected {
    /// The index of the first entry of the batch, or of those that it may be written with.
    pub first: Option<Index>,
    /// The size of each of its entries.
    pub sizes: Vec<(Index, u64)>,
    /// All work up to this ticket must be durable.
    pub persisted: Ticket,
    /// All work up to this ticket must be written. It need not be synced.
    pub written: Ticket,
    /// The log must be durable up to here.
    pub durable: Option<Index>,
    /// No entry from here on may be left.
    pub ends_before: Option<Index>,
    pub hard_state: Option<HardState>,
}

impl Expected {
    pub fn changes_the_store(&self) -> bool {
        self.first.is_some() || self.ends_before.is_some() || self.hard_state.is_some()
    }

    /// The first unmet expectation, going by the store's own state and the events it `reported`.
    fn problem(&self, store: &Store, reported: &StoreModel) -> Option<String> {
        let (persisted, written, last) = (store.persisted(), store.written(), store.last_index());
        if persisted < self.persisted {
            return Some(format!(
                "the writer is done with batch {}, but has persisted only {persisted}",
                self.persisted
            ));
        }
        if written < self.written {
            return Some(format!(
                "the writer is done with batch {}, but has written only {written}",
                self.written
            ));
        }
        let (durable, reported_durable) = (store.durable_index(), reported.durable_index());
        if let Some(index) = self.durable
            && (durable != index || reported_durable != index)
        {
            return Some(format!(
                "the writer is done, and the log is durable up to {durable}, \
                 by its events up to {reported_durable}, instead of {index}"
            ));
        }
        if let Some(from) = self.ends_before
            && last >= from
        {
            return Some(format!(
                "the log still reaches {last} after a truncation from {from}"
            ));
        }
        let hard_state = self.hard_state?;
        let differs = store.hard_state() != hard_state || reported.hard_state() != hard_state;
        differs.then(|| "the writer is done, but the hard state differs".to_owned())
    }
}

impl Single {
    pub(super) fn expect_next_slot(&mut self, event: &Event) {
        if let (Event::HardStateDurable { .. }, Some(up)) = (event, &mut self.up)
            && self.recorder.model().node(NODE).disk_damage == DiskDamage::None
            && let Some(slot) = stored::newest_slot(&self.disk)
        {
            let before = std::mem::replace(&mut up.slot_sequence, slot.sequence);
            self.violate(files::check_next_slot(before, &slot));
        }
    }

    /// Checks the result of a batch, unless it still waits for space.
    pub(super) fn expect_written(&mut self, expected: &Expected) {
        let Some(up) = &mut self.up else { return };
        if !up.is_stalled() {
            let reported = &self.recorder.model().node(NODE).store;
            let problem = expected.problem(up.store(), reported);
            self.report_problem(problem);
        }
    }

    /// Called while the disk is full. Only a store that holds back its whole reserve at this time
    /// must be able to go on: `reserved` turns on the checks for that. They end with new space. An
    /// open or an I/O error of the reserve suspends them until it is whole again.
    pub(super) fn note_reserve(&mut self) {
        let status = self.up.as_ref().map(|up| up.store().status());
        let held = status.map_or(0, |status| status.reserved_bytes);
        let is_whole = held > 0 && held == self.plan.cluster.reserve_bytes;
        self.reserved = is_whole.then_some(held);
        // A store that restores its reserve sees a full disk in the free space, without a failed operation.
        self.found_disk_full |= self.has_reserve_failed;
    }

    /// On a full disk, and after an error of the reserve, the log may take entries only while the
    /// whole reserve is held back, unless they are the first after the snapshot. `has_failed`: an
    /// operation has failed during this batch, which must not wait for a reserve that has just failed.
    pub(super) fn expect_reserve(&mut self, expected: &Expected, has_failed: bool) {
        let (Some(up), Some(first)) = (&self.up, expected.first) else {
            return;
        };
        let (held, all) = (
            up.store().status().reserved_bytes,
            self.plan.cluster.reserve_bytes,
        );
        let must_restore = self.has_reserve_failed && self.opened_with_space && !has_failed;
        let snapshot_index = up.store().snapshot().map_or(Index(0), |s| s.last_index);
        let is_waiting_alone = up.is_stalled() && up.unfinished_snapshots() == 0;
        let may_take = held == all || first.prev() <= snapshot_index;
        if (self.reserved.is_some() || must_restore) && !up.is_stalled() && !may_take {
            let why = if must_restore {
                "the reserve has failed earlier"
            } else {
                "the disk is full"
            };
            self.expectation_failed(format!(
                "{why}, and the log took entry {first}: it must refuse while less than \
                 {all} bytes are reserved for a snapshot, and only {held} are"
            ));
        }
        if must_restore && is_waiting_alone {
            // Space that the file has beyond what the store knows of would never be lent.
            let on_disk = FileSizes::read(&self.disk).map(|files| files.bytes_of("reserve.tmp"));
            self.report_problem(on_disk.filter(|bytes| *bytes != held).map(|bytes| {
                format!("the log waits for space, and its reserve has {bytes} bytes, not {held}")
            }));
        }
        if held == all && !has_failed {
            self.has_reserve_failed = false;
            if self.is_space_limited {
                self.note_reserve();
            }
        }
    }

    /// An install must fail if the writer waits for space, which the install may have taken.
    pub(super) fn expect_install_to_end(&mut self) {
        if self
            .up
            .as_ref()
            .is_some_and(|up| up.driver.install.is_some())
            && self.step(Task::Install) == Some(Step::Stalled)
        {
            self.expectation_failed(
                "an install waits for a writer that waits for space".to_owned(),
            );
        }
    }

    /// If a snapshot of the whole log has freed space for a waiting batch, the tickets written so far.
    pub(super) fn way_out_of_full_disk(&self) -> Option<Ticket> {
        let (up, reserve) = (self.up.as_ref()?, self.reserved?);
        let (status, free) = (up.store().status(), up.fs.free_space(Path::new(DIR))?);
        let has_room =
            free >= reserve / 2 && status.reserved_bytes < reserve && up.background.is_empty();
        let is_covered = status.is_stalled
            && status.snapshot_index == status.durable_index
            && status.queued == 0;
        (has_room && is_covered).then(|| up.store().written())
    }

    /// A member's log may wait before any operation fails, to leave room for a snapshot.
    fn may_keep_room(&self) -> bool {
        let free = || (self.up.as_ref()).and_then(|up| up.fs.free_space(Path::new(DIR)));
        let is_short = |(free, files): (u64, FileSizes)| {
            is_short_of_room(free, files.bytes_of(""), self.plan.cluster.segment_bytes)
        };
        self.ledger.is_some()
            && self.is_space_limited
            && free()
                .zip(FileSizes::read(&self.disk))
                .is_some_and(is_short)
    }

    /// Follows a step of the writer, and returns whether it reports a wait that a lack of room explains.
    /// The writer decides to wait some steps before it says so, and space may return in between.
    fn waits_for_room(&mut self, step: Step) -> bool {
        let Some(up) = &mut self.up else { return false };
        let was_short = std::mem::take(&mut up.may_report_wait);
        if step == Step::Ran && up.step_may_precede_wait {
            let may_report_wait = was_short || self.may_keep_room();
            if let Some(up) = &mut self.up {
                up.may_report_wait = may_report_wait;
            }
        }
        if step != Step::Stalled {
            return false;
        }
        let is_short = self.may_keep_room();
        if was_short && !is_short {
            self.recorder.fault(WAIT_REPORTED_LATE);
        }
        was_short || is_short
    }

    pub(super) fn expect_done(&mut self, task: Task, step: Step) {
        let keeps_room = task == Task::Writer && self.waits_for_room(step);
        self.found_disk_full |= keeps_room;
        let Some(up) = &mut self.up else { return };
        let may_lack_space = keeps_room || (self.found_disk_full && self.attempt_may_fail);
        if task == Task::Writer && step != Step::Ran {
            // The next attempt begins.
            self.attempt_may_fail = self.is_space_limited || up.may_have_lent_reserve();
        }
        let problem = match (task, step) {
            (Task::Writer, Step::Stalled) if !may_lack_space => Some(format!(
                "{task:?} waits for space on a disk that is not full"
            )),
            (_, Step::Stalled) if !self.had_io_error && !keeps_room => {
                Some(format!("{task:?} was put off, and nothing has failed"))
            }
            // What was written before the batch must become durable all the same: then a snapshot
            // can cover it and free space.
            (Task::Writer, Step::Stalled) => {
                let unsynced = up.store().written().saturating_sub(up.store().persisted());
                (unsynced > 0).then(|| {
                    format!(
                        "a batch waits for space, and {unsynced} written before it wait with it"
                    )
                })
            }
            (Task::Writer, Step::Idle) => {
                let expected = Expected {
                    persisted: up.last_synced,
                    ..Expected::default()
                };
                expected.problem(up.store(), &self.recorder.model().node(NODE).store)
            }
            (Task::Save, Step::Idle) => up.save_upto.take().and_then(|upto| {
                let newest = up.store().snapshot().map_or(Index(0), |s| s.last_index);
                (newest < upto).then(|| format!("saved up to {upto}, and the newest is {newest}"))
            }),
            (Task::Reader, Step::Idle) => {
                let last = self.recorder.model().node(NODE).store.last_index();
                let (read, ended_early) = (up.next_read.prev(), up.next_read <= last);
                ended_early
                    .then(|| format!("a reader stopped at {read}, but the log reaches {last}"))
            }
            _ => None,
        };
        self.report_problem(problem);
        if step == Step::Idle {
            self.expect_within_options(task);
        }
    }

    /// A reader must return the entries of the log one after the other, without a gap.
    pub(super) fn expect_read(&mut self) {
        let Some(up) = &mut self.up else { return };
        let reported = &self.recorder.model().node(NODE).store;
        for entry in std::mem::take(&mut up.driver.read) {
            let (next, term, index) = (up.next_read, entry.term, entry.index);
            if index != next || !reported.may_be_read(entry.id()) {
                let problem = format!("a reader was given {term}/{index} for entry {next}");
                return self.expectation_failed(problem);
            }
            up.next_read = next.next();
        }
    }

    /// Whether this error only says that the log changed under a reader, which then just stops.
    /// That is legal if its last entry was replaced, or a leader's snapshot discarded the log below
    /// `discarded_below`. A purge beyond that should have waited for the reader, and fails the run.
    pub(super) fn ends_reader(&mut self, error: &Error) -> bool {
        let discarded_below = self.recorder.model().node(NODE).store.discarded_below();
        match error {
            Error::Replaced { .. } => true,
            Error::Purged { first } => {
                let problem = (*first > discarded_below)
                    .then(|| format!("the log was purged up to {first} while a reader needed it"));
                self.report_problem(problem);
                true
            }
            _ => false,
        }
    }

    /// The report must describe the store that the open returns.
    pub(super) fn expect_report(&mut self, report: &Report) {
        let Some(store) = self.up.as_ref().map(|up| up.store()) else {
            return;
        };
        let (hint, told, host) = (report.commit_hint, self.committed, self.plan.node.host);
        let given = store
            .snapshot()
            .map(|it| meta(it.last_index, it.last_term, host));
        let is_true = (report.first_index, report.last_index)
            == (store.first_index(), store.last_index())
            && report.hard_state == store.hard_state()
            && report.snapshot == given;
        self.report_problem(if hint > told {
            Some(format!("the commit hint is {hint}, it was told {told}"))
        } else if report.bad_hard_state_slot && host.strict_slots {
            Some(
                "the open accepts a bad slot of the hard state, although it was not asked to"
                    .to_owned(),
            )
        } else {
            (!is_true).then(|| "the report of the open differs from the store".to_owned())
        });
    }

    pub(super) fn expect_unchanged(&mut self, before: &SimFs) {
        if self.checks_causes {
            self.violate(files::check_refusal(before, &self.disk));
        }
    }

    pub(super) fn report_problem(&mut self, problem: Option<String>) {
        if let Some(problem) = problem {
            self.expectation_failed(problem);
        }
    }

    pub(super) fn expectation_failed(&mut self, problem: String) {
        self.recorder.fail_expectation(NODE, problem);
    }

    /// On a full disk a task must wait for space, not fail. It may fail only if it is unknown what
    /// the failed operation left on the disk, as with a sync or a rename. A snapshot may be given
    /// up, unless the reserve has space for it.
    pub(super) fn expect_to_wait(&mut self, task: Task, error: &Error) {
        let Error::Io { op, path, .. } = error else {
            return;
        };
        let name = path.file_name().and_then(|name| name.to_str());
        let in_doubt = match op {
            Op::Sync | Op::SyncDir | Op::Rename => true,
            // These writes go to the disk at once, so a part of them may be there.
            Op::Write => name.is_some_and(|name| {
                name == "hardstate" || (self.plan.disk.direct && name.starts_with("log-"))
            }),
            _ => false,
        };
        // Lack of space must not poison the store (make it fail until reopened), in any task.
        let is_poisoned = self.up.as_ref().is_some_and(|up| up.store().is_poisoned());
        // An error that the plan has armed strikes even in the space that the store has lent.
        let fits_reserve = self.up.as_ref().is_some_and(|up| {
            let has_lent = Some(up.store().status().reserved_bytes) < self.reserved;
            up.save_fits_reserve && !(has_lent && self.armed_enospc.caused(error))
        });
        let must_wait = matches!(task, Task::Writer | Task::Preallocator)
            || (task == Task::Save && fits_reserve && self.reserved.is_some());
        if !error.is_no_space() || in_doubt || !(is_poisoned || must_wait) {
            return;
        }
        let what = match task {
            Task::Save => "a snapshot is given up, although space is held back for it",
            _ => "the log fails where it could wait for space",
        };
        self.expectation_failed(format!("{what}: {error}"));
    }

    /// Called for each file operation. Failures excuse a store that later leaves work undone.
    pub(super) fn note_failure(&mut self, op: &OpRecord) {
        self.armed_enospc.count(op);
        self.found_disk_full |= op.outcome == OpOutcome::Injected(FaultKind::Enospc);
        if let OpOutcome::Injected(fault) = op.outcome {
            self.had_io_error = true;
            if fault != FaultKind::Short {
                // A full disk can only keep the reserve from growing.
                let is_full_disk = fault == FaultKind::Enospc && op.kind != OpKind::SetLen;
                if op.path.ends_with("reserve.tmp") && !is_full_disk {
                    self.reserved = None;
                    self.has_reserve_failed = true;
                    self.found_disk_full |= self.is_space_limited;
                }
                self.failed_ops += 1;
                self.attempt_may_fail = true;
                if let Some(up) = &mut self.up {
                    up.has_failed_operation = true;
                }
            }
        }
    }
}

/// A writer that has decided to wait only takes what it can for the reserve, and syncs its earlier groups.
pub(super) fn may_precede_wait(op: &OpRecord) -> bool {
    matches!(op.kind, OpKind::Sync | OpKind::SyncDir) || op.path.ends_with("reserve.tmp")
}

/// A log has no reason to wait while the free space would take a copy of all files, and two more segments.
fn is_short_of_room(free_bytes: u64, used_bytes: u64, segment_bytes: u64) -> bool {
    free_bytes < used_bytes + 2 * segment_bytes
}

#[cfg(test)]
mod tests {
    use super::is_short_of_room;

    #[test]
    fn a_log_may_wait_only_on_a_disk_that_is_about_half_full() {
        assert!(is_short_of_room(0, 0, 1024));
        assert!(is_short_of_room(12_047, 10_000, 1024));
        assert!(!is_short_of_room(12_048, 10_000, 1024));
    }
}
