//! Moves the pending changes of one simulated file from the cache to the disk: all of them in a
//! sync, or some if the sync is torn or the filesystem only commits its journal.
//!
//! A *version* is the content that one operation gave one sector. A page is *clean* if the cache
//! considers it written. `ops.rs` and `commit.rs` decide what is synced when.

use std::collections::BTreeMap;

use super::image::{Sector, block_of};
use super::inode::{Frees, Inode, Length, Version, sectors_of};
use super::keep::OpId;

impl Inode {
    /// Makes data and length durable, except for versions whose sync failed.
    pub fn sync(&mut self) {
        if self.has_failed_versions {
            return self.sync_some(|_| true, /* with_len */ true);
        }
        for version in self.pending.take() {
            self.disk.set(version.sector, version.data);
        }
        self.sync_len();
    }

    fn sync_len(&mut self) {
        if let Some(last) = self.lengths.last() {
            self.disk_len = last.len;
            let lengths = self.lengths.take();
            self.free_reserved(&lengths);
        }
    }

    /// To be called when these lengths are durable: the blocks that they freed are no longer
    /// reserved (preallocated) on the disk. `reserved`, the cache's view, dropped them at once.
    pub fn free_reserved(&mut self, durable: &[Length]) {
        if self.reserved_on_disk.is_empty() {
            return;
        }
        let freed = durable.iter().map(|length| &length.freed);
        for blocks in freed.filter(|blocks| !blocks.is_empty()) {
            self.reserved_on_disk.remove(sectors_of(blocks));
        }
        // Some may have been reserved again since.
        self.reserved_on_disk.extend(self.reserved.iter().cloned());
    }

    /// Writes the latest version of the sectors for which `chosen` returns true. If `with_len` is
    /// true, it writes the length, too. An append may reach the disk without its length:
    /// `has_sectors_past_end` makes the file's hash ignore such bytes.
    pub fn sync_some(&mut self, mut chosen: impl FnMut(&Version) -> bool, with_len: bool) {
        self.has_sectors_past_end = true;
        let mut written = Vec::new();
        for latest in self.latest_versions().into_values() {
            let version = &self.pending[latest];
            if !version.sync_failed && chosen(version) {
                let sector = version.sector;
                self.disk.set(sector, version.data.clone());
                written.push(sector);
            }
        }
        self.drop_versions_of(&written);
        if with_len {
            self.sync_len();
        }
    }

    /// Forgets the pending versions of these sectors, which must be sorted.
    fn drop_versions_of(&mut self, sectors: &[u32]) {
        self.pending
            .retain(|version| sectors.binary_search(&version.sector).is_err());
        self.has_failed_versions = self.pending.iter().any(|version| version.sync_failed);
    }

    /// Makes durable what the operations up to `last` did to the file.
    pub fn sync_until(&mut self, last: OpId) {
        // Sets the later changes aside, syncs the others, and puts the later ones back.
        let mut pending = self.pending.take();
        let later = pending.split_off(pending.partition_point(|version| version.op <= last));
        let mut lengths = self.lengths.take();
        let later_lengths = lengths.split_off(lengths.partition_point(|length| length.op <= last));
        self.pending.extend(pending);
        self.lengths.extend(lengths);
        self.sync();
        self.pending.extend(later);
        self.lengths.extend(later_lengths);
        self.has_failed_versions = self.pending.iter().any(|version| version.sync_failed);
    }

    /// Makes the length `len` durable in a journal commit. It is that of `lengths[index]`, or less
    /// if the journal has only a part of that write: say 8192, of an append from 5000 to 10000.
    /// The freeing of blocks by this or an earlier operation becomes durable with it.
    pub fn persist_len(&mut self, index: usize, len: u64) {
        let op = self.lengths[index].op;
        let frees = self.frees();
        let mut lengths = self.lengths.take();
        self.disk_len = len;
        self.has_sectors_past_end = true;
        let is_complete = len == lengths[index].len;
        let mut later = lengths.split_off(index + usize::from(is_complete));
        if !is_complete {
            // The rest of the write's growth stays pending, and now starts at `len`.
            later[0].grew_from = len;
        }
        self.free_reserved(&lengths);
        self.lengths.extend(later);
        self.persist_frees(op, &frees);
    }

    /// Persists the changes by which the operations up to `op` freed blocks. The latest such change
    /// of a sector becomes durable, and replaces all its earlier versions.
    fn persist_frees(&mut self, op: OpId, frees: &Frees) {
        // `without_write`: the version comes from removing or moving bytes, as in a truncation.
        let is_freed = |version: &Version| {
            let block = block_of(version.sector);
            let mut freed = frees.iter().take_while(|(by, _)| *by <= op);
            version.without_write
                && version.op <= op
                && freed.any(|(_, blocks)| blocks.contains(&block))
        };
        let mut removals: BTreeMap<u32, (OpId, Sector)> = BTreeMap::new();
        for version in self.pending.iter().filter(|version| is_freed(version)) {
            removals.insert(version.sector, (version.op, version.data.clone()));
        }
        if removals.is_empty() {
            return;
        }
        self.pending.retain(|version| {
            removals
                .get(&version.sector)
                .is_none_or(|(removal, _)| version.op > *removal)
        });
        for (sector, (_, data)) in removals {
            self.disk.set(sector, data);
        }
    }

    /// Drops cached pages whose sync failed or whose sectors were damaged on the disk, so that
    /// reads show the disk again. Returns whether there were any.
    pub fn evict(&mut self) -> bool {
        let decayed = !self.hidden_damage.is_empty();
        self.show_decay();
        if !self.has_failed_versions {
            return decayed;
        }
        let mut evicted = Vec::new();
        for (sector, latest) in self.latest_versions() {
            if self.pending[latest].sync_failed {
                self.cache.set(sector, self.disk.get(sector).cloned());
                evicted.push(sector);
            }
        }
        self.drop_versions_of(&evicted);
        self.cache.truncate(self.cache_len, |_, _| ());
        // The disk may still have sectors past the end whose removal was lost.
        self.has_sectors_past_end = true;
        true
    }
}
