//! Hashes a simulated disk, so that a search can recognise a state that it has already checked.
//!
//! The durable hash is an XOR with one *share* for each file, and is updated with each change.
//! A share covers the file's paths, length and content. A file without a path has no share.

use super::hash::{Delta, file_share};
use super::image::{SECTOR, sector_share, sector_share_within};
use super::inode::Inode;
use super::state::State;
use crate::rng::hash;

impl State {
    /// The hash of the disk and the page cache. That of the cache is derived from the durable one,
    /// by replacing the share of each file whose paths or content may differ in the cache.
    pub fn image_hash(&self) -> u64 {
        let mut cache_hash = self.durable_hash;
        let all_persist = vec![true; self.names.pending.len()];
        let cached_names = self.names.outcome(&all_persist);
        cache_hash ^= cached_names.delta.non_files; // directories and special files
        let new_paths = cached_names.delta.paths(|inode| self.file(inode).paths);
        let has_new_paths = |id| new_paths.binary_search_by_key(&id, |(id, _)| *id).is_ok();
        let touched = self.touched().map(|(inode, file)| (inode, file.paths));
        let only_written = touched.filter(|(inode, _)| !has_new_paths(*inode));
        for (inode, paths) in new_paths.iter().copied().chain(only_written) {
            let file = self.file(inode);
            cache_hash ^= file.hash_share; // takes the durable share out
            if paths.links > 0 {
                let content = file.cache.hash() ^ file.attributes_hash;
                cache_hash ^= file_share(paths.hash, file.cache_len, content);
            }
        }
        hash(&[self.durable_hash, cache_hash]) ^ self.attributes.non_files_hash
    }

    /// To be called when the durable content of the file, or its paths, may have changed.
    pub fn update_hash(&mut self, inode: u64) {
        let file = self.file(inode);
        let share = file.current_hash_share();
        if share != file.hash_share {
            self.durable_hash ^= share ^ file.hash_share;
            self.file_mut(inode).hash_share = share;
        }
    }

    /// To be called when names on the disk have changed.
    pub fn update_paths(&mut self, delta: Delta) {
        self.durable_hash ^= delta.non_files;
        for (inode, paths) in delta.paths(|inode| self.file(inode).paths) {
            self.file_mut(inode).paths = paths;
            self.update_hash(inode);
        }
    }
}

impl Inode {
    /// Recomputes the file's share of the durable hash. `hash_share` is the one last XORed in.
    pub fn current_hash_share(&self) -> u64 {
        match self.paths.links {
            0 => 0,
            _ => file_share(
                self.paths.hash,
                self.durable().1,
                self.disk_hash() ^ self.attributes_hash,
            ),
        }
    }

    /// The hash of the durable content up to `disk_len`. Data may be durable before its length is.
    pub fn disk_hash(&self) -> u64 {
        if let Some(undo) = self.undo() {
            undo.hash
        } else if self.has_sectors_past_end {
            self.disk.hash() ^ self.hash_past(self.disk_len, |_| true)
        } else {
            self.disk.hash()
        }
    }

    /// The value to XOR into `disk.hash()` to leave out the bytes past `len`: it exchanges the
    /// share of each `counted` sector for that of its part before `len`. Usually it is 0.
    pub fn hash_past(&self, len: u64, counted: impl Fn(u32) -> bool) -> u64 {
        let mut hash = 0;
        for (sector, data) in self.disk.range((len / SECTOR as u64) as u32..u32::MAX) {
            if counted(sector) {
                hash ^= sector_share(Some(data), sector);
                hash ^= sector_share_within(Some(data), sector, len);
            }
        }
        hash
    }
}
