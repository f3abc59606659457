//! Reuses real files from one crash state in the next, since moving them is faster than rewriting
//! them. `checker.rs` calls `keep` after each check, and `move_to` when it lays out the next state.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Entry, Kind};

/// Shorter files are not kept: they can be written as quickly as they can be moved.
const LEN_MIN: u64 = 16 << 10;

pub(super) struct UnchangedFiles {
    dir: PathBuf,
    /// The kept files, by length and hash.
    files: BTreeMap<(u64, u64), PathBuf>,
    /// A counter from which each kept file gets a unique name in `dir`.
    last_name: u64,
}

impl UnchangedFiles {
    pub fn new(dir: PathBuf) -> Self {
        UnchangedFiles {
            dir,
            files: BTreeMap::new(),
            last_name: 0,
        }
    }

    /// Moves a kept file with the contents of `entry` to `to`. `false`: the caller must write it.
    pub fn move_to(&mut self, entry: &Entry, to: &Path) -> bool {
        let file = content_key(entry).and_then(|content_key| self.files.remove(&content_key));
        file.is_some_and(|file| fs::rename(file, to).is_ok())
    }

    /// Moves the files of a checked state out of `state_dir`, except hard links and those that the
    /// check has `changed` (sorted ids). Files that were kept earlier and not reused are deleted.
    pub fn keep(&mut self, state_dir: &Path, entries: &[Entry], changed: &[u64]) {
        let old = std::mem::take(&mut self.files);
        if !old.is_empty() {
            // If this fails, the files are removed with the others at the end.
            let _ = fs::remove_dir_all(&self.dir);
        }
        let mut links: BTreeMap<u64, u32> = BTreeMap::new();
        for entry in entries {
            *links.entry(entry.id).or_default() += 1;
        }
        for entry in entries {
            let Some(content_key) = content_key(entry) else {
                continue;
            };
            if links[&entry.id] > 1 || changed.binary_search(&entry.id).is_ok() {
                continue;
            }
            self.last_name += 1;
            let file = self.dir.join(self.last_name.to_string());
            let moved = fs::create_dir_all(&self.dir)
                .and_then(|()| fs::rename(state_dir.join(&entry.path), &file));
            if moved.is_ok() {
                self.files.insert(content_key, file);
            }
        }
    }
}

/// The length and hash of a file, if it is long enough to be kept.
fn content_key(entry: &Entry) -> Option<(u64, u64)> {
    match entry.kind {
        Kind::File { len, hash } if len >= LEN_MIN => Some((len, hash)),
        _ => None,
    }
}
