//! In a single-store run, checks that each task (writer, cleaner, ...) really did its work.
//!
//! The checkers in `check` only compare what a store has with what it promised. They would accept a
//! store that promises nothing, or does nothing.
//!
//! A *ticket* is the number that the store gives each batch. The *reserve* is disk space that the
//! store holds back, so that it can still save a snapshot when the disk is full.

use std::path::Path;

use afterimage_engine::inspect::{Inspector, Item, SegmentState};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Store, Ticket};
use afterimage_engine::{Error, HardState, Index, Op, Step};

use super::{DIR, NODE, Single};
use crate::check::{DiskDamage, StoreModel};
use crate::disk::{FaultKind, OpOutcome, OpRecord};
use crate::driver::Task;

/// What must hold once the writer has carried out a batch or a truncation.
#[derive(Default)]
pub(super) struct Expected {
    /// The index of the batch's first entry.
    pub first: Option<Index>,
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
    /// Checks the result of a batch, unless it still waits for space.
    pub(super) fn expect_written(&mut self, expected: &Expected) {
        let Some(up) = &mut self.up else { return };
        up.last_synced = up.last_synced.max(expected.persisted);
        if !up.is_stalled() {
            let reported = &self.recorder.model().node(NODE).store;
            let problem = expected.problem(up.store(), reported);
            self.report_problem(problem);
        }
    }

    /// Called when the disk becomes full. Only a store that holds back its whole reserve at this
    /// time must be able to go on: `reserved` turns on the checks for that. They end with an open,
    /// with new space, or when the plan arms an I/O error.
    pub(super) fn note_reserve(&mut self) {
        let status = self.up.as_ref().map(|up| up.store().status());
        let held = status.map_or(0, |status| status.reserved_bytes);
        let is_whole = held > 0 && held == self.plan.cluster.reserve_bytes;
        self.reserved = is_whole.then_some(held);
    }

    /// On a full disk, the log may take entries only while the whole reserve is held back, unless
    /// they are the first after the snapshot.
    pub(super) fn expect_reserve(&mut self, expected: &Expected) {
        let (Some(up), Some(all), Some(first)) = (&self.up, self.reserved, expected.first) else {
            return;
        };
        let held = up.store().status().reserved_bytes;
        let snapshot_index = up.store().snapshot().map_or(Index(0), |s| s.last_index);
        let may_take = held == all || first.prev() <= snapshot_index;
        let has_taken = !up.is_stalled();
        if has_taken && !may_take {
            self.expectation_failed(format!(
                "the disk is full, and the log took entry {first}: it must refuse while less than \
                 {all} bytes are reserved for a snapshot, and only {held} are"
            ));
        }
    }

    pub(super) fn expect_done(&mut self, task: Task, step: Step) {
        let Some(up) = &mut self.up else { return };
        let problem = match (task, step) {
            (Task::Writer, Step::Stalled) if !self.found_disk_full => Some(format!(
                "{task:?} waits for space on a disk that is not full"
            )),
            (_, Step::Stalled) if !self.had_io_error => {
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

    /// When the cleaner is done, no obsolete segment may be left: none that is no longer part of
    /// the log, and none that ends more than `trailing_entries` before the snapshot's last index.
    pub(super) fn expect_clean(&mut self) {
        let Some(up) = &self.up else { return };
        let disk_damage = self.recorder.model().node(NODE).disk_damage;
        // Garbage may stay if a task gave up after an I/O error. A segment with a bad header is
        // left for repair, and one that is being read must stay.
        if self.gave_up || disk_damage != DiskDamage::None || up.driver.reader.is_some() {
            return;
        }
        let snapshot_index = up.store().snapshot().map_or(0, |s| s.last_index.0);
        let trailing = self.plan.cluster.trailing_entries;
        let purged_upto = Index(snapshot_index.saturating_sub(trailing));
        // `until`: where the next segment takes over. `Hidden`: replaced by a newer segment.
        // `Dead`: discarded by an installed snapshot.
        let is_garbage = |state| match state {
            SegmentState::Live { until } => until.is_some_and(|next| next <= purged_upto),
            SegmentState::Hidden | SegmentState::Dead => true,
        };
        let mut garbage = None;
        let opened = Inspector::open(self.disk.fork().boot(), Path::new(DIR));
        let inspected = opened.and_then(|inspector| {
            inspector.dump(|item| {
                if let Item::Segment { segment, .. } = item
                    && is_garbage(segment.state)
                {
                    garbage = Some(segment.name.clone());
                }
                Ok::<(), Error>(())
            })
        });
        self.report_problem(match inspected {
            Ok(()) => garbage.map(|name| format!("the cleaner is done, and {name} is still there")),
            Err(e) => Some(format!("after the cleaner: {e}")),
        });
    }

    fn report_problem(&mut self, problem: Option<String>) {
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
        let fits_reserve = self.up.as_ref().is_some_and(|up| up.save_fits_reserve);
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
        self.found_disk_full |= op.outcome == OpOutcome::Injected(FaultKind::Enospc);
        self.had_io_error |= matches!(op.outcome, OpOutcome::Injected(_));
    }
}
