//! Bounds the unsynced data of a disk, as a kernel does: each pending sector costs memory and time
//! at every crash point. The oldest data of the files that have the most becomes durable, as if
//! they had been synced back then. So each state that is left is a possible one, but some are gone.

use std::cmp::Reverse;

use super::SimFs;
use super::image::SECTOR;
use super::state::State;

impl State {
    fn pending_sectors(&self) -> usize {
        let files = self.pending_files();
        files.map(|(_, file)| file.pending.len()).sum()
    }

    /// The latest half of `sectors_max` always stays pending, so a missing sync still shows.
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
            self.sync_file_until(inode, last);
            self.has_written_back = true;
        }
        self.delete_unused();
    }
}

impl SimFs {
    /// Does nothing unless more than `unsynced_max` bytes are unsynced.
    pub(crate) fn write_back(&self, unsynced_max: u64) {
        let sectors_max = usize::try_from(unsynced_max / SECTOR as u64).unwrap_or(usize::MAX);
        self.disk.state().write_back(sectors_max);
    }

    pub(crate) fn unsynced_bytes(&self) -> u64 {
        (self.disk.state().pending_sectors() * SECTOR) as u64
    }

    /// Whether data became durable because of a recording's
    /// [`Detail::WriteBack`](crate::recording::Detail::WriteBack).
    pub fn has_written_back(&self) -> bool {
        self.disk.state().has_written_back
    }
}
