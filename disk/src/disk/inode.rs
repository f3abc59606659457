//! A file, apart from its names: what the disk has of it, what the cache shows, and the changes in
//! between.
//!
//! These changes are *pending*: a sync makes them durable, and a power cut decides the fate of each
//! by itself. They are kept as a version of one 512-byte sector each, and as lengths.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::damaged::DamagedSectors;
use super::hash::{Paths, file_part};
use super::image::{BLOCK, Image, Piece, SECTOR, SECTORS, Sector, SectorData, block_of, pieces};
use super::keep::OpId;
use super::list::List;
use super::tree::Name;

/// What one operation made of one sector.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub op: OpId,
    /// The index of the sector, counted from the first one that the operation touched.
    pub index: u32,
    pub sector: u32,
    /// The part of the sector that the operation changed.
    pub from: u16,
    pub len: u16,
    /// `None`: the sector became a hole.
    pub data: Sector,
    /// The sector was a hole before, so a block was allocated for it.
    pub fresh: bool,
    /// Space for its block was reserved before. So the block can't show bytes of other files.
    pub reserved: bool,
    /// The operation removed or moved bytes instead of writing them, as a shorter length does.
    pub without_write: bool,
    /// A sync failed after this version was written. The cache takes it for durable, so no later
    /// sync writes it. But it may have reached the disk before the error.
    pub sync_failed: bool,
}

/// The length that one operation made. It is equal to the previous one if the operation only freed
/// blocks.
#[derive(Debug, Clone)]
pub(super) struct Length {
    pub op: OpId,
    /// The write filled block after block from this offset on, and the length grew with it. Equal
    /// to `len` if the length changed at once.
    pub grew_from: u64,
    pub len: u64,
    /// The blocks that the operation freed, or exchanged for others.
    pub freed: Range<u32>,
    /// Whether the operation changed the length.
    pub changes: bool,
}

/// The pending operations that freed blocks of a file, each with these blocks.
pub(super) type Frees = Vec<(OpId, Range<u32>)>;

impl Length {
    /// The lengths that the file had in the middle of the write. Recorded on ext4: 5000 bytes are
    /// appended to a 5000-byte file, and after the crash it is 8192 bytes long.
    pub fn partial(&self) -> impl Iterator<Item = u64> + use<> {
        let len = self.len;
        let first = self.grew_from / BLOCK + 1;
        (first..)
            .map(|block| block * BLOCK)
            .take_while(move |at| *at < len)
    }
}

/// A file. `pending` and `lengths` are in the order of the operations. The cache is the disk with
/// all of them applied, unless the disk was damaged.
#[derive(Debug, Clone)]
pub(super) struct Inode {
    /// The latest name that the file got.
    pub name: Name,
    /// The number of its names in the cache.
    pub links: u32,
    /// Its paths on the disk.
    pub paths: Paths,
    /// What it contributes to [`State::durable_hash`](super::state::State::durable_hash) now.
    pub hash_share: u64,
    /// How often pending operations add or remove one of its names.
    pub pending_names: u32,
    /// Whether the file was deleted, and newly allocated blocks may show its content. With a log,
    /// that is so once the file has no durable name.
    pub freed: bool,
    pub disk: Image,
    pub disk_len: u64,
    /// The disk may have sectors past `disk_len`.
    pub has_sectors_past_end: bool,
    pub cache: Image,
    pub cache_len: u64,
    pub pending: List<Version>,
    pub lengths: List<Length>,
    /// Sectors that were reserved. They are not holes, even if they were never written.
    pub reserved: RangeSet<u32>,
    /// The same on the disk: with those that were freed since, as long as that is not durable.
    pub reserved_on_disk: RangeSet<u32>,
    /// Whether `sync_failed` is true for any pending version.
    has_failed_versions: bool,
    /// The number of failed syncs. Each open handle reports them once, as on Linux.
    pub failed_syncs: u64,
    pub damaged: DamagedSectors,
}

impl Inode {
    /// What it should contribute to the hash of the durable state.
    pub fn current_hash_share(&self) -> u64 {
        match self.paths.links {
            0 => 0,
            _ => file_part(self.paths.hash, self.disk_len, self.disk_hash()),
        }
    }

    /// A file that has no name yet. `name` is what it is called until it gets one.
    pub fn new(name: Name) -> Self {
        Inode {
            name,
            links: 0,
            paths: Paths::default(),
            hash_share: 0,
            pending_names: 0,
            freed: false,
            disk: Image::default(),
            disk_len: 0,
            has_sectors_past_end: false,
            cache: Image::default(),
            cache_len: 0,
            pending: List::default(),
            lengths: List::default(),
            reserved: RangeSet::new(),
            reserved_on_disk: RangeSet::new(),
            has_failed_versions: false,
            failed_syncs: 0,
            damaged: DamagedSectors::default(),
        }
    }

    /// Writes those sectors for which `lands` returns true.
    pub fn write(
        &mut self,
        op: OpId,
        offset: u64,
        bytes: &[u8],
        mut lands: impl FnMut(u32) -> bool,
    ) {
        let mut done = 0;
        let mut end = 0;
        for (index, piece) in (0..).zip(pieces(offset, bytes.len())) {
            let part = &bytes[done..done + piece.len];
            done += piece.len;
            if lands(index) {
                self.write_piece(op, index, piece, part);
                end = offset + done as u64;
            }
        }
        self.grow(op, offset, end);
    }

    pub fn write_piece(&mut self, op: OpId, index: u32, piece: Piece, part: &[u8]) {
        let old = self.cache.get(piece.sector);
        let fresh = old.is_none() && !self.reserved.contains(&piece.sector);
        let block = block_of(piece.sector);
        let reserved = self.reserved.overlaps(&sectors_of(&(block..block + 1)));
        let mut bytes = old.map_or([0; SECTOR], |data| *data.bytes());
        bytes[piece.from..piece.from + piece.len].copy_from_slice(part);
        let data = Some(SectorData::new(bytes));
        self.cache.set(piece.sector, data.clone());
        self.pending.push(Version {
            op,
            index,
            sector: piece.sector,
            from: piece.from as u16,
            len: piece.len as u16,
            data,
            fresh,
            reserved,
            without_write: false,
            sync_failed: false,
        });
    }

    /// Makes the file at least `len` long, as a write from `offset` on does.
    pub fn grow(&mut self, op: OpId, offset: u64, len: u64) {
        if len > self.cache_len {
            self.change_len(op, self.cache_len.max(offset), len);
        }
    }

    /// Makes the file at least `len` long, at once.
    pub fn extend(&mut self, op: OpId, len: u64) {
        if len > self.cache_len {
            self.change_len(op, len, len);
        }
    }

    fn change_len(&mut self, op: OpId, grew_from: u64, len: u64) {
        self.record_len(op, grew_from, len, 0..0);
    }

    /// Records a length, and blocks that were freed. Each operation has only one length: the last
    /// one that it set.
    pub fn record_len(&mut self, op: OpId, grew_from: u64, len: u64, freed: Range<u32>) {
        let changes = len != self.cache_len;
        self.cache_len = len;
        match self.lengths.last_mut() {
            Some(last) if last.op == op => {
                last.len = len;
                last.changes |= changes;
            }
            _ => self.lengths.push(Length {
                op,
                grew_from,
                len,
                freed,
                changes,
            }),
        }
    }

    /// Makes the file shorter or longer. Each sector that is removed is a pending effect of its
    /// own: its removal may persist without the length, and the length without it. `dropped` gets
    /// the old content of each sector that changes.
    pub fn set_len(&mut self, op: OpId, len: u64, dropped: impl FnMut(u32, Arc<SectorData>)) {
        if len < self.cache_len {
            self.erase(op, len..u64::MAX, dropped);
            let past_end = len.div_ceil(SECTOR as u64) as u32..u32::MAX;
            self.reserved.remove(past_end);
            let freed = len.div_ceil(BLOCK) as u32..u32::MAX;
            self.record_len(op, len, len, freed);
        } else if len > self.cache_len {
            self.change_len(op, len, len);
        }
    }

    /// Removes the bytes of a range from the cache. Whole sectors in the range are dropped.
    pub fn erase(
        &mut self,
        op: OpId,
        range: Range<u64>,
        mut dropped: impl FnMut(u32, Arc<SectorData>),
    ) {
        let size = SECTOR as u64;
        let first = (range.start / size) as u32;
        let end = u32::try_from(range.end.div_ceil(size)).unwrap_or(u32::MAX);
        let erased = self.cache.range(first..end);
        let erased: Vec<_> = erased.map(|(at, data)| (at, data.clone())).collect();
        for (sector, old) in erased {
            let start = u64::from(sector) * size;
            let from = range.start.saturating_sub(start).min(size) as usize;
            let to = (range.end - start).min(size) as usize;
            let data = (to - from < SECTOR).then(|| old.without(from..to));
            self.replace(op, sector - first, sector, from..to, data);
            dropped(sector, old);
        }
    }

    /// Changes the content of a sector without a write.
    pub fn replace(&mut self, op: OpId, index: u32, sector: u32, part: Range<usize>, data: Sector) {
        self.cache.set(sector, data.clone());
        self.pending.push(Version {
            op,
            index,
            sector,
            from: part.start as u16,
            len: part.len() as u16,
            data,
            fresh: false,
            reserved: false,
            without_write: true,
            sync_failed: false,
        });
    }

    /// Makes data and length durable, except for versions whose sync failed.
    pub fn sync(&mut self) {
        if self.has_failed_versions {
            return self.sync_some(|_| true, true);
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
    /// reserved on the disk.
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

    /// Writes the latest version of the sectors for which `chosen` returns true. If `length` is
    /// true, it writes the length, too.
    pub fn sync_some(&mut self, mut chosen: impl FnMut(&Version) -> bool, length: bool) {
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
        // `written` is sorted, because the loop was in the order of the sectors.
        self.pending
            .retain(|version| written.binary_search(&version.sector).is_err());
        self.has_failed_versions = self.pending.iter().any(|version| version.sync_failed);
        if length {
            self.sync_len();
        }
    }

    /// Makes durable what the operations up to `until` did to the file.
    pub fn sync_until(&mut self, until: OpId) {
        // Both lists are in the order of the operations.
        let mut pending = self.pending.take();
        let later = pending.split_off(pending.partition_point(|version| version.op <= until));
        let mut lengths = self.lengths.take();
        let later_lengths = lengths.split_off(lengths.partition_point(|length| length.op <= until));
        self.pending.extend(pending);
        self.lengths.extend(lengths);
        self.sync();
        self.pending.extend(later);
        self.lengths.extend(later_lengths);
        self.has_failed_versions = self.pending.iter().any(|version| version.sync_failed);
    }

    /// Makes the pending length with this index durable, or the part of it up to `len`, because the
    /// filesystem has written its log. Blocks that this operation or an earlier one freed become
    /// free.
    pub fn persist_len(&mut self, index: usize, len: u64) {
        let op = self.lengths[index].op;
        let freed = self.frees();
        let mut lengths = self.lengths.take();
        self.disk_len = len;
        self.has_sectors_past_end = true;
        let is_complete = len == lengths[index].len;
        let mut later = lengths.split_off(index + usize::from(is_complete));
        if !is_complete {
            later[0].grew_from = len;
        }
        self.free_reserved(&lengths);
        self.lengths.extend(later);
        // The latest removal of each freed sector becomes durable, and replaces all earlier
        // versions.
        let is_freed = |version: &Version| {
            let block = block_of(version.sector);
            let mut freed = freed.iter().take_while(|(by, _)| *by <= op);
            version.without_write
                && version.op <= op
                && freed.any(|(_, blocks)| blocks.contains(&block))
        };
        let mut last: BTreeMap<u32, (OpId, Sector)> = BTreeMap::new();
        for version in self.pending.iter().filter(|version| is_freed(version)) {
            last.insert(version.sector, (version.op, version.data.clone()));
        }
        if last.is_empty() {
            return;
        }
        self.pending.retain(|version| {
            last.get(&version.sector)
                .is_none_or(|(removal, _)| version.op > *removal)
        });
        for (sector, (_, data)) in last {
            self.disk.set(sector, data);
        }
    }

    /// The blocks that pending operations freed.
    pub fn frees(&self) -> Frees {
        let lengths = self.lengths.iter();
        let freeing = lengths.filter(|length| !length.freed.is_empty());
        freeing
            .map(|length| (length.op, length.freed.clone()))
            .collect()
    }

    /// Lets a sync fail: the pages become clean although they are not on the disk. The length stays
    /// pending. A later sync persists it, but not the data.
    pub fn fail_sync(&mut self) {
        let mut pending = self.pending.take();
        for version in &mut pending {
            version.sync_failed = true;
        }
        self.pending.extend(pending);
        self.has_failed_versions = !self.pending.is_empty();
        self.failed_syncs += 1;
    }

    /// Drops the pages whose sync failed or whose sectors have decayed: reads show the disk again.
    /// Returns whether there were any.
    pub fn evict(&mut self) -> bool {
        let decayed = self.damaged.has_hidden();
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
        self.pending
            .retain(|version| evicted.binary_search(&version.sector).is_err());
        // A version whose sync failed may remain under a newer write.
        self.has_failed_versions = self.pending.iter().any(|version| version.sync_failed);
        self.cache.truncate(self.cache_len, |_, _| ());
        // The disk may still have sectors past the end whose removal was lost.
        self.has_sectors_past_end = true;
        true
    }

    /// For each sector with pending versions, the index of the latest one in `pending`.
    pub fn latest_versions(&self) -> BTreeMap<u32, usize> {
        let versions = self.pending.iter().enumerate();
        versions
            .map(|(index, version)| (version.sector, index))
            .collect()
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty() || !self.lengths.is_empty()
    }

    /// Reads what the cache shows. Returns the number of bytes read.
    pub fn read(&self, buf: &mut [u8], offset: u64) -> usize {
        let rest = self.cache_len.saturating_sub(offset);
        let len = usize::try_from(rest).unwrap_or(usize::MAX).min(buf.len());
        self.cache.read(&mut buf[..len], offset);
        len
    }
}

/// The sectors of these blocks.
pub(super) fn sectors_of(blocks: &Range<u32>) -> Range<u32> {
    blocks.start * SECTORS..blocks.end.saturating_mul(SECTORS)
}

/// What happens at a power cut.
impl Inode {
    /// Whether a power cut would leave the content as it is.
    pub fn is_at_rest(&self) -> bool {
        !self.has_pending() && self.failed_syncs == 0 && !self.damaged.has_hidden()
    }

    /// After a power cut, only what is on the disk is left.
    pub fn restart(&mut self, paths: Paths, name: Name) {
        self.links = paths.links;
        self.paths = paths;
        self.name = name;
        self.pending_names = 0;
        self.freed = false;
        self.cache = self.disk.clone();
        self.cache_len = self.disk_len;
        self.has_sectors_past_end = false;
        self.pending.clear();
        self.lengths.clear();
        self.has_failed_versions = false;
        self.failed_syncs = 0;
        self.damaged.show();
    }
}
