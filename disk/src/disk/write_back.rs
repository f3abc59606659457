//! Bounds the unsynced sectors of a disk: each costs memory and time at every crash point.
//!
//! The oldest changes of the files that have the most become one *batch* each, which a power cut
//! keeps or loses as a whole. A batch is applied to the file's `disk`, and stays pending as its first
//! `Length`, with the earlier content to go back to. Making it durable instead would commit the
//! journal, and hide the missing syncs before it. Each state that is left is a possible one.

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::SimFs;
use super::image::{Image, SECTOR, block_of};
use super::inode::{Inode, Length};
use super::keep::OpId;
use super::pending::FilePending;
use super::profile::{Profile, Tear};
use super::state::State;
use super::volumes::Volume;

/// What a file has if its batch is lost.
#[derive(Debug, Clone)]
pub(super) struct Undo {
    pub disk: Image,
    pub len: u64,
    /// As by [`Inode::disk_hash`].
    pub hash: u64,
}

impl Inode {
    pub fn batch(&self) -> Option<&Length> {
        self.lengths
            .iter()
            .next()
            .filter(|first| first.undo.is_some())
    }

    pub fn undo(&self) -> Option<&Arc<Undo>> {
        self.batch()?.undo.as_ref()
    }

    /// The content and the length that are left if all pending changes are lost.
    pub fn durable(&self) -> (&Image, u64) {
        let undo = self.undo().map(|undo| (&undo.disk, undo.len));
        undo.unwrap_or((&self.disk, self.disk_len))
    }

    /// Makes one batch of the changes up to `last`.
    fn write_back(&mut self, last: OpId, profile: &Profile) {
        let frees = self.frees();
        let lengths = || self.lengths.iter().take_while(|length| length.op <= last);
        let versions = || self.pending.iter().take_while(|version| version.op <= last);
        let mut logged = Vec::from_iter(lengths().filter_map(|length| length.logged_by));
        let is_logged = |length: &&Length| {
            let stages = length.stages(self, &frees, profile);
            stages.iter().any(|stage| stage.is_logged)
        };
        logged.extend(lengths().find(is_logged).map(|length| length.op));
        if profile.tear == Tear::Journal {
            logged.extend(versions().next().map(|version| version.op));
        }
        let needs_log = !logged.is_empty()
            || lengths().any(|length| length.changes)
            || !versions().all(|to| self.was_mapped(block_of(to.sector), to.op, &frees));
        let undo = self.undo().cloned().unwrap_or_else(|| {
            let (disk, len, hash) = (self.disk.clone(), self.disk_len, self.disk_hash());
            Arc::new(Undo { disk, len, hash })
        });
        self.sync_until(last);
        let later = self.lengths.take();
        self.lengths.push(Length {
            op: last,
            grew_from: self.disk_len,
            len: self.disk_len,
            freed: 0..0,
            changes: needs_log,
            logged_by: logged.into_iter().min(),
            undo: Some(undo),
        });
        self.lengths.extend(later);
    }
}

impl FilePending {
    /// Whether this one of the `lengths` persists only with the journal. Overwrites do without.
    pub fn needs_log(&self, length: usize) -> bool {
        length > 0 || !self.has_batch_in_place
    }

    /// The part of the journal that the file's batch has entries in.
    pub fn batch_in_log(&self) -> Option<RangeInclusive<OpId>> {
        let first = self.stages.first().filter(|_| self.has_batch)?.logged_by?;
        Some(first..=self.length_op(0))
    }
}

/// Where the durable journal ends if it has the operation `last`: not within a batch.
pub(super) fn past_batches(
    mut last: OpId,
    batches: impl Iterator<Item = RangeInclusive<OpId>>,
) -> OpId {
    let mut batches = Vec::from_iter(batches);
    batches.sort_unstable_by_key(|batch| *batch.start());
    for batch in batches {
        if batch.contains(&last) {
            last = *batch.end();
        }
    }
    last
}

impl State {
    /// Where a commit of the volume's journal ends if it needs the operation `last`.
    pub fn end_of_commit(&self, volume: Volume, last: OpId) -> OpId {
        if !self.has_written_back {
            return last;
        }
        let files = self
            .pending_files()
            .filter(|(_, file)| file.volume == volume);
        let batches = files.filter_map(|(_, file)| file.batch());
        past_batches(
            last,
            batches.filter_map(|batch| Some(batch.logged_by?..=batch.op)),
        )
    }

    fn pending_sectors(&self) -> usize {
        let files = self.pending_files();
        files.map(|(_, file)| file.pending.len()).sum()
    }

    /// The latest half of `sectors_max` always stays as it is.
    fn write_back(&mut self, sectors_max: usize) {
        if self.pending_sectors() <= sectors_max {
            return;
        }
        let versions = self
            .pending_files()
            .flat_map(|(_, file)| file.pending.iter());
        let mut ops = Vec::from_iter(versions.map(|version| Reverse(version.op)));
        let Reverse(first_kept) = *ops.select_nth_unstable(sectors_max / 2).1;
        let old = self.pending_files().filter_map(|(inode, file)| {
            let count = file.pending.partition_point(|to| to.op < first_kept);
            Some((
                Reverse(count),
                inode,
                file.pending[count.checked_sub(1)?].op,
            ))
        });
        let mut old = Vec::from_iter(old);
        old.sort_unstable();
        let mut left = ops.len();
        for (Reverse(count), inode, last) in old {
            if left <= sectors_max / 4 * 3 {
                break;
            }
            left -= count;
            let profile = self.profile;
            self.touch(inode).write_back(last, &profile);
            self.after_sync(inode);
            self.has_written_back = true;
        }
    }
}

impl SimFs {
    /// Does nothing unless more than `unsynced_max` bytes are unsynced.
    pub(crate) fn write_back(&self, unsynced_max: u64) {
        let sectors_max = usize::try_from(unsynced_max / SECTOR as u64).unwrap_or(usize::MAX);
        self.disk.state().write_back(sectors_max);
    }

    pub fn unsynced_bytes(&self) -> u64 {
        (self.disk.state().pending_sectors() * SECTOR) as u64
    }

    /// Whether a power cut at this moment keeps or loses some changes only together.
    pub fn has_batch(&self) -> bool {
        let state = self.disk.state();
        state.has_written_back
            && state
                .pending_files()
                .any(|(_, file)| file.batch().is_some())
    }

    /// Whether crash states are left out because of a recording's
    /// [`Detail::WriteBack`](crate::recording::Detail::WriteBack).
    pub fn has_written_back(&self) -> bool {
        self.disk.state().has_written_back
    }
}
