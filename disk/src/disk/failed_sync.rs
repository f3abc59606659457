//! What a failed sync does, by the rule of the profile: see [`FailedSync`].
//!
//! Everywhere, the file's dirty pages count as clean afterwards. A later sync persists the pending
//! length, but not their data. Each open handle reports the error once.
//!
//! A recorded program has had its answers already, from a real directory. So in a replay no later
//! call is refused, and a sector is reverted only when a write builds on it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::image::{BLOCK, SECTOR, block_of};
use super::inode::{Inode, Version};
use super::profile::FailedSync;
use super::state::State;
use super::{FaultKind, OpKind, OpenFile, SimFs};

impl State {
    pub fn fail_sync(&mut self, inode: u64) {
        let rule = self.profile.failed_sync();
        let file = self.touch(inode);
        file.mark_clean(rule);
        file.failed_syncs += 1;
        if rule == FailedSync::RevertsPages {
            file.revert(&(0..u64::MAX));
            file.pending.retain(|version| !version.sync_failed);
            file.has_failed_versions = false;
        }
    }

    pub fn aborts_journal(&self, kind: OpKind, fault: FaultKind) -> bool {
        fault == FaultKind::Eio
            && matches!(kind, OpKind::Sync | OpKind::SyncDir | OpKind::SyncAll)
            && self.profile.failed_sync() == FailedSync::AbortsJournal
    }

    pub fn count_refusal(&mut self) {
        self.refusals_left = self.refusals_left.map(|left| left.saturating_sub(1));
        self.is_journal_aborted &= self.refusals_left != Some(0);
    }
}

impl SimFs {
    /// An aborted journal takes changes again after it has refused this many.
    pub(crate) fn limit_refusals(&self, count: u32) {
        self.disk.state().refusals_left = Some(count);
    }
}

impl OpenFile {
    /// Repeats a failed sync of a recording.
    pub(crate) fn replay_failed_sync(&self) -> std::io::Result<()> {
        self.operate(OpKind::Sync, 0, 0, |disk, attempt| {
            let rule = disk.profile.failed_sync();
            disk.touch(self.inode).mark_clean(rule);
            attempt.injected = Some(FaultKind::Eio);
            Ok(())
        })
    }
}

impl Inode {
    pub fn mark_clean(&mut self, rule: FailedSync) {
        // On btrfs, a truncation changes the tree and needs no page.
        self.set_failed(|version| rule != FailedSync::RevertsPages || !version.without_write);
    }

    /// Decides what a write to these bytes saves of the data of a failed sync.
    pub fn before_write(&mut self, rule: FailedSync, bytes: Range<u64>) {
        if !self.has_failed_versions || bytes.is_empty() {
            return;
        }
        let covering = |size: u64| bytes.start / size..bytes.end.div_ceil(size);
        match rule {
            // The write's own version has all of the sector.
            FailedSync::KeepsSectors => (),
            FailedSync::KeepsPages | FailedSync::AbortsJournal => self.set_failed(|version| {
                version.sync_failed && !covering(BLOCK).contains(&block_of(version.sector).into())
            }),
            FailedSync::RevertsPages => self.revert(&covering(SECTOR as u64)),
        }
    }

    fn set_failed(&mut self, has_failed: impl Fn(&Version) -> bool) {
        let mut pending = self.pending.take();
        for version in &mut pending {
            version.sync_failed = has_failed(version);
        }
        self.has_failed_versions = pending.iter().any(|version| version.sync_failed);
        self.pending.extend(pending);
    }

    /// Takes the failed writes to these sectors out of the cache.
    fn revert(&mut self, sectors: &Range<u64>) {
        let mut contents = BTreeMap::new();
        let versions = self.pending.iter();
        for version in versions.filter(|version| sectors.contains(&version.sector.into())) {
            let durable = || self.disk.get(version.sector).cloned();
            let content = contents.entry(version.sector).or_insert_with(durable);
            if !version.sync_failed {
                content.clone_from(&version.data);
            }
        }
        for (sector, content) in contents {
            self.cache.set(sector, content);
        }
    }
}
