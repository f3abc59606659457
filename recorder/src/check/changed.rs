//! Finds the files that a command has created, written or removed in a real directory.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use walkdir::WalkDir;
use xxhash_rust::xxh3::xxh3_64;

const PIECE_BYTES: usize = 1 << 20;

/// The inode, the length and the modification time of each file, by its relative path.
pub(super) struct Stamps(BTreeMap<String, (u64, u64, [i64; 2])>);

impl Stamps {
    /// What can't be read counts as absent: a command may remove its directory, or deny access to it.
    pub fn of(dir: &Path) -> Self {
        let files = WalkDir::new(dir).into_iter().filter_map(|entry| {
            let entry = entry.ok()?;
            let status = entry
                .path()
                .symlink_metadata()
                .ok()
                .filter(|status| !status.is_dir())?;
            let path = entry.path().strip_prefix(dir).ok()?.to_string_lossy();
            let modified = [status.mtime(), status.mtime_nsec()];
            Some((path.into_owned(), (status.ino(), status.len(), modified)))
        });
        Stamps(files.collect())
    }

    /// The paths that differ in `dir` now.
    pub fn changed_in(&self, dir: &Path) -> BTreeSet<String> {
        let now = Stamps::of(dir);
        let paths = self.0.keys().chain(now.0.keys());
        let changed = paths.filter(|path| self.0.get(*path) != now.0.get(*path));
        changed.cloned().collect()
    }
}

/// `None` if the file is empty or missing. One that can't be read is known only by its length.
pub(super) fn hash_of(path: &Path) -> Option<u64> {
    let status = path.metadata().ok().filter(|status| status.len() > 0)?;
    let hash = status.is_file().then(|| hash_of_bytes(path).ok()).flatten();
    Some(hash.unwrap_or(status.len()))
}

/// The file may be larger than the memory.
fn hash_of_bytes(path: &Path) -> io::Result<u64> {
    let mut file = File::open(path)?;
    let mut piece = Vec::with_capacity(PIECE_BYTES);
    let mut hashes = Vec::new();
    while (&mut file)
        .take(PIECE_BYTES as u64)
        .read_to_end(&mut piece)?
        > 0
    {
        hashes.extend(xxh3_64(&piece).to_le_bytes());
        piece.clear();
    }
    Ok(xxh3_64(&hashes))
}
