//! The hash of all names and contents on a simulated disk, by which a search recognizes crash
//! states that it has seen. It is the XOR of one *share* per file, directory and special file
//! (symlink, FIFO, socket), so it can be updated incrementally. Paths are given as hashes here.

use xxhash_rust::xxh3::xxh3_64;

use crate::rng::hash;

/// The hash of the root's path.
pub(super) const ROOT_PATH: u64 = 0;

/// The hash of an entry's path, from the hash of its directory's path.
pub(super) fn path_hash(dir: u64, entry: u64) -> u64 {
    hash(&[dir, entry])
}

pub(super) fn entry_hash(entry: &str) -> u64 {
    xxh3_64(entry.as_bytes())
}

pub(super) fn dir_share(path: u64) -> u64 {
    hash(&[path])
}

/// `special`: the hash of the special file itself.
pub(super) fn special_share(path: u64, special: u64) -> u64 {
    hash(&[path, special])
}

/// `paths`: the XOR of the hashes of all its paths.
pub(super) fn file_share(paths: u64, len: u64, content: u64) -> u64 {
    hash(&[paths, len, content])
}

/// Which paths appear and disappear when names change.
#[derive(Debug, Default)]
pub(super) struct Delta {
    /// The XOR of the shares of the directories and special files that appeared or disappeared.
    pub non_files: u64,
    pub files: Vec<PathChange>,
}

/// A file gained a path, or `lost` one.
#[derive(Debug)]
pub(super) struct PathChange {
    pub inode: u64,
    pub lost: bool,
    pub path: u64,
}

/// The paths (hard links) of a file: their number, and the XOR of their hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Paths {
    pub links: u32,
    pub hash: u64,
}

impl Paths {
    pub fn add(&mut self, path: u64) {
        self.links += 1;
        self.hash ^= path;
    }

    pub fn remove(&mut self, path: u64) {
        self.links -= 1;
        self.hash ^= path;
    }
}

impl Delta {
    /// `(inode, new paths)` for each changed file, sorted by inode. `before` gives the old paths.
    pub fn paths(mut self, before: impl Fn(u64) -> Paths) -> Vec<(u64, Paths)> {
        // Gains (`lost` is false) sort first, so that the number of links never drops below 0.
        self.files
            .sort_unstable_by_key(|change| (change.inode, change.lost));
        let by_inode = self.files.chunk_by(|a, b| a.inode == b.inode);
        let changed = by_inode.map(|changes| {
            let inode = changes[0].inode;
            let mut paths = before(inode);
            for change in changes {
                if change.lost {
                    paths.remove(change.path);
                } else {
                    paths.add(change.path);
                }
            }
            (inode, paths)
        });
        changed.collect()
    }
}
