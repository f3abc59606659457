//! The sync of a part of a file: `msync`, and a write with `O_DSYNC` or `RWF_DSYNC`. The kernel
//! writes back the pages of the range, and commits the metadata that is needed to read them. Other
//! dirty pages of the file stay in the page cache.

use std::ops::Range;

use afterimage_fs::SyncMode;

use super::image::SECTOR;
use super::inode::Inode;
use super::profile::Tear;
use super::state::State;

/// What a sync writes, if that is not the whole file.
pub(super) struct PartialSync {
    pub sectors: Range<u32>,
    /// The length that is needed to read these sectors, as arguments of [`Inode::persist_len`].
    pub length: Option<(usize, u64)>,
}

impl State {
    /// `None` if a sync of these bytes is a sync of the file. It covers whole multiples of `unit`.
    pub fn partial_sync(&self, inode: u64, bytes: &Range<u64>, unit: u64) -> Option<PartialSync> {
        // `btrfs_sync_file` ignores the range. With `data=journal`, the commit has all the data.
        if matches!(self.profile.tear, Tear::Write | Tear::Journal) {
            return None;
        }
        let file = self.file(inode);
        let end = bytes.end.div_ceil(unit).saturating_mul(unit);
        let sector = |offset: u64| u32::try_from(offset / SECTOR as u64).unwrap_or(u32::MAX);
        let sectors = sector(bytes.start / unit * unit)..sector(end);
        let end = file.cache_len.min(end);
        let mut pending = file.pending.iter();
        if end == file.cache_len && pending.all(|to| sectors.contains(&to.sector)) {
            return None;
        }
        let length = file.length_reaching(end);
        Some(PartialSync { sectors, length })
    }

    pub fn sync_part(&mut self, inode: u64, mode: SyncMode, part: &PartialSync) {
        let commit = self.commit_of_sync(inode, mode, Some(part));
        let file = self.touch(inode);
        if let Some((index, len)) = part.length {
            file.persist_len(index, len);
        }
        file.sync_some(
            |version| part.sectors.contains(&version.sector),
            /* with_len */ false,
        );
        self.after_sync(inode);
        self.commit(commit, inode);
    }
}

impl Inode {
    /// The pending length that must be durable, so that no power cut leaves fewer than `end` bytes.
    fn length_reaching(&self, end: u64) -> Option<(usize, u64)> {
        let last_short = (0..self.lengths.len()).rfind(|index| self.lengths[*index].len < end);
        let index = match last_short {
            Some(short) => short + 1,
            None if self.disk_len < end && !self.lengths.is_empty() => 0,
            // The synced blocks build on the file's batch (`write_back.rs`).
            None if self.undo().is_some() => 0,
            None => return None,
        };
        // The last length is that of the cache, which is not short. So there is one at `index`.
        let length = &self.lengths[index];
        let was_set_at_once = length.grew_from == length.len;
        Some((index, if was_set_at_once { length.len } else { end }))
    }
}
