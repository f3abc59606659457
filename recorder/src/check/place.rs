//! The path at which the program saw its files: `BASE/files/N`, where `BASE` was the recorder's
//! temporary directory. Each job mounts a directory of its own over `BASE`, which must exist for
//! that. So it is made again for the search, and stays empty.

#![allow(clippy::disallowed_methods)] // This module works on real files.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FlockOperation, Mode, OFlags, flock, open};

pub(super) struct Place {
    pub path: PathBuf,
    pub base: PathBuf,
    /// `base`, with a shared lock. Removing it would end the mounts of every search of this
    /// recording, so only the last one does.
    held: File,
    /// The directories above `base` that were made for it, from the inside out.
    made: Vec<PathBuf>,
}

impl Place {
    pub fn hold(path: &Path) -> io::Result<Place> {
        let base =
            base_of(path).ok_or_else(|| io::Error::other("the recorder has no such path"))?;
        let missing = base.ancestors().skip(1).take_while(|dir| !dir.exists());
        let made: Vec<PathBuf> = missing.map(Path::to_owned).collect();
        // A recording from someone else must not create directories of any name anywhere.
        let temporary = ["/tmp", "/var/tmp", "/dev/shm"].map(PathBuf::from);
        let mut temporary = temporary.into_iter().chain([std::env::temp_dir()]);
        if let Some(top) = made.last()
            && !temporary.any(|dir| top.starts_with(dir))
        {
            let missing = format!("{} does not exist", top.display());
            return Err(io::Error::other(missing));
        }
        loop {
            DirBuilder::new().recursive(true).mode(0o755).create(base)?;
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            // Another search may remove it until the lock is taken.
            let held = match open(base, flags, Mode::empty()) {
                Err(rustix::io::Errno::NOENT) => continue,
                held => File::from(held?),
            };
            rustix::io::retry_on_intr(|| flock(&held, FlockOperation::LockShared))?;
            if is_at(&held, base) {
                let (path, base) = (path.to_owned(), base.to_owned());
                return Ok(Place {
                    path,
                    base,
                    held,
                    made,
                });
            }
        }
    }

    /// Fails if something has removed the mount point, so that checks no longer see their files.
    pub fn verify(&self) -> io::Result<()> {
        let gone = || io::Error::other(format!("{} was removed", self.base.display()));
        is_at(&self.held, &self.base).then_some(()).ok_or_else(gone)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if flock(&self.held, FlockOperation::NonBlockingLockExclusive).is_ok() {
            // A directory that is not empty is in use by something else.
            let mut dirs = std::iter::once(&self.base).chain(&self.made);
            let _ = dirs.try_for_each(fs::remove_dir);
        }
    }
}

fn is_at(dir: &File, path: &Path) -> bool {
    let id = |of: fs::Metadata| (of.dev(), of.ino());
    let found = dir.metadata().and_then(|dir| Ok((dir, path.metadata()?)));
    found.is_ok_and(|(dir, at_path)| id(dir) == id(at_path))
}

/// `None` unless the path is one that the recorder makes. A recording from someone else could
/// otherwise put its files in the place of `/usr/bin`, and have the check run them.
fn base_of(path: &Path) -> Option<&Path> {
    let mut parts = path.iter().rev().map_while(|part| part.to_str());
    let (number, files, base) = (parts.next()?, parts.next()?, parts.next()?);
    let random = base.strip_prefix("afterimage-")?;
    let is_ours = number.parse::<u64>().is_ok()
        && files == "files"
        && random.len() == 6
        && random.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && path.is_absolute()
        && path.components().all(|part| part != Component::ParentDir);
    path.ancestors().nth(2).filter(|_| is_ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_of_the_recorder_is_taken() {
        for path in [
            "/usr/bin",
            "/usr/lib/files/1",
            "/tmp/afterimage-abc123/files/bin",
            "/tmp/afterimage-sources/files/1",
            "/tmp/../tmp/afterimage-abc123/files/1",
            "afterimage-abc123/files/1",
            "/no such directory/afterimage-abc123/files/1",
        ] {
            assert!(Place::hold(Path::new(path)).is_err(), "{path}");
        }
    }

    #[test]
    fn the_last_search_removes_the_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gone/afterimage-abc123/files/1");
        let [first, second] = [(); 2].map(|()| Place::hold(&path).unwrap());
        drop(second);
        first.verify().unwrap();
        fs::remove_dir(&first.base).unwrap();
        assert!(first.verify().is_err());
        fs::remove_dir(dir.path().join("gone")).unwrap();
        drop(Place::hold(&path).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
