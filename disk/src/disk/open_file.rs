//! The simulated disk's implementation of `File`. Its operations go through `State::operate`, which
//! is where faults and crashes are injected.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use afterimage_fs::{File, Inode, SyncMode, take_requested_range, write_synchronously};
use rangemap::RangeSet;

use super::image::{BLOCK, SECTOR, start_of};
use super::operate::{Attempt, Call, On};
use super::process::SharedState;
use super::state::State;
use super::{Allocate, OpKind, Profile};

/// A file that a [`Process`](super::Process) has open.
#[derive(Debug)]
pub struct OpenFile {
    pub(super) disk: SharedState,
    /// The serial number of the opening process. Once that process has died, the handle fails.
    pub(super) epoch: u64,
    pub(super) inode: u64,
    /// Names the file in an operation's record if the inode no longer exists.
    pub(super) opened_as: Arc<str>,
    /// The file's count of failed syncs when this handle was opened or last synced. As on Linux,
    /// each handle reports a newer failure once.
    pub(super) seen_failures: Mutex<u64>,
}

impl OpenFile {
    /// The number of the file on its disk, as [`Entry::id`](super::Entry::id) has it.
    pub fn id(&self) -> u64 {
        self.inode
    }

    /// Like `fallocate`, in any of its modes. Fails with `InvalidInput` where ext4 and xfs do.
    pub fn allocate_as(&self, how: Allocate, offset: u64, len: u64) -> io::Result<()> {
        let kind = match how {
            Allocate::Extend | Allocate::KeepLen => OpKind::Allocate,
            Allocate::PunchHole => OpKind::PunchHole,
            Allocate::ZeroRange { .. } => OpKind::ZeroRange,
            Allocate::Collapse => OpKind::Collapse,
            Allocate::Insert => OpKind::Insert,
        };
        self.operate(kind, offset, len, |disk, attempt| {
            disk.allocate(attempt, self.inode, how, offset, len)
        })
    }

    /// Syncs the pages that hold these bytes. For recordings, whose syncs of ranges meet no fault.
    pub(crate) fn sync_range(&self, mode: SyncMode, bytes: &Range<u64>) -> io::Result<()> {
        let part = self.disk.state().partial_sync(self.inode, bytes, BLOCK);
        let Some(part) = part else {
            return self.sync(mode);
        };
        let len = bytes.end.saturating_sub(bytes.start);
        self.operate(OpKind::Sync, bytes.start, len, |disk, _| {
            disk.sync_part(self.inode, mode, &part);
            Ok(())
        })
    }

    /// A sync that can meet a fault. `None`: it covers the whole file.
    fn sync_covering(&self, mode: SyncMode, bytes: Option<Range<u64>>) -> io::Result<()> {
        let mut seen = self
            .seen_failures
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        self.operate(OpKind::Sync, 0, 0, |disk, attempt| {
            // Linux writes whole pages, but the trait promises only the range.
            let unit = if disk.profile == Profile::POSIX_WORST {
                SECTOR as u64
            } else {
                BLOCK
            };
            let part = bytes.and_then(|bytes| disk.partial_sync(self.inode, &bytes, unit));
            disk.sync(attempt, self.inode, mode, part, &mut seen)
        })
    }

    /// The number of bytes from `offset` to the last one of its block that is not zero.
    fn data_left_in_block(&self, offset: u64) -> usize {
        const ZEROS: &[u8] = &[0; BLOCK as usize];
        let mut rest = vec![0; (offset.next_multiple_of(BLOCK) - offset) as usize];
        let disk = self.disk.state();
        if disk.is_live(self.epoch) {
            disk.file(self.inode).read(&mut rest, offset);
        }
        if ZEROS.starts_with(&rest) {
            return 0;
        }
        rest.iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |at| at + 1)
    }

    pub(super) fn operate<T>(
        &self,
        kind: OpKind,
        offset: u64,
        len: u64,
        body: impl FnOnce(&mut State, &mut Attempt) -> io::Result<T>,
    ) -> io::Result<T> {
        let call = self.call(kind, offset, len);
        self.disk.state().operate(self.epoch, call, body)
    }

    pub(super) fn call(&self, kind: OpKind, offset: u64, len: u64) -> Call<'_> {
        Call {
            kind,
            on: On::File {
                inode: self.inode,
                opened_as: &self.opened_as,
            },
            to: None,
            offset,
            len,
        }
    }
}

impl File for OpenFile {
    fn inode(&self) -> Option<Inode> {
        Some(self.disk.state().identity(self.inode))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.operate(OpKind::Read, offset, buf.len() as u64, |disk, attempt| {
            disk.read(attempt, self.inode, buf, offset)
        })
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.operate(OpKind::Write, offset, buf.len() as u64, |disk, attempt| {
            disk.write(attempt, self.inode, buf, offset)
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.operate(OpKind::Len, 0, 0, |disk, _| Ok(disk.len(self.inode)))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.operate(OpKind::SetLen, 0, len, |disk, attempt| {
            disk.set_len(attempt, self.inode, len)
        })
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.allocate_as(Allocate::Extend, offset, len)
    }

    /// Both modes persist data and length. Depending on the mode, a filesystem may also commit
    /// other pending changes.
    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        if let Some(bytes) = take_requested_range() {
            return self.sync_pages(mode, bytes);
        }
        self.sync_covering(mode, None)
    }

    fn sync_pages(&self, mode: SyncMode, bytes: Range<u64>) -> io::Result<()> {
        let end = bytes.end.div_ceil(BLOCK).saturating_mul(BLOCK);
        self.sync_covering(mode, Some(bytes.start / BLOCK * BLOCK..end))
    }

    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        let disk = self.disk.state();
        let file = disk.is_live(self.epoch).then(|| disk.file(self.inode))?;
        let blocks = file
            .cache
            .iter()
            .map(|(sector, _)| start_of(sector) / BLOCK * BLOCK);
        let ranges = blocks.map(|start| start..file.cache_len.min(start + BLOCK));
        let merged = RangeSet::from_iter(ranges.filter(|range| !range.is_empty()));
        Some(Vec::from_iter(merged))
    }

    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        // Imitates `O_DIRECT`, but only within the file's length. With `None`, nothing is written.
        let direct = {
            let disk = self.disk.state();
            let fits = || offset + buf.len() as u64 <= disk.len(self.inode);
            // A dead process's file may be gone, so `fits` is skipped. The write below then fails.
            disk.direct_io && (!disk.is_live(self.epoch) || fits())
        };
        direct.then(|| {
            // `OsFs` pads the last block with zeros, which destroys data if the caller has any there.
            let padding = vec![0; self.data_left_in_block(offset + buf.len() as u64)];
            let padded = [buf, &padding].concat();
            write_synchronously(&padded, offset, |part, at| {
                let written = self.write_at(part, at)?;
                self.sync_covering(SyncMode::Data, Some(at..at + written as u64))?;
                Ok(written)
            })
        })
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut disk = self.disk.state();
        if disk.is_live(self.epoch) {
            disk.remove_handle(self.inode);
        }
    }
}
