//! Finds what programs have stored into shared maps, and writes it to the simulated disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::rc::Rc;

use afterimage_disk::disk::{OpenFile, SimFs, is_injected};
use afterimage_disk::fs::FileExt as _;

use super::{DataDir, PAGE, WatchEnd, changes, real_pages};
use crate::tracee::Tracee;

/// Finding the stores into a map means comparing the whole file.
const SMALL_MAPS_BYTES: u64 = 256 << 10;

/// Whether the files that have been mapped writable can be compared at each event.
pub fn are_small<'a>(all: impl Iterator<Item = &'a MappedFile>) -> io::Result<bool> {
    let writable = all.filter(|mapped| mapped.was_writable);
    let sizes = writable.map(|mapped| Ok(mapped.real.metadata()?.blocks() * 512));
    Ok(sizes.sum::<io::Result<u64>>()? <= SMALL_MAPS_BYTES)
}

/// A file that has had a shared map through a writable descriptor.
pub struct MappedFile {
    pub file: Rc<OpenFile>,
    pub real: File,
    /// Whether one of its maps has been writable. Until then there are no stores to find.
    pub was_writable: bool,
    /// The offsets of pages that are dirty even if their bytes have not changed.
    pub dirty_pages: BTreeSet<u64>,
}

impl MappedFile {
    pub fn new(file: Rc<OpenFile>, real: File) -> Self {
        MappedFile {
            file,
            real,
            was_writable: false,
            dirty_pages: BTreeSet::new(),
        }
    }

    /// Writes the stores to `disk`, which has the file.
    pub fn write_back(&mut self, disk: &SimFs) -> io::Result<()> {
        let len = self.real.metadata()?.len();
        let old = super::simulated_pages(disk, self.file.id());
        let new = real_pages(&self.real)?;
        for (offset, page) in changes(&old, &new, &self.dirty_pages) {
            let page_len = PAGE.min(len.saturating_sub(offset) as usize);
            self.file.write_all_at(&page[..page_len], offset)?;
            self.dirty_pages.remove(&offset);
        }
        Ok(())
    }
}

impl DataDir {
    /// Writes the stores into the maps of one file, or of all, to the simulated disk.
    pub fn write_back(&mut self, only: Option<u64>) -> io::Result<()> {
        self.collect_watched_stores();
        let is_chosen = |mapped: &MappedFile| only.is_none_or(|id| id == mapped.file.id());
        for mapped in self.mapped.values_mut() {
            if mapped.was_writable && is_chosen(mapped) {
                mapped.write_back(&self.disk)?;
            }
        }
        Ok(())
    }

    /// Keeps the simulated disk up to date between syncs. Returns false if the maps are too large for
    /// that.
    pub fn write_back_small_maps(&mut self) -> io::Result<bool> {
        if !are_small(self.mapped.values())? {
            return Ok(false);
        }
        self.try_write_back().map(|()| true)
    }

    /// After a fault the stores stay in the map, and the next write-back tries again.
    pub fn try_write_back(&mut self) -> io::Result<()> {
        match self.write_back(None) {
            Err(error) if is_injected(&error) || self.disk.crash_fired() => Ok(()),
            result => result,
        }
    }

    /// Call this while the process still has its memory.
    pub fn forget_process(&mut self, process: Tracee) {
        self.collect_watched_stores();
        self.watch.forget(process);
    }

    pub fn collect_watched_stores(&mut self) {
        for (page, end) in self.watch.take_ended() {
            let Some(mapped) = self.mapped.get_mut(&page.inode) else {
                continue;
            };
            let pages = match end {
                WatchEnd::Stored => &mut mapped.dirty_pages,
                WatchEnd::Lost => self.unwatched.entry(mapped.file.id()).or_default(),
            };
            pages.insert(page.offset);
        }
    }

    /// Comes between the write-back of a file and its sync. A page that may have been stored again counts
    /// as stored, so that a correct program never loses its data. Returns whether there was such a page.
    pub fn assume_stores(&mut self, file: &OpenFile) -> io::Result<bool> {
        let Some(unwatched) = self.unwatched.remove(&file.id()) else {
            return Ok(false);
        };
        let doubtful = &unwatched & &file.pages_of_failed_syncs();
        let (pages, len) = (
            super::simulated_pages(&self.disk, file.id()),
            file.cached_len(),
        );
        for offset in &doubtful {
            let page = pages.get(offset).map_or(&[0; PAGE][..], Vec::as_slice);
            let page_len = PAGE.min(len.unwrap_or(0).saturating_sub(*offset) as usize);
            file.write_all_at(&page[..page_len], *offset)?;
        }
        Ok(!doubtful.is_empty())
    }

    /// The same before a sync of all files.
    pub fn assume_all_stores(&mut self) -> io::Result<bool> {
        let mut has_assumed = false;
        if !self.unwatched.is_empty() {
            for entry in self.disk.entries() {
                if self.unwatched.contains_key(&entry.id) {
                    let file = self.process.open_file(Path::new(&entry.path))?;
                    has_assumed |= self.assume_stores(&file)?;
                }
            }
        }
        Ok(has_assumed)
    }
}
