//! Damages durable data without an error: flips a bit, makes a sector unreadable, or loses or
//! misplaces a write.
//!
//! The caller chooses when a bit flips or a sector becomes unreadable
//! ([`SimFs::damage`](super::SimFs::damage)). A write is lost or misdirected during its sync
//! ([`FaultKind::Lost`]). In both cases the cache does not change: reads show the damage (the
//! *decay*) only after an eviction or a power cut. Only an unreadable sector fails at once, unless
//! a write to it is still pending, that is, unsynced.

use std::fmt;
use std::io;
use std::sync::Arc;

use super::error::DiskError;
use super::image::{Piece, SECTOR, Sector, SectorData, pieces, start_of};
use super::inode::Inode;
use super::operate::{Attempt, Draw};
use super::state::State;
use super::{FaultKind, OpKind, Pattern};
use crate::rng::hash;

const SECTOR_BITS: u64 = SECTOR as u64 * 8;

/// Damage to one durable sector. What the fields leave open is chosen at random.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    pub kind: DamageKind,
    /// Which files; `*` matches any run of characters, see [`Pattern::name`].
    pub file: String,
    /// Counted from the start of the file. `None`: any sector that does not hold only zeros.
    pub sector: Option<u32>,
    /// The bit of the sector that flips, from 0 to 4095. `None`: any bit of a byte that is not 0.
    pub bit: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageKind {
    /// A bit flips.
    Rot,
    /// Every read of the sector fails until it is overwritten. A read that begins before the sector
    /// returns the bytes up to it, without an error.
    Unreadable,
}

impl DamageKind {
    pub const ALL: [DamageKind; 2] = [DamageKind::Rot, DamageKind::Unreadable];

    /// The name under which effects of this damage are counted.
    pub fn observed(self) -> &'static str {
        match self {
            DamageKind::Rot => "bit-rot",
            DamageKind::Unreadable => "unreadable-sector",
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = &self.file;
        match self.kind {
            DamageKind::Rot => write!(f, "rot in {file}")?,
            DamageKind::Unreadable => write!(f, "unreadable: {file}")?,
        }
        for (unit, number) in [("sector", self.sector), ("bit", self.bit)] {
            if let Some(number) = number {
                write!(f, ", {unit} {number}")?;
            }
        }
        Ok(())
    }
}

impl Inode {
    /// Changes the sector on the disk, but not in the cache.
    fn decay_to(&mut self, sector: u32, data: Sector) {
        self.disk.set(sector, data);
        self.hidden_damage.insert(sector);
    }

    /// Drops the clean pages whose sectors have decayed on the disk.
    pub fn show_decay(&mut self) {
        for sector in std::mem::take(&mut self.hidden_damage) {
            // A dirty page will be written over the damage.
            if !self.is_pending(sector) {
                self.cache.set(sector, self.disk.get(sector).cloned());
            }
        }
    }

    fn is_pending(&self, sector: u32) -> bool {
        self.pending.iter().any(|version| version.sector == sector)
    }

    fn is_unreadable(&self, sector: u32) -> bool {
        // Data that was written since has replaced the damaged copy.
        let is_still_there = |bad: &Sector| match (bad, self.disk.get(sector)) {
            (Some(bad), Some(now)) => Arc::ptr_eq(bad, now),
            _ => false,
        };
        self.unreadable.get(&sector).is_some_and(is_still_there) && !self.is_pending(sector)
    }

    /// Fails with the offset of the first unreadable sector among these bytes.
    pub fn check_read(&self, offset: u64, len: usize) -> Result<(), u64> {
        if self.unreadable.is_empty() {
            return Ok(());
        }
        let rest = self.cache_len.saturating_sub(offset);
        let len = len.min(usize::try_from(rest).unwrap_or(usize::MAX));
        self.check_pieces(pieces(offset, len))
    }

    /// The same for a write. Only the sectors that it changes in part count: they are read first.
    pub fn check_write(&self, offset: u64, len: usize) -> Result<(), u64> {
        if self.unreadable.is_empty() {
            return Ok(());
        }
        self.check_pieces(pieces(offset, len).filter(|piece| piece.len < SECTOR))
    }

    fn check_pieces(&self, mut pieces: impl Iterator<Item = Piece>) -> Result<(), u64> {
        match pieces.find(|piece| self.is_unreadable(piece.sector)) {
            Some(bad) => Err(start_of(bad.sector)),
            None => Ok(()),
        }
    }
}

impl Attempt {
    /// The error for an operation that met an unreadable sector. It counts as an injected fault.
    pub fn unreadable(&mut self, offset: u64) -> io::Error {
        self.injected = Some(FaultKind::Eio);
        DiskError::Unreadable(offset).into()
    }
}

/// The item that a random number chooses. `None` if there are none.
fn drawn<T>(items: &[T], draw: u64) -> Option<&T> {
    items.get(draw.checked_rem(items.len() as u64)? as usize)
}

/// A bit of one of the bytes that are not 0, if there are any: most of a sector may be padding that
/// is never read.
fn drawn_bit(bytes: &[u8; SECTOR], draw: u64) -> u64 {
    let nonzero: Vec<usize> = (0..SECTOR).filter(|index| bytes[*index] != 0).collect();
    let byte_draw = hash(&[draw, 1]);
    let byte = drawn(&nonzero, byte_draw).map_or(byte_draw % SECTOR as u64, |byte| *byte as u64);
    byte * 8 + hash(&[draw, 2]) % 8
}

impl State {
    /// Implements `SimFs::damage`. `None`: no sector matches. `draw` is a random number. Hashed
    /// with 0, 1 and 2, it gives independent numbers for the sector, the byte and the bit.
    pub fn damage(&mut self, damage: &Damage, draw: u64) -> Option<Damage> {
        let targets = self.possible_targets(&damage.file, damage.sector);
        let (name, inode, sector) = drawn(&targets, hash(&[draw, 0]))?.clone();
        let mut bytes = *self.file(inode).disk.get(sector)?.bytes();
        let bit = match damage.kind {
            DamageKind::Rot => {
                let any_bit = || drawn_bit(&bytes, draw);
                let bit = damage.bit.map_or_else(any_bit, u64::from) % SECTOR_BITS;
                bytes[bit as usize / 8] ^= 1 << (bit % 8);
                Some(bit as u32)
            }
            DamageKind::Unreadable => None,
        };
        // A fresh allocation: `is_unreadable` compares pointers to detect a later overwrite.
        let data = Some(SectorData::unshared(bytes));
        let has_booted_since_cut = self.boot > 0;
        let file = self.touch(inode);
        file.decay_to(sector, data.clone());
        if damage.kind == DamageKind::Unreadable {
            file.unreadable.insert(sector, data);
        }
        if !has_booted_since_cut {
            // Nothing was read since the power came back, so nothing is cached.
            file.show_decay();
        }
        self.update_hash(inode);
        Some(Damage {
            kind: damage.kind,
            file: name,
            sector: Some(sector),
            bit,
        })
    }

    /// Every sector that a [`Damage`] with these fields may hit: path, inode, sector.
    fn possible_targets(&self, files: &str, wanted: Option<u32>) -> Vec<(String, u64, u32)> {
        let pattern = Pattern {
            kind: None, // only the name counts, so the kind given to `matches` is arbitrary
            name: files.to_owned(),
        };
        let mut targets = Vec::new();
        for (name, inode) in self.names.cache.files() {
            if !pattern.matches(OpKind::Read, &name) {
                continue;
            }
            let file = self.file(inode);
            for (sector, data) in file.disk.iter() {
                let is_within = start_of(sector) < file.disk_len;
                let is_wanted = wanted.map_or(!data.is_zero(), |wanted| sector == wanted);
                if is_within && is_wanted {
                    targets.push((name.clone(), inode, sector));
                }
            }
        }
        targets
    }

    /// Drops one of the sectors that this sync would write, as if it had been written. If the fault
    /// is `Misdirected`, the data overwrites another sector.
    pub fn lose_sector(&mut self, attempt: &mut Attempt, inode: u64) {
        let file = self.file(inode);
        let mut to_write: Vec<usize> = file.latest_versions().into_values().collect();
        // These are indexes into `pending`: the newest unsynced version of each sector. Pages whose
        // sync had failed count as clean, so this sync does not write them.
        to_write.retain(|index| !file.pending[*index].sync_failed);
        let Some(index) = drawn(&to_write, self.draw(Draw::LostSector, attempt, 0)) else {
            return;
        };
        let lost = file.pending[*index].clone();
        if attempt.fault == Some(FaultKind::Misdirected) {
            let Some((other, sector)) = self.other_sector(attempt, inode, lost.sector) else {
                return;
            };
            self.touch(other).decay_to(sector, lost.data);
            self.update_hash(other);
        }
        let file = self.touch(inode);
        file.pending.retain(|version| version.sector != lost.sector);
        file.hidden_damage.insert(lost.sector); // the cache has the new data, the disk the old
        attempt.injected = attempt.fault;
    }

    /// Draws a durable sector other than this one. Returns its inode and its number.
    fn other_sector(&self, attempt: &Attempt, inode: u64, sector: u32) -> Option<(u64, u32)> {
        let mut others = self.possible_targets("*", None);
        others.retain(|(_, file, index)| (*file, *index) != (inode, sector));
        let (_, file, sector) = drawn(&others, self.draw(Draw::WrongPlace, attempt, 0))?;
        Some((*file, *sector))
    }
}
