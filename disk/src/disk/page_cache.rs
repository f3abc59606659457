//! What a simulated kernel needs to give programs the page cache of Linux.

use std::collections::BTreeSet;
use std::io;

use super::image::{BLOCK, start_of};
use super::{FaultKind, OpKind, OpenFile};

impl OpenFile {
    /// Like `write_at`, but a write that fails has no effect. One buffered `write` of Linux returns the
    /// count of the bytes that it has copied, and fails only if there are none. A library's `write_all`
    /// makes several, so `write_at` may fail halfway.
    pub fn write_buffered(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let len = bytes.len() as u64;
        self.operate(OpKind::Write, offset, len, |disk, attempt| {
            match attempt.fault {
                Some(fault @ (FaultKind::Eio | FaultKind::EioDone)) => Err(attempt.inject(fault)),
                _ => disk.write(attempt, self.inode, bytes, offset),
            }
        })
    }

    /// The offsets of the pages that a failed sync has marked as clean. No sync saves such a page until
    /// it is written again. This is not an operation, and meets no fault.
    pub fn pages_of_failed_syncs(&self) -> BTreeSet<u64> {
        let disk = self.disk.state();
        if !disk.is_live(self.epoch) || !disk.file(self.inode).has_failed_versions {
            return BTreeSet::new();
        }
        let inode = disk.file(self.inode);
        let latest = inode.latest_versions().into_iter();
        latest
            .filter(|(_, index)| inode.pending[*index].sync_failed)
            .map(|(sector, _)| start_of(sector) / BLOCK * BLOCK)
            .collect()
    }

    /// The length of a file. This is not an operation, and meets no fault.
    pub fn cached_len(&self) -> Option<u64> {
        let disk = self.disk.state();
        disk.is_live(self.epoch).then(|| disk.len(self.inode))
    }
}
