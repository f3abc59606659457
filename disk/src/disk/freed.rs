//! Remembers the content of the simulated disk's freed blocks. After a power cut, a newly allocated
//! block whose data was lost may still show such stale bytes; `crash.rs` gets them from here.

use std::collections::VecDeque;
use std::sync::Arc;

use super::image::{Image, SECTOR, SectorData, mix};
use super::volumes::Volume;

/// How many sectors are remembered. The oldest are dropped first.
const CAPACITY: usize = 128;

/// The latest freed sectors, each with its index in the file that it was in.
#[derive(Debug, Clone, Default)]
pub(super) struct Freed {
    sectors: Arc<VecDeque<(u32, Arc<SectorData>)>>,
}

/// A block never shows bytes from another disk.
#[derive(Debug, Clone, Default)]
pub(super) struct FreedByVolume {
    /// Apart from the others, so that a clone allocates nothing if there is only one volume.
    first: Freed,
    others: Vec<Freed>,
}

impl FreedByVolume {
    pub fn add_volume(&mut self) {
        self.others.push(Freed::default());
    }

    pub fn of(&self, volume: Volume) -> &Freed {
        match usize::from(volume).checked_sub(1) {
            None => &self.first,
            Some(index) => &self.others[index],
        }
    }

    pub fn of_mut(&mut self, volume: Volume) -> &mut Freed {
        match usize::from(volume).checked_sub(1) {
            None => &mut self.first,
            Some(index) => &mut self.others[index],
        }
    }
}

impl Freed {
    pub fn push(&mut self, sector: u32, data: Arc<SectorData>) {
        if data.is_zero() {
            return;
        }
        let sectors = Arc::make_mut(&mut self.sectors);
        if sectors.len() == CAPACITY {
            sectors.pop_front();
        }
        sectors.push_back((sector, data));
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<SectorData>> {
        self.sectors.iter().map(|(_, data)| data)
    }

    /// Adds the sectors of a file that was deleted.
    pub fn push_all(&mut self, image: &Image) {
        // Only the last ones would stay, and a large file need not be paged in for them.
        let sectors = image.iter().rev().filter(|(_, data)| !data.is_zero());
        let first = sectors
            .take(CAPACITY)
            .last()
            .map_or(u32::MAX, |(sector, _)| sector);
        for (sector, data) in image.range(first..u32::MAX) {
            self.push(sector, data.clone());
        }
    }

    /// The content of a block that was allocated as this sector of a file, but never written. The
    /// random number `draw` chooses noise, any freed sector, or what an older file had in the same
    /// sector. The last is preferred, because it looks most like real data.
    pub fn garbage(&self, sector: u32, draw: u64) -> Arc<SectorData> {
        match draw % 8 {
            0 => noise(draw),
            _ => self.stale(sector, draw).unwrap_or_else(|| noise(draw)),
        }
    }

    /// Like `garbage`, but never noise. `None` if no freed sector is remembered.
    pub fn stale(&self, sector: u32, draw: u64) -> Option<Arc<SectorData>> {
        let same_place: Vec<_> = self
            .sectors
            .iter()
            .filter(|(index, _)| *index == sector)
            .collect();
        // The high bits of `draw` choose the sector, so that it is independent of `draw % 8`.
        let pick = (draw >> 8) as usize;
        let (_, data) = match draw % 8 {
            0..=4 if !same_place.is_empty() => same_place[pick % same_place.len()],
            _ if self.sectors.is_empty() => return None,
            _ => &self.sectors[pick % self.sectors.len()],
        };
        Some(data.clone())
    }
}

fn noise(draw: u64) -> Arc<SectorData> {
    let mut bytes = [0; SECTOR];
    for (n, word) in (0..).zip(bytes.as_chunks_mut::<8>().0) {
        *word = mix(draw, n).to_le_bytes();
    }
    SectorData::new(bytes)
}
