//! Keeps the files that a command writes as private as the files that it has read.
//!
//! A recording, a checkpoint and the reports of a program's search are always private, because a
//! setup, a program or a check can copy any secret into them. Other outputs are private once the
//! command has read something that other users can't.
#![allow(clippy::disallowed_methods)] // The command line's own files are real.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use afterimage_sim::user_files::atomic::{links_from, parent_of};

const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;

/// What keeps other users from a source of the outputs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Barrier {
    /// The mode of the file itself.
    Mode,
    /// A directory above the file. An output below it is as private already.
    Directory(PathBuf),
}

static BARRIERS: Mutex<BTreeSet<Barrier>> = Mutex::new(BTreeSet::new());

fn barriers() -> MutexGuard<'static, BTreeSet<Barrier>> {
    BARRIERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The outputs may hold the contents of this real file or directory.
pub fn note_source(path: &Path) {
    // The error of a missing file is reported where it is read, and a pipe has no path.
    let Ok(real) = fs::canonicalize(path) else {
        return;
    };
    for path in real.ancestors() {
        match fs::metadata(path).map(|status| (status.is_dir(), status.mode())) {
            Ok((true, mode)) if mode & OTHERS_SEARCH == 0 => {
                barriers().insert(Barrier::Directory(path.to_owned()));
            }
            Ok((false, mode)) if mode & OTHERS_READ == 0 => {
                barriers().insert(Barrier::Mode);
            }
            _ => (),
        }
    }
}

/// The outputs may hold something that only this user knows: the value of a variable, or any file
/// that the user's commands can read.
pub fn note_secret() {
    barriers().insert(Barrier::Mode);
}

/// Lets only the owner read and write `file`. Call this before anything is written to it.
pub fn keep_to_owner(file: &File) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(0o600))
}

/// Takes the rights of the group and of others from `file`, if the output at `path` needs that. Call
/// this before anything is written to the file.
pub fn restrict(file: &File, path: &Path) -> io::Result<()> {
    let target = links_from(path).last().unwrap_or_default();
    let is_below = |dir| fs::canonicalize(parent_of(&target)).is_ok_and(|it| it.starts_with(dir));
    let is_exposed = barriers().iter().any(|barrier| match barrier {
        Barrier::Mode => true,
        Barrier::Directory(dir) => !is_below(dir),
    });
    if is_exposed {
        file.set_permissions(Permissions::from_mode(file.metadata()?.mode() & 0o700))?;
    }
    Ok(())
}
