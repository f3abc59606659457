//! Checks that a single store keeps the limits of its options, and leaves no file behind.

use std::path::Path;

use afterimage_engine::inspect::{Inspector, Item, SegmentState};
use afterimage_engine::{Error, Index};

use super::{Single, store_options};
use crate::check::DiskDamage;
use crate::disk::{OpKind, OpRecord};
use crate::driver::Task;
use crate::engine::copies::names;
use crate::engine::{DIR, stored};
use crate::model::{Finding, RuleId};
use crate::plan::NODE;

/// Besides the pool and the tasks: the hard state, the hint, the reserve, `member`, the last and the next
/// segment, the snapshot, and two files of the audit's readers.
const OTHER_FILES: usize = 9;

impl Single {
    /// When the cleaner is done, no obsolete segment may be left: none that is no longer part of
    /// the log, and none that ends more than `trailing_entries` before the snapshot's last index.
    pub(super) fn expect_clean(&mut self) {
        let Some(up) = &self.up else { return };
        let disk_damage = self.recorder.model().node(NODE).disk_damage;
        // Garbage may stay while the cleaner retries. A segment with a bad header is
        // left for repair, and one that is being read must stay.
        if up.driver.has_work(Task::Cleaner)
            || disk_damage != DiskDamage::None
            || up.driver.reader.is_some()
            || up.is_stalled()
        {
            return;
        }
        let snapshot_index = up.store().snapshot().map_or(0, |s| s.last_index.0);
        let trailing = self.plan.cluster.trailing_entries;
        let mut purged_upto = Index(snapshot_index.saturating_sub(trailing));
        // With a reserve, a full disk must also get back the segment that ends with the snapshot.
        if self.checks_causes
            && trailing == 0
            && self.plan.cluster.reserve_bytes > 0
            && (1..up.store().durable_index().0).contains(&snapshot_index)
        {
            purged_upto = purged_upto.next();
        }
        let purged_upto = up
            .readers
            .pin()
            .map_or(purged_upto, |pin| pin.min(purged_upto));
        // `until`: where the next segment takes over. `Hidden`: replaced by a newer segment.
        // `Dead`: discarded by an installed snapshot.
        let is_garbage = |state| match state {
            SegmentState::Live { until } => until.is_some_and(|next| next <= purged_upto),
            SegmentState::Hidden | SegmentState::Dead => true,
        };
        let mut garbage = self.leaked_file();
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

    /// A temporary file that no task is using.
    fn leaked_file(&self) -> Option<String> {
        let (driver, names) = (&self.up.as_ref()?.driver, names(&self.disk));
        let is_preparing = self.up.as_ref()?.background.contains(&Task::Preallocator);
        let segments = usize::from(is_preparing || driver.store.status().is_prepared);
        let snapshots = self.up.as_ref()?.unfinished_snapshots();
        [
            ("segment-", segments),
            ("snapshot-", snapshots),
            ("hardstate-", 0),
        ]
        .into_iter()
        .find_map(|(kind, used)| {
            names
                .iter()
                .filter(|name| name.starts_with(kind))
                .nth(used)
                .cloned()
        })
    }

    /// Called for each file operation.
    pub(super) fn expect_roll(&mut self, op: &OpRecord) {
        let is_append = op.kind == OpKind::Write && op.path.contains("/log-");
        let Some(up) = self.up.as_mut().filter(|_| is_append) else {
            return;
        };
        if std::mem::take(&mut up.begins_append)
            && op.offset >= self.plan.cluster.segment_bytes
            && self.checks_causes
        {
            self.exceeds_options(format!(
                "a full segment gets further entries, at offset {}",
                op.offset
            ));
        }
    }

    /// Called when a task has nothing left to do.
    pub(super) fn expect_within_options(&mut self, task: Task) {
        let Some(up) = self.up.as_ref().filter(|_| self.checks_causes) else {
            return;
        };
        let (status, options) = (up.store().status(), store_options(&self.plan));
        let is_drained = status.durable_index == status.last_index && !up.is_stalled();
        let trail = Index((status.snapshot_index.0 + 1).saturating_sub(options.trailing_entries));
        let unsynced: u64 = up
            .entry_bytes
            .range(status.durable_index.next()..)
            .filter(|(at, _)| **at <= status.last_index)
            .map(|(_, bytes)| bytes)
            .sum();
        let tasks_with_a_file = up.unfinished_snapshots() + usize::from(up.driver.reader.is_some());
        let files_max = options.open_files.max(1) + OTHER_FILES + tasks_with_a_file;
        let problem = match task {
            Task::Writer
                if unsynced > options.unsynced_bytes
                    && up.store().persisted() < up.store().written()
                    && !self.had_io_error =>
            {
                format!("{unsynced} bytes stay unsynced")
            }
            Task::Writer if is_drained && status.cached_bytes > options.cache_bytes => {
                format!("the cache keeps {} bytes", status.cached_bytes)
            }
            // A member shortens its trail on a full disk.
            Task::Cleaner
                if status.first_index > trail.max(up.mirror.start) && self.ledger.is_none() =>
            {
                format!(
                    "the log begins at {}, and should trail from {trail}",
                    status.first_index
                )
            }
            Task::Cleaner if is_drained && up.descriptors.count() > files_max as u64 => {
                format!("{} files are open", up.descriptors.count())
            }
            Task::CommitHintWriter
                if options.commit_hint_every > 0
                    && self.recorder.model().node(NODE).disk_damage == DiskDamage::None
                    && stored::hint(&self.disk) + options.commit_hint_every
                        <= up.hinted.min(status.durable_index) =>
            {
                "the commit hint that is due is not written".to_owned()
            }
            _ => return,
        };
        self.exceeds_options(problem);
    }

    fn exceeds_options(&mut self, problem: String) {
        self.violate(Finding::new(RuleId::OptionsKept, problem));
    }
}
