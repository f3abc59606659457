//! A file of the simulated disk: its durable content (`disk`), the content that reads see
//! (`cache`), and the *pending* changes that lead from the one to the other.
//!
//! A pending change is a new `Version` of a 512-byte sector, or a new `Length`. A sync makes them
//! durable (`inode_sync.rs`), and a power cut keeps or loses each (`crash.rs`). Space is allocated
//! in blocks of 4096 bytes; *reserved* means preallocated, as by `fallocate`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;

use super::hash::Paths;
use super::image::{BLOCK, Image, Piece, SECTOR, SECTORS, Sector, SectorData, block_of, pieces};
use super::keep::OpId;
use super::list::List;
use super::tree::Name;
use super::volumes::Volume;
use super::write_back::Undo;

/// The content of one sector after one operation.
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
    /// The operation removed or moved bytes instead of writing them, as a truncation does.
    pub without_write: bool,
    /// A sync failed after this version was written. The cache now considers it clean, so no later
    /// sync writes it. But it may have reached the disk before the error.
    pub sync_failed: bool,
}

/// The file's length after one operation. It is unchanged if the operation only freed blocks.
#[derive(Debug, Clone)]
pub(super) struct Length {
    pub op: OpId,
    /// The write filled block after block from this offset on, and the length grew with it. Equal
    /// to `len` if the length changed at once.
    pub grew_from: u64,
    pub len: u64,
    /// The blocks that the operation freed, or exchanged for others.
    pub freed: Range<u32>,
    /// Whether the operation changed the length. For a batch, whether it needs the journal.
    pub changes: bool,
    /// A later operation that allocated the file's blocks, and so put this length into the journal
    /// ahead of its own entry. For a batch, the first of its operations that is in the journal.
    pub logged_by: Option<OpId>,
    /// Set if this stands for a *batch*: all the file's changes up to `op`. See `write_back.rs`.
    pub undo: Option<Arc<Undo>>,
}

/// The pending operations that freed blocks of a file, each with these blocks.
pub(super) type Frees = Vec<(OpId, Range<u32>)>;

impl Length {
    /// The lengths that the file had in the middle of the write. Observed on ext4: 5000 bytes are
    /// appended to a 5000-byte file, and after the crash it is 8192 bytes long.
    pub fn partial(&self) -> impl Iterator<Item = u64> + use<> {
        let len = self.len;
        let first = self.grew_from / BLOCK + 1;
        (first..)
            .map(|block| block * BLOCK)
            .take_while(move |end| *end < len)
    }
}

/// A file. `pending` and `lengths` are in the order of the operations. The cache is the disk with
/// all of them applied, unless the disk was damaged.
#[derive(Debug, Clone, Default)]
pub(super) struct Inode {
    /// The latest name that the file got.
    pub name: Name,
    pub volume: Volume,
    /// The number of its names in the cache.
    pub links: u32,
    /// The number and the hash of its durable paths.
    pub paths: Paths,
    /// What it last XORed into [`State::durable_hash`](super::state::State::durable_hash).
    pub hash_share: u64,
    /// The hash of its mode, owner and times, which is XORed into that of its content. 0 if it has
    /// none.
    pub attributes_hash: u64,
    /// How often pending operations add or remove one of its names. Above 0, the file is kept.
    pub pending_names: u32,
    /// Whether the file was deleted, so that newly allocated blocks may show its content. On a
    /// journaling filesystem, that is only once the file has no durable name.
    pub blocks_freed: bool,
    pub disk: Image,
    pub disk_len: u64,
    /// The disk may have sectors past `disk_len`. The hash of the content must leave them out.
    pub has_sectors_past_end: bool,
    pub cache: Image,
    pub cache_len: u64,
    pub pending: List<Version>,
    pub lengths: List<Length>,
    /// Sectors that were reserved. They are not holes, even if they were never written.
    pub reserved: RangeSet<u32>,
    /// Like `reserved`, but still includes sectors whose release is not durable yet.
    pub reserved_on_disk: RangeSet<u32>,
    pub has_failed_versions: bool,
    /// The number of failed syncs. Each open handle reports them once, as on Linux.
    pub failed_syncs: u64,
    /// Sectors that are damaged on the disk, while the cache still shows the right content.
    pub hidden_damage: BTreeSet<u32>,
    /// Sectors that fail to be read, each with its data. A sector is readable again as soon as
    /// other data has replaced it.
    pub unreadable: BTreeMap<u32, Sector>,
}

impl Inode {
    /// A file that has no name yet. `name` is what it is called until it gets one.
    pub fn new(name: Name, volume: Volume) -> Self {
        Inode {
            name,
            volume,
            ..Inode::default()
        }
    }

    /// Writes to the cache. `lands` gets the [`Version::index`] of each sector, and says whether it
    /// is written: a faulty write leaves some out.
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

    /// Writes to one sector. `index`: see [`Version::index`].
    pub fn write_piece(&mut self, op: OpId, index: u32, piece: Piece, part: &[u8]) {
        let old = self.cache.get(piece.sector);
        let fresh = old.is_none() && !self.reserved.contains(&piece.sector);
        let block = block_of(piece.sector);
        let reserved = self.reserved.overlaps(&sectors_of(&(block..block + 1)));
        let data = Some(SectorData::written(old, piece.from, part));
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

    /// Makes the file at least `len` long, as a write from `offset` on does. If `offset` is `len`,
    /// it grows at once.
    pub fn grow(&mut self, op: OpId, offset: u64, len: u64) {
        if len > self.cache_len {
            self.record_len(op, self.cache_len.max(offset), len, 0..0);
        }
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
                logged_by: None,
                undo: None,
            }),
        }
    }

    /// Makes the file shorter or longer. Each sector that is removed is a pending effect of its
    /// own: its removal may persist without the length, and the length without it. `dropped` gets
    /// the old content of each sector that changes, which newly allocated blocks may show later.
    pub fn set_len(&mut self, op: OpId, len: u64, dropped: impl FnMut(u32, Arc<SectorData>)) {
        if len < self.cache_len {
            self.erase(op, len..u64::MAX, dropped);
            let past_end = len.div_ceil(SECTOR as u64) as u32..u32::MAX;
            self.reserved.remove(past_end);
            let freed = len.div_ceil(BLOCK) as u32..u32::MAX;
            self.record_len(op, len, len, freed);
        } else {
            self.grow(op, len, len);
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
        let sectors = self.cache.range(first..end);
        let erased: Vec<_> = sectors.map(|(at, data)| (at, data.clone())).collect();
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

    pub fn frees(&self) -> Frees {
        self.lengths
            .iter()
            .filter(|length| !length.freed.is_empty())
            .map(|length| (length.op, length.freed.clone()))
            .collect()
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

    /// `false` if a power cut may change what reads see, by replacing the cache with the disk.
    pub fn content_survives_power_cut(&self) -> bool {
        !self.has_pending() && self.failed_syncs == 0 && self.hidden_damage.is_empty()
    }

    /// Resets the file to its durable state after a power cut, with the paths that survived.
    pub fn restart(&mut self, paths: Paths, name: Name) {
        self.links = paths.links;
        self.paths = paths;
        self.name = name;
        self.pending_names = 0;
        self.blocks_freed = false;
        self.cache = self.disk.clone();
        self.cache_len = self.disk_len;
        self.has_sectors_past_end = false;
        self.pending.clear();
        self.lengths.clear();
        self.has_failed_versions = false;
        self.failed_syncs = 0;
        self.hidden_damage.clear();
    }
}

pub(super) fn sectors_of(blocks: &Range<u32>) -> Range<u32> {
    blocks.start * SECTORS..blocks.end.saturating_mul(SECTORS)
}
