//! An `Image` is the content of one simulated file, in sectors of 512 bytes. It is copy-on-write
//! and keeps its hash up to date, so that forking a disk and comparing crash states is cheap.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use imbl::OrdMap;
use xxhash_rust::xxh3::xxh3_64;

use super::group::{GROUP, Group};

/// The size of a filesystem block in bytes.
pub(super) const BLOCK: u64 = 4096;

/// The number of sectors in a block.
pub(super) const SECTORS: u32 = 8;

/// The size of a sector in bytes: the unit at which a write is torn.
pub(super) const SECTOR: usize = 512;

/// The block that a sector is in.
pub(super) fn block_of(sector: u32) -> u32 {
    sector / SECTORS
}

/// The offset of a sector in its file.
pub(super) fn start_of(sector: u32) -> u64 {
    u64::from(sector) * SECTOR as u64
}

/// A hole, or the bytes of an allocated sector.
pub(super) type Sector = Option<Arc<SectorData>>;

#[derive(Debug)]
pub(super) struct SectorData {
    /// 0 for zeros, so that a hole and zeros hash alike.
    hash: u64,
    bytes: [u8; SECTOR],
}

static ZEROS: LazyLock<Arc<SectorData>> = LazyLock::new(|| {
    Arc::new(SectorData {
        hash: 0,
        bytes: [0; SECTOR],
    })
});

#[inline]
fn hash_of(bytes: &[u8; SECTOR]) -> u64 {
    if *bytes == [0; SECTOR] {
        return 0;
    }
    xxh3_64(bytes).max(1)
}

impl SectorData {
    pub fn new(bytes: [u8; SECTOR]) -> Arc<Self> {
        match hash_of(&bytes) {
            0 => Self::zeros(),
            hash => Arc::new(SectorData { hash, bytes }),
        }
    }

    /// The sector `old`, or a hole, with `part` written at byte `from`.
    pub fn written(old: Option<&Arc<Self>>, from: usize, part: &[u8]) -> Arc<Self> {
        if let Ok(whole) = part.try_into() {
            return SectorData::new(whole);
        }
        let mut bytes = [0; SECTOR];
        if let Some(old) = old {
            bytes = old.bytes;
        }
        bytes[from..from + part.len()].copy_from_slice(part);
        SectorData::new(bytes)
    }

    /// Like `new`, but even zeros get their own allocation: `decay.rs` compares sectors by address.
    pub fn unshared(bytes: [u8; SECTOR]) -> Arc<Self> {
        let hash = SectorData::new(bytes).hash;
        Arc::new(SectorData { hash, bytes })
    }

    /// An allocated sector of zeros; all of them share their memory.
    pub fn zeros() -> Arc<Self> {
        ZEROS.clone()
    }

    pub fn is_zero(&self) -> bool {
        self.hash == 0
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn bytes(&self) -> &[u8; SECTOR] {
        &self.bytes
    }

    /// The same sector, with zeros from byte `within` on.
    pub fn truncated(&self, within: usize) -> Arc<Self> {
        self.without(within..SECTOR)
    }

    /// The same sector, with zeros in this part.
    pub fn without(&self, part: Range<usize>) -> Arc<Self> {
        let mut bytes = self.bytes;
        bytes[part].fill(0);
        SectorData::new(bytes)
    }
}

/// The sectors of a file. Holes take no memory.
#[derive(Debug, Clone, Default)]
pub(super) struct Image {
    groups: OrdMap<u32, Arc<Group>>,
    /// XOR over the sectors, each mixed with its index.
    hash: u64,
    allocated: u64,
}

impl Image {
    pub fn get(&self, sector: u32) -> Option<&Arc<SectorData>> {
        self.groups.get(&(sector / GROUP))?.sectors()[index_in_group(sector)].as_ref()
    }

    pub fn set(&mut self, sector: u32, data: Sector) {
        let (number, index) = (sector / GROUP, index_in_group(sector));
        let group = match self.groups.get_mut(&number) {
            Some(group) => group,
            None if data.is_none() => return,
            None => self.groups.entry(number).or_default(),
        };
        let group = Arc::make_mut(group).sectors_mut();
        let old = std::mem::replace(&mut group[index], data);
        let new = &group[index];
        self.hash ^= sector_share(old.as_ref(), sector) ^ sector_share(new.as_ref(), sector);
        self.allocated = self.allocated + u64::from(new.is_some()) - u64::from(old.is_some());
        if new.is_none() && group.iter().all(Option::is_none) {
            self.groups.remove(&number);
        }
    }

    /// The allocated sectors in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (u32, &Arc<SectorData>)> {
        self.groups.iter().flat_map(sectors_in_group)
    }

    /// The allocated sectors in this range.
    pub fn range(
        &self,
        sectors: Range<u32>,
    ) -> impl DoubleEndedIterator<Item = (u32, &Arc<SectorData>)> {
        let groups = sectors.start / GROUP..sectors.end.div_ceil(GROUP);
        let all = self.groups.range(groups).flat_map(sectors_in_group);
        all.filter(move |(sector, _)| sectors.contains(sector))
    }

    /// Copies bytes from `offset` on; what is not allocated reads as zeros.
    pub fn read(&self, buf: &mut [u8], offset: u64) {
        let mut done = 0;
        let mut number = (offset / SECTOR as u64) as u32 / GROUP;
        let mut group = self.groups.get(&number);
        for piece in pieces(offset, buf.len()) {
            if piece.sector / GROUP != number {
                number = piece.sector / GROUP;
                group = self.groups.get(&number);
            }
            let to = &mut buf[done..done + piece.len];
            match group.and_then(|group| group.sectors()[index_in_group(piece.sector)].as_ref()) {
                Some(data) => to.copy_from_slice(&data.bytes[piece.from..piece.from + piece.len]),
                None => to.fill(0),
            }
            done += piece.len;
        }
    }

    /// The first `len` bytes.
    pub fn content(&self, len: u64) -> Vec<u8> {
        let mut bytes = vec![0; len as usize];
        self.read(&mut bytes, 0);
        bytes
    }

    /// Drops everything from `len` on. The rest of the last sector becomes zeros. `dropped` is
    /// called for each sector that is dropped.
    pub fn truncate(&mut self, len: u64, mut dropped: impl FnMut(u32, Arc<SectorData>)) {
        let last = (len / SECTOR as u64) as u32;
        let within = (len % SECTOR as u64) as usize;
        let tail = self.range(last..u32::MAX).rev();
        let from_the_end: Vec<_> = tail.map(|(sector, data)| (sector, data.clone())).collect();
        for (sector, data) in from_the_end {
            if sector > last || within == 0 {
                self.set(sector, None);
                dropped(sector, data);
            } else if data.bytes[within..].iter().any(|byte| *byte != 0) {
                self.set(sector, Some(data.truncated(within)));
            }
        }
    }

    /// The hash of the content: holes and zeros are the same.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of sectors that take space.
    pub fn allocated(&self) -> u64 {
        self.allocated
    }
}

/// Whole groups, for `paging.rs` and for reading without paging in.
impl Image {
    pub fn group(&self, number: u32) -> Option<&Arc<Group>> {
        self.groups.get(&number)
    }

    pub fn groups(&self) -> impl Iterator<Item = (u32, &Group)> {
        self.groups
            .iter()
            .map(|(number, group)| (*number, &**group))
    }

    /// The groups in this range that are not holes.
    pub fn numbers(&self, range: Range<u32>) -> Vec<u32> {
        self.groups
            .range(range)
            .map(|(number, _)| *number)
            .collect()
    }

    /// `group` must have the same content and the same holes as the one that it replaces.
    pub fn replace_group(&mut self, number: u32, group: Arc<Group>) {
        self.groups.insert(number, group);
    }

    /// Fills a hole with a group that begins with `bytes`, and has holes after them.
    pub fn add_group(&mut self, number: u32, group: Group, bytes: &[u8]) {
        let (sectors, rest) = bytes.as_chunks();
        let mut last = [0; SECTOR];
        last[..rest.len()].copy_from_slice(rest);
        let sectors = sectors.iter().chain((!rest.is_empty()).then_some(&last));
        for (index, sector) in (u64::from(number * GROUP)..).zip(sectors) {
            let hash = hash_of(sector);
            self.hash ^= if hash == 0 { 0 } else { mix(hash, index) };
            self.allocated += 1;
        }
        self.groups.insert(number, Arc::new(group));
    }
}

fn index_in_group(sector: u32) -> usize {
    (sector % GROUP) as usize
}

fn sectors_in_group<'a>(
    (number, group): (&'a u32, &'a Arc<Group>),
) -> impl DoubleEndedIterator<Item = (u32, &'a Arc<SectorData>)> {
    let first = number * GROUP;
    let sectors = group.sectors().iter().enumerate();
    sectors.filter_map(move |(index, data)| Some((first + index as u32, data.as_ref()?)))
}

/// What the sector contributes to the hash of its image.
pub(super) fn sector_share(sector: Option<&Arc<SectorData>>, index: u32) -> u64 {
    match sector {
        Some(data) if data.hash != 0 => mix(data.hash, u64::from(index)),
        _ => 0,
    }
}

/// Like `sector_share`, in a file of `len` bytes: bytes past its end do not count.
pub(super) fn sector_share_within(sector: Option<&Arc<SectorData>>, index: u32, len: u64) -> u64 {
    match (sector, len.saturating_sub(start_of(index))) {
        (_, 0) => 0,
        (Some(data), within) if within < SECTOR as u64 => {
            sector_share(Some(&data.truncated(within as usize)), index)
        }
        _ => sector_share(sector, index),
    }
}

/// Splitmix64's finalizer over two words. It makes sure that the same bytes in two sectors do not
/// cancel out in an XOR.
pub(super) fn mix(a: u64, b: u64) -> u64 {
    let mut x = a ^ (b + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The part of a range of bytes that lies in one sector.
#[derive(Debug, Clone, Copy)]
pub(super) struct Piece {
    pub sector: u32,
    /// The offset within the sector.
    pub from: usize,
    pub len: usize,
}

/// The pieces of `len` bytes from `offset` on.
pub(super) fn pieces(offset: u64, len: usize) -> impl Iterator<Item = Piece> {
    let end = offset + len as u64;
    let mut next = offset;
    std::iter::from_fn(move || {
        if next == end {
            return None;
        }
        let from = (next % SECTOR as u64) as usize;
        let len = (SECTOR - from).min((end - next) as usize);
        let sector = (next / SECTOR as u64) as u32;
        next += len as u64;
        Some(Piece { sector, from, len })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sector(byte: u8) -> Sector {
        Some(SectorData::new([byte; SECTOR]))
    }

    #[test]
    fn the_hash_is_of_the_content_not_of_its_history() {
        let mut one = Image::default();
        one.set(3, sector(1));
        one.set(40, sector(2));
        let mut other = Image::default();
        other.set(40, sector(9));
        other.set(40, sector(2));
        other.set(100, sector(5));
        other.set(100, None);
        other.set(3, sector(1));
        other.set(4, sector(0));
        assert_eq!(one.hash(), other.hash());
        assert_eq!((one.allocated(), other.allocated()), (2, 3));
        other.set(4, sector(1));
        assert_ne!(one.hash(), other.hash());
    }

    #[test]
    fn the_same_sectors_in_other_places_hash_differently() {
        let mut one = Image::default();
        one.set(0, sector(1));
        one.set(1, sector(2));
        let mut other = Image::default();
        other.set(0, sector(2));
        other.set(1, sector(1));
        assert_ne!(one.hash(), other.hash());
    }

    #[test]
    fn a_truncation_zeroes_the_rest_of_its_sector() {
        let mut image = Image::default();
        (0..3).for_each(|n| image.set(n, sector(7)));
        let mut dropped = Vec::new();
        image.truncate(600, |sector, _| dropped.push(sector));
        assert_eq!(dropped, [2]);
        let mut expected = vec![7; 600];
        expected.resize(2000, 0);
        assert_eq!(image.content(2000), expected);
    }
}
