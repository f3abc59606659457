//! What a simulated kernel needs to give programs the page cache of Linux.

use std::collections::BTreeSet;
use std::io;

use super::image::{BLOCK, start_of};
use super::{FaultKind, OpKind, OpenFile};

/// Like `write_at`, but a write that fails has no effect. One buffered `write` of Linux returns the
/// count of the bytes that it has copied, and fails only if there are none. A library's `write_all`
/// makes several, so `write_at` may fail halfway.
pub fn write_buffered(file: &OpenFile, bytes: &[u8], offset: u64) -> io::Result<usize> {
    let len = bytes.len() as u64;
    file.operate(OpKind::Write, offset, len, |disk, attempt| {
        match attempt.fault {
            Some(fault @ (FaultKind::Eio | FaultKind::EioDone)) => Err(attempt.inject(fault)),
            _ => disk.write(attempt, file.inode, bytes, offset),
        }
    })
}

/// The offsets of the pages that a failed sync has marked as clean. No sync saves such a page until
/// it is written again. This is not an operation, and meets no fault.
pub fn pages_of_failed_syncs(file: &OpenFile) -> BTreeSet<u64> {
    let disk = file.disk.state();
    if !disk.is_live(file.epoch) || !disk.file(file.inode).has_failed_versions {
        return BTreeSet::new();
    }
    let inode = disk.file(file.inode);
    let latest = inode.latest_versions().into_iter();
    latest
        .filter(|(_, index)| inode.pending[*index].sync_failed)
        .map(|(sector, _)| start_of(sector) / BLOCK * BLOCK)
        .collect()
}

/// The length of a file. This is not an operation, and meets no fault.
pub fn cached_len(file: &OpenFile) -> Option<u64> {
    let disk = file.disk.state();
    disk.is_live(file.epoch).then(|| disk.len(file.inode))
}
