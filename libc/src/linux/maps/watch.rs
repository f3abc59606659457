//! Finds the pages of a mirror that stores have dirtied. Holes are never looked at.
//!
//! | A page that | is dirty if |
//! |---|---|
//! | was a hole at the last look | it is not all zeros, since a load fills a hole too |
//! | has a dirty bit in each of its maps | one of those bits is set |
//! | lacks one: a map was moved or removed, or the kernel has no such bits | its bytes have changed |
//!
//! The last rule misses a store of the same bytes. That matters only after a failed sync, which leaves
//! its pages clean: such a store is how a program retries.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::num::TryFromIntError;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use rangemap::RangeSet;

use super::PAGE;
use super::dirty_bits::DirtyBits;
use super::regions::{MirrorId, Region};

pub(super) struct Watch {
    mirror: MirrorId,
    bits: Option<Arc<DirtyBits>>,
    /// The maps that can change the file. Each has dirty bits for the pages in `filled`.
    regions: Vec<Region>,
    /// The pages that were not holes at the last look.
    filled: RangeSet<u64>,
    /// What the simulated file has in each of the `filled` pages.
    clean: BTreeMap<u64, Vec<u8>>,
    /// The pages that stores have dirtied since their last sync.
    unsynced: RangeSet<u64>,
    /// The pages whose last sync has failed, and that were not dirtied since.
    failed: RangeSet<u64>,
    /// Those of them that may have had a store of the same bytes.
    unwatched: RangeSet<u64>,
}

fn pages(bytes: &Range<u64>) -> impl Iterator<Item = u64> + use<> {
    bytes.clone().step_by(PAGE as usize)
}

/// The page has zeros after the end of the file. Also returns the length before that end.
fn read_page(real: &File, at: u64) -> io::Result<(Vec<u8>, usize)> {
    let mut page = vec![0; PAGE as usize];
    let len = real.read_at(&mut page, at)?;
    Ok((page, len))
}

/// Fails if the file has no such place.
fn seek(real: &File, from: u64, whence: libc::c_int) -> Result<u64, TryFromIntError> {
    // SAFETY: it takes no pointer.
    u64::try_from(unsafe { libc::lseek(real.as_raw_fd(), from as i64, whence) })
}

impl Watch {
    /// The mirror must not have had any store yet.
    pub fn new(mirror: MirrorId, real: &File) -> io::Result<Self> {
        let mut watch = Watch {
            mirror,
            bits: DirtyBits::of_this_process(),
            regions: Vec::new(),
            filled: RangeSet::new(),
            clean: BTreeMap::new(),
            unsynced: RangeSet::new(),
            failed: RangeSet::new(),
            unwatched: RangeSet::new(),
        };
        for at in watch.find_filled_holes(real)?.iter().flat_map(pages) {
            watch.clean.insert(at, read_page(real, at)?.0);
        }
        Ok(watch)
    }

    pub fn add(&mut self, region: Region) {
        self.regions.retain(|old| old.addresses != region.addresses);
        let registered = (self.bits.as_ref()).and_then(|bits| bits.register(&region.addresses));
        match registered.and_then(|()| self.take_bits(&region, &self.filled, drop)) {
            Some(()) => self.regions.push(region),
            None => self.bits = None,
        }
    }

    /// Follows a write that both the simulated file and the mirror have got.
    pub fn note_write(&mut self, mut bytes: &[u8], offset: u64) {
        let whole = offset / PAGE * PAGE..(offset + bytes.len() as u64).next_multiple_of(PAGE);
        self.fill(&self.filled.gaps(&whole).collect());
        self.forget_failure(whole.clone());
        for at in pages(&whole) {
            let room = &mut self.clean_page(at)[offset.saturating_sub(at) as usize..];
            let part;
            (part, bytes) = bytes.split_at(room.len().min(bytes.len()));
            room[..part.len()].copy_from_slice(part);
        }
    }

    pub fn note_len(&mut self, len: u64) {
        self.filled.remove(len.next_multiple_of(PAGE)..u64::MAX);
        self.unsynced.remove(len.next_multiple_of(PAGE)..u64::MAX);
        self.forget_failure(len.next_multiple_of(PAGE)..u64::MAX);
        self.clean.split_off(&len);
        if let Some(last) = self.clean.get_mut(&(len / PAGE * PAGE)) {
            last[(len % PAGE) as usize..].fill(0);
        }
    }

    /// Whether it is unknown if a sync of these bytes has anything to write.
    pub fn is_unwatched(&self, bytes: &Range<u64>) -> bool {
        self.unwatched.overlaps(bytes)
    }

    pub fn note_sync(&mut self, bytes: &Range<u64>, has_failed: bool) {
        let all = self.unsynced.iter().flat_map(pages);
        let synced = Vec::from_iter(all.filter(|at| *at < bytes.end && at + PAGE > bytes.start));
        for at in synced {
            self.unsynced.remove(at..at + PAGE);
            self.failed.extend(has_failed.then_some(at..at + PAGE));
        }
    }

    fn forget_failure(&mut self, pages: Range<u64>) {
        self.failed.remove(pages.clone());
        self.unwatched.remove(pages);
    }

    /// Visits each dirty page with its offset. The page counts as clean afterwards.
    pub fn take_dirty(
        &mut self,
        real: &File,
        mut visit: impl FnMut(u64, &mut [u8]),
    ) -> io::Result<()> {
        let (mut stored, mut knows_all) = (RangeSet::new(), self.bits.is_some());
        for region in &self.regions {
            knows_all &= self
                .take_bits(region, &self.filled, |it| stored.insert(it))
                .is_some();
        }
        if !knows_all && self.bits.is_some() {
            self.regions.clear();
            for region in Region::of(self.mirror)?
                .into_iter()
                .filter(Region::can_change_file)
            {
                self.add(region);
            }
        }
        let mut suspects = self.find_filled_holes(real)?;
        suspects.extend(
            if knows_all { &stored } else { &self.filled }
                .iter()
                .cloned(),
        );
        for at in suspects.iter().flat_map(pages) {
            let (mut page, len) = read_page(real, at)?;
            let clean = self.clean_page(at);
            if stored.contains(&at) || page != *clean {
                clean.copy_from_slice(&page);
                self.unsynced.insert(at..at + PAGE);
                self.forget_failure(at..at + PAGE);
                visit(at, &mut page[..len]);
            }
        }
        if !knows_all {
            self.unwatched.clone_from(&self.failed);
        }
        Ok(())
    }

    /// Forgets the pages with these bytes that have become holes, and returns the offset and the length
    /// of each. Otherwise a new hole would hide a filled one from the count of blocks.
    pub fn take_punched(
        &mut self,
        real: &File,
        bytes: &Range<u64>,
    ) -> io::Result<Vec<(u64, usize)>> {
        let len = real.metadata()?.len();
        let known = self.clean.range(bytes.clone()).map(|(at, _)| *at);
        let punched =
            Vec::from_iter(known.filter(|at| seek(real, *at, libc::SEEK_DATA) != Ok(*at)));
        for at in &punched {
            self.filled.remove(*at..at + PAGE);
            self.clean.remove(at);
        }
        let with_len = |at: u64| (at, len.saturating_sub(at).min(PAGE) as usize);
        Ok(punched.into_iter().map(with_len).collect())
    }

    fn clean_page(&mut self, at: u64) -> &mut [u8] {
        self.clean
            .entry(at)
            .or_insert_with(|| vec![0; PAGE as usize])
    }

    /// Visits the dirty ones among these pages of the file. `None` if the region has lost its bits.
    fn take_bits(
        &self,
        region: &Region,
        among: &RangeSet<u64>,
        mut visit: impl FnMut(Range<u64>),
    ) -> Option<()> {
        let bits = self.bits.as_ref().filter(|_| region.is_intact())?;
        let mut parts = among.iter().filter_map(|bytes| region.addresses_of(bytes));
        parts.try_for_each(|part| bits.take(part, |dirty| visit(region.bytes_at(&dirty))))
    }

    fn find_filled_holes(&mut self, real: &File) -> io::Result<RangeSet<u64>> {
        let (mut holes, mut end) = (RangeSet::new(), 0);
        if self.bits.is_some() && real.metadata()?.blocks() * 512 == self.clean.len() as u64 * PAGE
        {
            return Ok(holes);
        }
        while let Ok(start) = seek(real, end, libc::SEEK_DATA) {
            end = seek(real, start, libc::SEEK_HOLE)
                .map_err(io::Error::other)?
                .next_multiple_of(PAGE);
            holes.extend(self.filled.gaps(&(start..end)));
        }
        self.fill(&holes);
        Ok(holes)
    }

    fn fill(&mut self, holes: &RangeSet<u64>) {
        for region in self.regions.iter().filter(|_| !holes.is_empty()) {
            // The next look notices a region that has lost its bits.
            self.take_bits(region, holes, drop);
        }
        self.filled.extend(holes.iter().cloned());
    }
}
