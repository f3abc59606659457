//! What one file may contain after a power cut, once `reach.rs` has fixed its length and how far
//! the filesystem's log is durable.
//!
//! The unsynced versions of one sector are a *chain*. A *level* says which of them the sector has:
//! 0 is its durable content. Trying all combinations of levels would take too long. So this is how
//! it is decided whether a file can have given bytes:
//! 1. Each sector starts at level 0.
//! 2. Apply the rules of the filesystem. They raise some levels. If they lower one, the version
//!    that the sector needs can't persist, and there is no solution.
//! 3. Raise each sector that shows other bytes to its next level that shows the given ones. If it
//!    has none, there is no solution.
//! 4. Repeat from 2 until no level changes.
//!
//! This finds the lowest solution if there is any, because no step raises a level further than it
//! must.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::freed::Freed;
use super::image::{SECTOR, SectorData, sector_share, sector_share_within, start_of};
use super::inode::Inode;
use super::pending::{Chain, FilePending};
use super::profile::{MetadataLog, Profile};
use super::rules::Decided;

/// A file with one of its possible lengths. What its sectors contain is still open.
pub(super) struct SizedFile<'a> {
    pub file: &'a Inode,
    /// Its unsynced changes, and the choices that `reach.rs` has made. `None`: all is synced.
    pub pending: Option<(&'a FilePending, Decided)>,
    pub profile: &'a Profile,
    /// Old contents of freed sectors. A newly allocated block may expose them as *garbage*.
    pub freed: &'a Freed,
    pub len: u64,
}

impl SizedFile<'_> {
    /// The sectors with pending versions. All others have their durable content.
    fn chains(&self) -> &[Chain] {
        self.pending.map_or(&[], |(pending, _)| &pending.chains)
    }

    pub fn can_contain(&self, bytes: &[u8]) -> bool {
        if bytes.len() as u64 != self.len {
            return false;
        }
        let sectors = bytes.chunks(SECTOR).map(|part| {
            let mut sector = [0; SECTOR];
            sector[..part.len()].copy_from_slice(part);
            SectorData::new(sector)
        });
        let wanted: Vec<Arc<SectorData>> = sectors.collect();
        let durable_ones_match = (0..).zip(&wanted).all(|(sector, wanted)| {
            self.has_chain(sector) || self.shows(self.file.disk.get(sector), sector, wanted)
        });
        durable_ones_match && self.has_levels_for(&wanted)
    }

    fn has_chain(&self, sector: u32) -> bool {
        self.chains()
            .binary_search_by_key(&sector, |chain| chain.sector)
            .is_ok()
    }

    /// Whether there are possible levels at which each sector shows what is wanted: steps 1 to 4.
    fn has_levels_for(&self, wanted: &[Arc<SectorData>]) -> bool {
        let mut levels = vec![0; self.chains().len()];
        loop {
            let Some(possible) = self.raised_by_rules(&levels) else {
                return false;
            };
            levels.clone_from(&possible);
            for (chain, level) in self.chains().iter().zip(&mut levels) {
                let Some(wanted) = wanted.get(chain.sector as usize) else {
                    continue; // The sector is past the end.
                };
                while !self.can_show(*chain, *level, wanted) {
                    *level += 1;
                    if *level > chain.range().len() {
                        return false;
                    }
                }
            }
            if levels == possible {
                return true;
            }
        }
    }

    /// The lowest possible levels that are at least as high as these. `None`: there are none.
    fn raised_by_rules(&self, levels: &[usize]) -> Option<Vec<usize>> {
        let mut raised = levels.to_vec();
        let Some((pending, decided)) = self.pending else {
            return Some(raised);
        };
        if self.profile.log == MetadataLog::None {
            return Some(raised);
        }
        pending.adjust_levels(self.profile, decided, &mut raised);
        let is_lowered = raised.iter().zip(levels).any(|(new, old)| new < old);
        // With a log for each file (btrfs), a version can't persist if the log has lost its
        // operation. And a write that made the file longer persists only with its length.
        let can_persist = |(chain, level): (&Chain, &usize)| {
            let Some(index) = level.checked_sub(1) else {
                return true; // The durable content.
            };
            let op = pending.chain(*chain)[index].unit.op;
            let length_is_older = decided.length_op.is_none_or(|length_op| length_op < op);
            let lacks_its_length = pending.growing_writes.contains(&op) && length_is_older;
            !lacks_its_length && !decided.frontier.loses(op)
        };
        let is_possible = self.profile.log != MetadataLog::File
            || pending.chains.iter().zip(&raised).all(can_persist);
        (!is_lowered && is_possible).then_some(raised)
    }

    /// Whether the sector shows these bytes at this level, as data or as garbage.
    fn can_show(&self, chain: Chain, level: usize, wanted: &Arc<SectorData>) -> bool {
        let shows = |data| self.shows(data, chain.sector, wanted);
        shows(self.data(chain, level))
            || (self.can_be_garbage(chain, level) && self.freed.iter().map(Some).any(shows))
    }

    fn data(&self, chain: Chain, level: usize) -> Option<&Arc<SectorData>> {
        match (self.pending, level.checked_sub(1)) {
            (Some((pending, _)), Some(index)) => {
                let version = &self.file.pending[pending.version_index(chain, index)];
                version.data.as_ref()
            }
            _ => self.file.disk.get(chain.sector),
        }
    }

    /// Whether a later version allocated a block, which may have survived without its data.
    fn can_be_garbage(&self, chain: Chain, level: usize) -> bool {
        let Some((pending, _)) = self.pending else {
            return false;
        };
        let mut lost = pending.chain(chain)[level..].iter();
        self.profile.fresh.shows_foreign_bytes() && lost.any(|version| version.allocates)
    }

    fn shows(&self, data: Option<&Arc<SectorData>>, sector: u32, wanted: &Arc<SectorData>) -> bool {
        self.hash(data, sector) == sector_share(Some(wanted), sector)
    }

    /// The sector's *share* of a content's hash, which is the XOR of all shares. Bytes past the
    /// file's end do not count.
    fn hash(&self, data: Option<&Arc<SectorData>>, sector: u32) -> u64 {
        sector_share_within(data, sector, self.len)
    }

    /// The hashes of all contents; `None` if there are more than `limit`.
    pub fn content_hashes(&self, limit: usize) -> Option<BTreeSet<u64>> {
        let sectors = self.file.disk.iter();
        let synced = sectors.filter(|(sector, _)| !self.has_chain(*sector));
        let durable = synced.fold(0, |all, (sector, data)| all ^ self.hash(Some(data), sector));
        let mut hashes = BTreeSet::new();
        for levels in self.possible_levels(limit)? {
            hashes.extend(self.hashes_at(&levels, durable, limit)?);
            if hashes.len() > limit {
                return None;
            }
        }
        Some(hashes)
    }

    /// The hashes of the contents with the sectors at these levels. There are several if garbage
    /// may show in a sector. `durable`: the hash of the sectors without pending versions.
    fn hashes_at(&self, levels: &[usize], durable: u64, limit: usize) -> Option<BTreeSet<u64>> {
        let mut hashes = BTreeSet::from([durable]);
        for (chain, level) in self.chains().iter().zip(levels) {
            let levels = if self.profile.log == MetadataLog::None {
                0..=chain.range().len() // No rule ties the sectors together.
            } else {
                *level..=*level
            };
            let mut of_sector = BTreeSet::new();
            for level in levels {
                of_sector.insert(self.hash(self.data(*chain, level), chain.sector));
                if self.can_be_garbage(*chain, level) {
                    let freed = self.freed.iter();
                    of_sector.extend(freed.map(|data| self.hash(Some(data), chain.sector)));
                }
            }
            hashes = combined(&hashes, &of_sector, limit)?;
        }
        Some(hashes)
    }

    /// All possible combinations of levels. The search starts from the lowest one, and raises each
    /// level in turn. `None` if there are more than `limit`. Without a log, [`Self::hashes_at`]
    /// tries all levels, and one combination is enough.
    fn possible_levels(&self, limit: usize) -> Option<BTreeSet<Vec<usize>>> {
        let chains = self.chains();
        let Some(lowest) = self.raised_by_rules(&vec![0; chains.len()]) else {
            return Some(BTreeSet::new());
        };
        let mut found = BTreeSet::from([lowest.clone()]);
        if self.profile.log == MetadataLog::None {
            return Some(found);
        }
        let mut to_raise = vec![lowest];
        while let Some(levels) = to_raise.pop() {
            for (index, chain) in chains.iter().enumerate() {
                if start_of(chain.sector) >= self.len {
                    continue; // The sector is past the end.
                }
                // A later version may be possible where the next one is not.
                for level in levels[index] + 1..=chain.range().len() {
                    let mut wanted = levels.clone();
                    wanted[index] = level;
                    let Some(raised) = self.raised_by_rules(&wanted) else {
                        continue;
                    };
                    if found.insert(raised.clone()) {
                        to_raise.push(raised);
                    }
                    if found.len() > limit {
                        return None;
                    }
                }
            }
        }
        Some(found)
    }
}

/// Each hash of one set combined with each of the other. `None` if there may be more than `limit`.
pub(super) fn combined(
    a: &BTreeSet<u64>,
    b: &BTreeSet<u64>,
    limit: usize,
) -> Option<BTreeSet<u64>> {
    if a.len() * b.len() > limit {
        return None;
    }
    let pairs = a.iter().flat_map(|a| b.iter().map(move |b| a ^ b));
    Some(pairs.collect())
}
