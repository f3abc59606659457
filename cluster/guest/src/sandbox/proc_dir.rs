//! The directory that a machine sees as `/proc`. The real one differs from run to run, so this is an
//! ordinary directory that only the tracer can write. Paths are relative to it.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::Sandbox;
use super::child::HELD;

pub struct ProcDir(PathBuf);

impl Sandbox {
    pub fn proc_dir(&self) -> ProcDir {
        ProcDir(self.init.0.caller().descriptor(HELD as u64))
    }
}

impl ProcDir {
    pub fn dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(self.0.join(path))
    }

    pub fn has(&self, path: &Path) -> bool {
        self.0.join(path).symlink_metadata().is_ok()
    }

    pub fn file(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.replace(path, |new| fs::write(new, content))
    }

    pub fn link(&self, path: &Path, target: &Path) -> io::Result<()> {
        if fs::read_link(self.0.join(path)).is_ok_and(|old| old == target) {
            return Ok(());
        }
        self.replace(path, |new| symlink(target, new))
    }

    /// Another process may still be reading the old file, so that stays as it is.
    fn replace(&self, path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let new = self.0.join("new");
        self.dir(path.parent().unwrap_or(path))?;
        create(&new)?;
        fs::rename(new, self.0.join(path))
    }

    /// Removes the entries of `dir` that are named by a number, unless it is among those `kept`.
    pub fn prune(&self, dir: &Path, kept: &BTreeSet<u64>) -> io::Result<()> {
        self.dir(dir)?;
        for number in numbers_in(&self.0.join(dir))?.difference(kept) {
            self.remove(&dir.join(number.to_string()))?;
        }
        Ok(())
    }

    /// Makes sure that nothing is at the path.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        let path = self.0.join(path);
        match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(found) if found.is_dir() => fs::remove_dir_all(path),
            Ok(_) => fs::remove_file(path),
        }
    }
}

/// The names in a directory that are numbers.
pub fn numbers_in(dir: &Path) -> io::Result<BTreeSet<u64>> {
    let mut numbers = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        numbers.extend(entry?.file_name().to_string_lossy().parse::<u64>());
    }
    Ok(numbers)
}
