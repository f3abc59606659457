//! File data operations in a recorded directory (a `Tree`). Changes are
//! applied to the file in memory, and recorded as events in `self.log`, which also stores the
//! written bytes. `ino` is a node's number within this tree.

use std::ops::Range;

use fuser::{Errno, Whence};
use rustix::fs::FallocateFlags;

use super::{Intent, Result, Tree};
use crate::capture::content::Content;
use crate::capture::log::{WHOLE_WRITE, WriteInfo};
use crate::capture::node::{File, Kind};
use crate::recording::{Allocate, By, Detail, FileId, Op};

/// A disk writes this many bytes completely or not at all.
const SECTOR: usize = 512;

const MAPPED: WriteInfo = WriteInfo {
    by: By::Map,
    continues: false,
};

impl Tree {
    pub fn read(&self, ino: u64, offset: u64, len: u64) -> Result<Vec<u8>> {
        Ok(self.content(ino)?.read(&self.log.bytes, offset, len))
    }

    pub fn content(&self, ino: u64) -> Result<&Content> {
        match &self.node(ino)?.kind {
            Kind::File(file) => Ok(&file.content),
            _ => Err(Errno::EINVAL),
        }
    }

    pub fn file_id(&self, ino: u64) -> Result<FileId> {
        match &self.node(ino)?.kind {
            Kind::File(file) => Ok(file.id),
            _ => Err(Errno::EINVAL),
        }
    }

    fn touch_file(&mut self, ino: u64) -> Result<&mut File> {
        self.touch(ino)?;
        self.file_mut(ino)
    }

    pub fn write(&mut self, ino: u64, offset: u64, bytes: &[u8], info: WriteInfo) -> Result<()> {
        if self
            .log
            .bytes
            .guard
            .as_ref()
            .is_some_and(|it| it.has_failed())
        {
            return Err(Errno::ENOSPC);
        }
        let file = self.touch_file(ino)?.id;
        let position_in_log = self.log.write(file, offset, bytes, info);
        let content = &mut self.file_mut(ino)?.content;
        content.write(offset, bytes.len() as u64, position_in_log);
        self.space.take(ino, offset, bytes.len() as u64);
        Ok(())
    }

    /// Records pages of a memory map that the kernel wrote back, because the program has stored to
    /// them. After a failed sync, even a store of the same bytes matters: it makes the page dirty
    /// again, so that the next sync writes it.
    pub fn write_back(&mut self, ino: u64, offset: u64, bytes: &[u8]) -> Result<()> {
        if self.faults.failed_syncs.contains(&self.file_id(ino)?) {
            return self.write(ino, offset, bytes, MAPPED);
        }
        self.write_changed_sectors(ino, offset, bytes)
    }

    /// Records the sectors in which these mapped pages differ from the file. The program may have
    /// changed only one byte.
    pub fn write_changed_sectors(&mut self, ino: u64, offset: u64, bytes: &[u8]) -> Result<()> {
        let before = self.read(ino, offset, bytes.len() as u64)?;
        let sectors = (0..).step_by(SECTOR).zip(bytes.chunks(SECTOR));
        let mut changed = sectors
            .map(|(start, sector)| start..start + sector.len())
            .filter(|sector| before.get(sector.clone()) != bytes.get(sector.clone()))
            .peekable();
        // Each run of consecutive changed sectors is recorded as one write.
        while let Some(mut run) = changed.next() {
            while let Some(next) = changed.next_if(|next| next.start == run.end) {
                run.end = next.end;
            }
            self.write(ino, offset + run.start as u64, &bytes[run], MAPPED)?;
        }
        Ok(())
    }

    pub(super) fn set_len(&mut self, ino: u64, len: u64) -> Result<()> {
        let file = self.touch_file(ino)?;
        if file.content.len() != len {
            let is_shorter = len < file.content.len();
            file.content.set_len(len);
            let file = file.id;
            if is_shorter {
                self.space.free(ino, len..u64::MAX);
            }
            self.log.push(Op::SetLen { file, len });
        }
        Ok(())
    }

    /// Carries out `fallocate`. `mode` holds the flags of that system call.
    pub fn allocate(&mut self, ino: u64, offset: u64, len: u64, mode: u32) -> Result<()> {
        let flags = FallocateFlags::from_bits(mode).ok_or(Errno::EOPNOTSUPP)?;
        let keep_len = flags.contains(FallocateFlags::KEEP_SIZE);
        let how = match flags - FallocateFlags::KEEP_SIZE {
            rest if rest.is_empty() && keep_len => Allocate::KeepLen,
            rest if rest.is_empty() => Allocate::Extend,
            FallocateFlags::PUNCH_HOLE if keep_len => Allocate::PunchHole,
            FallocateFlags::ZERO_RANGE => Allocate::ZeroRange { keep_len },
            FallocateFlags::COLLAPSE_RANGE if !keep_len => Allocate::Collapse,
            FallocateFlags::INSERT_RANGE if !keep_len => Allocate::Insert,
            _ => {
                self.log
                    .note(format!("refused: fallocate in mode {mode:#x}"));
                return Err(Errno::EOPNOTSUPP);
            }
        };
        let end = offset.checked_add(len).ok_or(Errno::EFBIG)?;
        let file = self.touch_file(ino)?;
        let content = &mut file.content;
        let is_aligned = offset.is_multiple_of(4096) && len.is_multiple_of(4096);
        match how {
            Allocate::Extend => content.set_len(content.len().max(end)),
            Allocate::KeepLen => (),
            Allocate::PunchHole => content.clear(offset, end),
            Allocate::ZeroRange { keep_len } => {
                content.clear(offset, end);
                if !keep_len {
                    content.set_len(content.len().max(end));
                }
            }
            // Filesystems move only whole blocks, and only within the file.
            Allocate::Collapse if is_aligned && end < content.len() => {
                content.collapse(offset, len);
            }
            Allocate::Insert if is_aligned && offset < content.len() => content.insert(offset, len),
            Allocate::Collapse | Allocate::Insert => return Err(Errno::EINVAL),
        }
        let file = file.id;
        match how {
            Allocate::PunchHole => drop(self.space.free(ino, offset..end)),
            Allocate::Collapse => self.space.move_tail(ino, end, offset),
            Allocate::Insert => self.space.move_tail(ino, offset, end),
            _ => self.space.take(ino, offset, len),
        }
        self.log.push(Op::Allocate {
            file,
            offset,
            len,
            how,
        });
        Ok(())
    }

    /// Finds data or a hole from `offset` on (`lseek`).
    pub fn seek(&self, ino: u64, offset: u64, whence: Whence) -> Result<u64> {
        let content = self.content(ino)?;
        if offset >= content.len() {
            return Err(Errno::ENXIO);
        }
        match whence {
            Whence::Data => content.next_data(offset).ok_or(Errno::ENXIO),
            Whence::Hole => Ok(content.next_hole(offset)),
        }
    }

    /// `copy_file_range`: `from` and `to` are `(ino, offset)`. Returns the number of bytes copied.
    pub fn copy(&mut self, from: (u64, u64), to: (u64, u64), len: u64) -> Result<u64> {
        let ((from_ino, from_offset), (to_ino, to_offset)) = (from, to);
        let left = self.content(from_ino)?.len().saturating_sub(from_offset);
        let len = len.min(left);
        let write = Intent::Write {
            node: to_ino,
            offset: to_offset,
            len,
            continues: false,
        };
        let len = self.ask(write)?.map_or(len, |short| short.min(len));
        // In pieces, like a long `write`: `cp` copies a gigabyte in one call.
        for done in (0..len).step_by(WHOLE_WRITE) {
            let piece = (len - done).min(WHOLE_WRITE as u64);
            let bytes = self.read(from_ino, from_offset + done, piece)?;
            let info = WriteInfo {
                by: By::Call,
                continues: done > 0,
            };
            self.write(to_ino, to_offset + done, &bytes, info)?;
        }
        Ok(len)
    }

    /// `ranges`: `None` for the whole file.
    pub fn sync(
        &mut self,
        ino: u64,
        data_only: bool,
        ranges: Option<Vec<Range<u64>>>,
    ) -> Result<()> {
        let file = self.file_id(ino)?;
        self.log.push(Op::Sync { file, data_only });
        if let Some(bytes) = ranges {
            self.log.add_detail(|at| Detail::Ranges { at, bytes });
        }
        Ok(())
    }

    pub fn sync_range(&mut self, ino: u64, offset: u64, len: u64) -> Result<()> {
        let file = self.file_id(ino)?;
        self.log.push(Op::SyncRange { file, offset, len });
        Ok(())
    }
}
