//! A `$TMPDIR` on the recorded disk, for a program that renames files from or to it.
//!
//! The program finds it beside its own directory. A recording has it inside, under [`NAME`], so that
//! its operations are like any others. No check sees it: a reboot may empty it.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Entry, SimFs};

use crate::recording::{Op, Recording};

pub const NAME: &str = ".afterimage-TMPDIR";
/// The real name is that of the recorded directory with this extension.
pub const EXTENSION: &str = "tmp";
pub const MODE: u32 = 0o1777;

pub fn contains(path: &str) -> bool {
    path.split('/').next() == Some(NAME)
}

/// The entries of a crash state that a check gets.
pub fn visible_entries(disk: &SimFs) -> Vec<Entry> {
    let mut entries = disk.entries();
    entries.retain(|entry| !contains(&entry.path));
    entries
}

/// Makes it inside a real directory.
#[allow(clippy::disallowed_methods)] // A program runs there.
pub fn create_in(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir.join(NAME))?;
    fs::set_permissions(dir.join(NAME), Permissions::from_mode(MODE))
}

pub fn is_recorded(recording: &Recording) -> bool {
    recording.before.iter().any(|it| it.path == NAME)
}

/// Whether a file is renamed into it or out of it.
pub fn is_crossed(recording: &Recording) -> bool {
    recording.events.iter().any(|event| match &event.op {
        Op::Rename { from: a, to: b } | Op::Exchange { a, b } => contains(a) != contains(b),
        _ => false,
    })
}

/// `tmpdir` without symbolic links, if a rename between it and `dir` works on this machine. If not,
/// the program's answer to `EXDEV` is what its user gets, and has to be tested.
pub fn on_filesystem_of(dir: &Path, tmpdir: &Path) -> Option<PathBuf> {
    let is_shared = dir.metadata().ok()?.dev() == tmpdir.metadata().ok()?.dev();
    tmpdir.canonicalize().ok().filter(|_| is_shared)
}
