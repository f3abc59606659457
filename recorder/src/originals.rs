//! The *originals*: the user's own files, which not even the recorded run may change.
//!
//! `outside.rs` refuses the changes of the program and the setup. Where it can't see their calls, the
//! originals are compared afterwards.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use afterimage_disk::numbers::plural;

use crate::recording::{Existing, Node};

/// The directories in which tools keep what they can make again. Their changes are not reported.
pub(crate) const CACHES: [&str; 5] = [
    "__pycache__",
    ".mypy_cache",
    ".pytest_cache",
    ".ruff_cache",
    ".eslintcache",
];

/// Where the command line saves its recordings.
pub(crate) const OWN_DIR: &str = "target/afterimage";

/// At most this many files are named in one message.
const NAMED_MAX: usize = 3;

/// What tells whether a file was changed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Stamp {
    /// The device and the inode.
    identity: (u64, u64),
    mode: u32,
    /// The length and the time of modification. A directory has none: its entries count.
    content: Option<(u64, i64, i64)>,
}

impl Stamp {
    pub fn of(status: &Metadata) -> Stamp {
        let content = (status.len(), status.mtime(), status.mtime_nsec());
        Stamp {
            identity: (status.dev(), status.ino()),
            mode: status.mode(),
            content: (!status.is_dir()).then_some(content),
        }
    }

    pub fn is_file(self) -> bool {
        matches!(self.mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFLNK)
    }

    /// Whether it is the standard output or error of this process, which may be among the originals.
    pub fn is_own_output(self) -> bool {
        let streams = ["/proc/self/fd/1", "/proc/self/fd/2"].map(fs::metadata);
        let mut streams = streams.iter().flatten();
        streams.any(|stream| Stamp::of(stream).identity == self.identity)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Originals {
    /// Only the last name may be a symbolic link. All that is below them counts too.
    roots: BTreeSet<PathBuf>,
    stamps: BTreeMap<PathBuf, Stamp>,
    identities: BTreeSet<(u64, u64)>,
}

impl Originals {
    /// Those of these paths that exist, the files that their links lead to, and the repositories of
    /// their git worktrees.
    pub fn new(paths: impl IntoIterator<Item = PathBuf>) -> Originals {
        let mut all = Originals::default();
        let temporary = fs::canonicalize(std::env::temp_dir()).unwrap_or_default();
        let mut roots = Vec::from_iter(paths);
        while let Some(given) = roots.pop() {
            // The test itself needs the temporary directory.
            let root = fs::canonicalize(&given).ok();
            let Some(mut root) = root.filter(|root| !temporary.starts_with(root)) else {
                continue;
            };
            if let Some(link) = real_link(&given).filter(|link| !all.cover(link)) {
                roots.push(std::mem::replace(&mut root, link));
            } else if all.cover(&root) {
                continue;
            }
            for (path, stamp) in stamps_below(&root) {
                if stamp.mode & libc::S_IFMT == libc::S_IFLNK && path.is_file() {
                    roots.push(path.clone());
                } else if stamp.is_file() && path.ends_with(".git") {
                    roots.extend(repository(&path).into_iter().flatten());
                }
                all.identities.insert(stamp.identity);
                all.stamps.insert(path, stamp);
            }
            all.roots.insert(root);
        }
        all
    }

    pub fn is_empty(&self) -> bool {
        self.roots.is_empty()
    }

    /// Whether a path without symbolic links is an original, or is below one.
    pub fn cover(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.roots.contains(above))
    }

    /// Whether an original is below this path.
    pub fn are_below(&self, path: &Path) -> bool {
        let mut after = self.roots.range(path.to_owned()..);
        after.next().is_some_and(|root| root.starts_with(path))
    }

    /// Whether this is an original under another name, such as a hard link.
    pub fn have(&self, file: Stamp) -> bool {
        self.identities.contains(&file.identity)
    }

    /// Fails if there are any. Call this before a run whose calls can't be seen.
    pub fn require_none(&self) -> io::Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let all = named(self.roots.iter().map(|root| root.display()));
        Err(io::Error::other(format!(
            "seccomp is off or not available, so nothing keeps it from changing your own files: \
             {all}. To run it unprotected, pass --no-sandbox"
        )))
    }

    /// Fails if an original is no longer as it was.
    pub fn verify(&self) -> io::Result<()> {
        let now = BTreeMap::from_iter(self.roots.iter().flat_map(|root| stamps_below(root)));
        let changed = self.stamps.iter().chain(&now).filter(|(path, stamp)| {
            now.get(*path) != self.stamps.get(*path)
                && !stamp.is_own_output()
                && !is_in_cache(path, &CACHES)
        });
        let changed = BTreeSet::from_iter(changed.map(|(path, _)| path));
        if changed.is_empty() {
            return Ok(());
        }
        let changed = named(changed.iter().map(|path| path.display()));
        let what = format!("your own files were changed during the test: {changed}");
        Err(io::Error::other(what))
    }
}

/// The files below `from` that have the path of a tested file. A program that runs there, or is
/// given a path there, may take one for the other.
pub(crate) fn namesakes(tested: &[Existing], from: &Path) -> impl Iterator<Item = PathBuf> {
    let files = tested
        .iter()
        .filter(|it| matches!(it.node, Node::File { .. }));
    files
        .map(move |file| from.join(&file.path))
        .filter(|path| path.is_file())
}

/// If `path` is a symbolic link, its path without any other. A rename would replace the link itself.
pub(crate) fn real_link(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path)
        .ok()
        .filter(|it| it.is_symlink())?;
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

/// A file, or a directory with all that is in it. What can't be read is left out.
fn stamps_below(root: &Path) -> Vec<(PathBuf, Stamp)> {
    let (mut left, mut stamps) = (vec![root.to_owned()], Vec::new());
    while let Some(path) = left.pop() {
        let Ok(status) = path.symlink_metadata() else {
            continue;
        };
        if status.is_dir() {
            let entries = path.read_dir().into_iter().flatten().flatten();
            let entries = entries.map(|entry| entry.path());
            left.extend(entries.filter(|path| !path.ends_with(OWN_DIR)));
        }
        stamps.push((path, Stamp::of(&status)));
    }
    stamps
}

/// The directory that the `.git` file of a worktree or a submodule names, and the one that it shares
/// with the other worktrees.
fn repository(file: &Path) -> Option<[PathBuf; 2]> {
    let text = fs::read_to_string(file).ok()?;
    let own = file.with_file_name(text.strip_prefix("gitdir: ")?.trim_end());
    let common = fs::read_to_string(own.join("commondir")).unwrap_or_default();
    Some([own.join(common.trim_end()), own])
}

pub(crate) fn is_in_cache(path: &Path, caches: &[impl AsRef<str>]) -> bool {
    let mut names = path.iter();
    names.any(|name| caches.iter().any(|cache| name == cache.as_ref()))
}

/// The first few files, and how many more there are.
pub(crate) fn named(mut files: impl Iterator<Item = impl ToString>) -> String {
    let first = files.by_ref().take(NAMED_MAX).map(|file| file.to_string());
    let first = Vec::from_iter(first).join(", ");
    match files.count() {
        0 => first,
        more => format!("{first} and {}", plural(more as u64, "more file")),
    }
}
