//! Checks that a single store keeps the limits of its options, and leaves no file behind.

use std::path::Path;

use afterimage_engine::inspect::{Inspector, Item, SegmentState};
use afterimage_engine::{Error, Index};
use afterimage_sim::check::DiskDamage;
use afterimage_sim::disk::{OpKind, OpRecord};
use afterimage_sim::plan::NODE;

use super::{Single, store_options};
use crate::check::on_disk::copies::names;
use crate::check::on_disk::stored;
use crate::check::one_store::options::{IdleTask, check_idle, check_roll};
use crate::driver::Task;
use crate::node::DIR;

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
        if std::mem::take(&mut up.begins_append) && self.checks_causes {
            self.violate(check_roll(op.offset, self.plan.cluster.segment_bytes));
        }
    }

    /// Called when a task has nothing left to do.
    pub(super) fn expect_within_options(&mut self, task: Task) {
        let Some(up) = self.up.as_ref().filter(|_| self.checks_causes) else {
            return;
        };
        let (status, options) = (up.store().status(), store_options(&self.plan));
        let is_undamaged = self.recorder.model().node(NODE).disk_damage == DiskDamage::None;
        let idle = match task {
            Task::Writer => IdleTask::Writer {
                unsynced_bytes: (up.entry_bytes.range(status.durable_index.next()..))
                    .filter(|(at, _)| **at <= status.last_index)
                    .map(|(_, bytes)| bytes)
                    .sum(),
                has_put_off_sync: up.store().persisted() < up.store().written()
                    && !self.had_io_error,
            },
            Task::Cleaner => IdleTask::Cleaner {
                log_start: up.mirror.start,
                is_member: self.ledger.is_some(),
                open_files: up.descriptors.count(),
                tasks_with_a_file: up.unfinished_snapshots()
                    + usize::from(up.driver.reader.is_some()),
            },
            Task::CommitHintWriter if options.commit_hint_every > 0 && is_undamaged => {
                IdleTask::HintWriter {
                    stored: stored::hint(&self.disk),
                    told: up.hinted,
                }
            }
            _ => return,
        };
        self.violate(check_idle(&idle, &status, up.is_stalled(), &options));
    }
}
