//! `fallocate` on the simulated disk: reserves space, makes holes, removes or inserts whole blocks.
//!
//! A reservation is durable at once. If it extends the file, the new length is *pending*: a power
//! cut may lose it until it is synced. Removing bytes becomes durable as a truncation does: in the
//! order of the filesystem's journal if it has one, otherwise sector by sector.
//!
//! A write makes a file longer block by block, so `grow` and `record_len` take the start and the
//! end of the growth. Here a length changes at once, so they get the new length for both.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::FaultKind;
use super::image::{BLOCK, SECTOR, SectorData, block_of, pieces};
use super::inode::{Inode, sectors_of};
use super::keep::OpId;
use super::operate::Attempt;
use super::ops::check_end;
use super::state::State;

/// What to do with a range of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Allocate {
    /// Reserves space, and makes the file longer if the range ends past its end.
    Extend,
    /// Reserves space; the length stays.
    KeepLen,
    /// Makes a hole, which reads as zeros; the length stays.
    PunchHole,
    /// Writes zeros and reserves their space. The file may become longer, unless `keep_len` is
    /// true.
    ZeroRange { keep_len: bool },
    /// Removes whole blocks of 4096 bytes. The bytes after them move towards the start of the file.
    Collapse,
    /// Moves the bytes from `offset` on towards the end, and inserts whole blocks of zeros.
    Insert,
}

impl State {
    pub fn allocate(
        &mut self,
        attempt: &mut Attempt,
        inode: u64,
        how: Allocate,
        offset: u64,
        len: u64,
    ) -> io::Result<()> {
        check_end(offset, len)?;
        if len == 0 {
            return Err(ErrorKind::InvalidInput.into());
        }
        let end = offset + len;
        if matches!(how, Allocate::Collapse | Allocate::Insert) {
            let file = self.file(inode);
            check_shift(file.cache_len, how, offset, len)?;
            check_end(file.cache_len, len)?;
        }
        let needs_space = !matches!(how, Allocate::PunchHole | Allocate::Collapse);
        if needs_space && self.bytes_that_fit(inode, offset, len as usize) < len as usize {
            return Err(attempt.inject(FaultKind::Enospc));
        }
        let op = attempt.op;
        // Collects the removed data, which a power cut may expose in newly allocated blocks.
        // `freed` is taken out for the moment, because `file` borrows all of `self`.
        let mut freed = std::mem::take(&mut self.freed);
        let volume = self.file(inode).volume;
        let dropped = |sector, data| freed.of_mut(volume).push(sector, data);
        let file = self.touch(inode);
        match how {
            Allocate::Extend | Allocate::KeepLen => file.reserve(sectors_covering(offset..end)),
            Allocate::PunchHole => file.punch(op, offset..end, dropped),
            Allocate::ZeroRange { .. } => {
                file.punch(op, offset..end, dropped);
                file.reserve(sectors_covering(offset..end));
            }
            Allocate::Collapse => file.shift(op, offset, Shift::TowardsStart(len)),
            Allocate::Insert => file.shift(op, offset, Shift::AwayFromStart(len)),
        }
        if let Allocate::Extend | Allocate::ZeroRange { keep_len: false } = how {
            file.grow(op, end, end);
        }
        self.freed = freed;
        Ok(())
    }
}

/// Refuses the ranges that ext4 and xfs refuse.
fn check_shift(file_len: u64, how: Allocate, offset: u64, len: u64) -> io::Result<()> {
    let aligned = offset.is_multiple_of(BLOCK) && len.is_multiple_of(BLOCK);
    let inside = match how {
        Allocate::Collapse => offset + len < file_len,
        _ => offset < file_len,
    };
    if aligned && inside {
        Ok(())
    } else {
        Err(ErrorKind::InvalidInput.into())
    }
}

fn sectors_covering(bytes: Range<u64>) -> Range<u32> {
    let size = SECTOR as u64;
    (bytes.start / size) as u32..bytes.end.div_ceil(size) as u32
}

/// In which direction the end of a file moves, and by how many bytes.
#[derive(Clone, Copy)]
enum Shift {
    TowardsStart(u64),
    AwayFromStart(u64),
}

impl Inode {
    /// Reserves space for these sectors, durably at once. Losing that in a power cut would change
    /// no content: a reserved sector reads as zeros until it is written, just as the hole did.
    pub fn reserve(&mut self, sectors: Range<u32>) {
        self.reserved_on_disk.insert(sectors.clone());
        self.reserved.insert(sectors);
    }

    /// The number of sectors that take space.
    pub fn allocated(&self) -> u64 {
        let unwritten = |range: &Range<u32>| range.len() - self.cache.range(range.clone()).count();
        self.cache.allocated() + self.reserved.iter().map(unwritten).sum::<usize>() as u64
    }

    pub fn is_hole(&self, sector: u32) -> bool {
        self.cache.get(sector).is_none() && !self.reserved.contains(&sector)
    }

    /// Makes a hole, and frees the blocks completely inside it. `dropped` gets their old sectors.
    fn punch(&mut self, op: OpId, range: Range<u64>, dropped: impl FnMut(u32, Arc<SectorData>)) {
        let end_of_last_block = self.cache_len.next_multiple_of(BLOCK);
        let range = range.start..range.end.min(end_of_last_block);
        if range.is_empty() {
            return;
        }
        let whole_blocks = range.start.div_ceil(BLOCK) as u32..(range.end / BLOCK) as u32;
        if whole_blocks.is_empty() {
            return self.write_zeros(op, range);
        }
        let versions_before = self.pending.len();
        let was_reserved = self.reserved.overlaps(&sectors_of(&whole_blocks));
        self.reserved.remove(sectors_of(&whole_blocks));
        self.erase(op, range, dropped);
        // `erase` adds a pending version for each sector that had data. Freed blocks are recorded
        // as part of a pending length, so one is needed although the length stays.
        if was_reserved || self.pending.len() > versions_before {
            self.record_len(op, self.cache_len, self.cache_len, whole_blocks);
        }
    }

    /// Writes zeros over the allocated sectors of the range.
    fn write_zeros(&mut self, op: OpId, range: Range<u64>) {
        let len = (range.end - range.start) as usize;
        for (index, piece) in (0..).zip(pieces(range.start, len)) {
            if self.cache.get(piece.sector).is_some() {
                self.write_piece(op, index, piece, &[0; SECTOR][..piece.len]);
            }
        }
    }

    /// Moves everything from `offset` on. Reserved sectors in that range become holes.
    fn shift(&mut self, op: OpId, offset: u64, shift: Shift) {
        let first = (offset / SECTOR as u64) as u32;
        let in_sectors = |len: u64| (len / SECTOR as u64) as u32;
        // The new content of each sector that changes. It is a hole unless data moves there.
        let mut changed = BTreeMap::new();
        for (sector, data) in self.cache.range(first..u32::MAX) {
            let to = match shift {
                Shift::AwayFromStart(len) => Some(sector + in_sectors(len)),
                Shift::TowardsStart(len) => sector
                    .checked_sub(in_sectors(len))
                    .filter(|to| *to >= first),
            };
            changed.entry(sector).or_insert(None);
            changed.extend(to.map(|to| (to, Some(data.clone()))));
        }
        for (sector, data) in changed {
            let index_in_op = sector - first;
            self.replace(op, index_in_op, sector, 0..SECTOR, data);
        }
        let len = match shift {
            Shift::TowardsStart(len) => self.cache_len - len,
            Shift::AwayFromStart(len) => self.cache_len + len,
        };
        let exchanged_blocks = block_of(first)..u32::MAX;
        self.record_len(op, len, len, exchanged_blocks);
        self.reserved.remove(first..u32::MAX);
    }
}
