//! The kernel's timers, which make old changes durable without a sync.
//!
//! The disk has no clock of its own. A caller that simulates time tells the disk when its operations
//! were made, and lets the old ones expire. The limits are the longest that Linux's defaults allow:
//!
//! | change | timer | limit |
//! |---|---|---|
//! | one that is in the journal, such as a rename | ext4's `commit`, 5 s | 6 s |
//! | the same | xfs's `xfssyncd_centisecs`, btrfs's `commit`, 30 s | 32 s |
//! | a dirty page | `dirty_expire_centisecs`, then the next `dirty_writeback_centisecs`, then a commit for its new blocks | 30 s + 5 s + the above |
//! | a page of a file that has replaced another | none, if the filesystem writes it at once | that of the journal |
//!
//! The kernel rounds its timers up. See `wb_check_old_data_flush` in Linux's `fs/fs-writeback.c`.
//! `disk/tests/data/write-back` measures the limits on real filesystems.

use std::collections::BTreeSet;

use super::SimFs;
use super::keep::OpId;
use super::profile::{Growth, MetadataLog, Profile, Tear};
use super::state::State;

const SECOND_US: u64 = 1_000_000;
const DIRTY_EXPIRE_US: u64 = 30 * SECOND_US;
/// The time between two rounds of the kernel's flusher.
pub const FLUSH_EVERY_US: u64 = 5 * SECOND_US;

/// The ages at which changes are durable without a sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgeLimits {
    pub journal_us: u64,
    pub data_us: u64,
}

impl AgeLimits {
    /// `None` for `posix-worst`, because POSIX has no such limit.
    pub fn of(profile: &Profile) -> Option<Self> {
        let journal_us = match (profile.log, profile.growth) {
            (MetadataLog::None, _) => return None,
            (_, Growth::InBlock | Growth::Journal) => 6 * SECOND_US,
            _ => 32 * SECOND_US,
        };
        let data_us = match profile.tear {
            Tear::Journal => journal_us,
            _ => DIRTY_EXPIRE_US + FLUSH_EVERY_US + journal_us,
        };
        Some(AgeLimits {
            journal_us,
            data_us,
        })
    }
}

/// When the operations since the last power cut were made. Each entry has the last operation of a time.
#[derive(Debug, Default)]
pub(super) struct OpTimes(Vec<(OpId, u64)>);

impl OpTimes {
    /// `op` has the number of its process, and not 0 for the latest.
    pub fn of(&self, op: OpId) -> Option<u64> {
        let later = self.0.partition_point(|(last, _)| *last < op);
        self.0.get(later).map(|(_, made_us)| *made_us)
    }

    fn last_older_than(&self, age_us: u64, now_us: u64) -> Option<OpId> {
        let old = (self.0).partition_point(|(_, made_us)| made_us + age_us <= now_us);
        Some(self.0[old.checked_sub(1)?].0)
    }
}

/// The two usual ways to replace the content of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    /// The file is truncated to nothing, written and closed.
    Truncation,
    /// The file is renamed over another.
    Rename { is_old_empty: bool },
}

impl Replacement {
    /// See `ext4_alloc_da_blocks`, `xfs_file_release`, `btrfs_release_file` and `btrfs_rename`. The first
    /// two do nothing unless a write waits for a block.
    fn is_written_early(
        self,
        profile: &Profile,
        has_delayed_blocks: impl FnOnce() -> bool,
    ) -> bool {
        match profile.log {
            MetadataLog::None => false,
            MetadataLog::File => self != Self::Rename { is_old_empty: true },
            MetadataLog::Whole if profile.growth == Growth::WithData => {
                self == Self::Truncation && has_delayed_blocks()
            }
            MetadataLog::Whole => profile.allocates_on_rename() && has_delayed_blocks(),
        }
    }
}

/// The write-back that a filesystem starts for a replaced file, without waiting for it.
#[derive(Debug)]
struct EarlyWrite {
    inode: u64,
    last: OpId,
    /// A close is no operation, so it gets the next time that the disk is told.
    began_us: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct EarlyWrites {
    /// The files that were truncated to nothing, and not closed since.
    pub truncated: BTreeSet<u64>,
    begun: Vec<EarlyWrite>,
}

impl EarlyWrites {
    fn date(&mut self, now_us: u64) {
        let latest = self.begun.iter_mut().rev();
        for write in latest.take_while(|write| write.began_us.is_none()) {
            write.began_us = Some(now_us);
        }
    }
}

impl State {
    fn latest_op(&self) -> OpId {
        OpId {
            boot: self.boot,
            n: self.mutations,
        }
    }

    pub(super) fn note_replacement(&mut self, inode: u64, how: Replacement) {
        let is_timed = !self.op_times.0.is_empty();
        if is_timed && how.is_written_early(&self.profile, || self.has_delayed_blocks(inode)) {
            let write = EarlyWrite {
                inode,
                last: self.latest_op(),
                began_us: None,
            };
            self.early_writes.begun.push(write);
        }
    }

    pub(super) fn note_close(&mut self, inode: u64) {
        if self.early_writes.truncated.remove(&inode) {
            self.note_replacement(inode, Replacement::Truncation);
        }
    }

    fn expire(&mut self, limits: AgeLimits, now_us: u64) {
        if let Some(last) = self.op_times.last_older_than(limits.journal_us, now_us) {
            match self.profile.log {
                MetadataLog::Whole => {
                    for volume in 0..self.volume_count() {
                        self.write_log_until(volume, last);
                    }
                }
                _ => self.persist_only_names(/* dir */ None, |pending| pending.op <= last),
            }
        }
        // The journal is further than this, so no length or block gets ahead of it.
        let begun = &mut self.early_writes.begun;
        let is_due = |began_us: u64| began_us + limits.journal_us <= now_us;
        let due = begun.partition_point(|write| write.began_us.is_some_and(is_due));
        for EarlyWrite { inode, last, .. } in Vec::from_iter(begun.drain(..due)) {
            if self.inodes.contains_key(&inode) {
                self.touch(inode).sync_until(last);
                self.after_sync(inode);
            }
        }
        if let Some(last) = self.op_times.last_older_than(limits.data_us, now_us) {
            for inode in self.pending_inodes() {
                self.touch(inode).sync_until(last);
                self.after_sync(inode);
            }
        }
        self.delete_unused();
    }
}

impl SimFs {
    /// The operations since the last call were made at this time, which never goes back.
    pub fn date_operations(&self, now_us: u64) {
        let mut state = self.disk.state();
        state.early_writes.date(now_us);
        let latest = state.latest_op();
        let times = &mut state.op_times.0;
        if latest.n > 0 && times.last().is_none_or(|(last, _)| *last < latest) {
            times.push((latest, now_us));
        }
    }

    /// Makes the dated changes durable that have reached their [`AgeLimits`], except for pages that a failed
    /// sync has marked as clean. This is not an operation, and meets no fault.
    pub fn expire_changes(&self, now_us: u64) {
        let mut state = self.disk.state();
        state.early_writes.date(now_us);
        let can_write = !state.power_lost && !state.refuses_changes();
        if let Some(limits) = AgeLimits::of(&state.profile).filter(|_| can_write) {
            state.expire(limits, now_us);
        }
    }
}
