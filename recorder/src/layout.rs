//! Copies the files of a simulated disk into a real directory, so that the user's check can read
//! the state that a crash left.

#![allow(clippy::disallowed_methods)] // This module writes real files.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Entry, Kind, SimFs};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::recording::{Owner, Rights};

/// How many bytes are written at a time.
const PIECE: usize = 1 << 20;

/// Writes the files of `disk` into `dir`, which must exist and be empty. The recorded owners are
/// restored only when running as root.
pub fn lay_out(disk: &SimFs, rights: &Rights<'_>, dir: &Path) -> io::Result<()> {
    lay_out_with(disk, disk.entries(), rights, dir, &mut |_, _| false)
}

/// Like `lay_out`, for the given `entries`. `reuse` is asked first for each file: it may put an
/// existing copy with the right bytes and owner at the path, and returns whether it did.
pub(crate) fn lay_out_with(
    disk: &SimFs,
    entries: Vec<Entry>,
    rights: &Rights<'_>,
    dir: &Path,
    reuse: &mut dyn FnMut(&Entry, &Path) -> bool,
) -> io::Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    let set_owner = |path: &str, to: &Path| match rights.owners.get(path) {
        Some(Owner { uid, gid }) if is_root => lchown(to, Some(*uid), Some(*gid)),
        _ => Ok(()),
    };
    set_owner("", dir)?;
    let mut files: BTreeMap<u64, PathBuf> = BTreeMap::new();
    let mut dir_modes = Vec::new();
    for entry in entries {
        let to = dir.join(&entry.path);
        let is_reused = matches!(entry.kind, Kind::File { .. }) && reuse(&entry, &to);
        let Entry { path, id, kind } = entry;
        let mode = rights.modes.get(&*path).copied();
        match kind {
            Kind::Dir => {
                fs::create_dir(&to)?;
                set_owner(&path, &to)?;
                dir_modes.extend(mode.map(|mode| (to, mode)));
            }
            Kind::File { len, .. } => {
                if let Some(first) = files.get(&id) {
                    fs::hard_link(first, &to)?;
                    continue;
                }
                let mode = mode.unwrap_or(0o644);
                if is_reused {
                    fs::set_permissions(&to, Permissions::from_mode(mode))?;
                    files.insert(id, to);
                    continue;
                }
                let mut options = File::options();
                let file = options.write(true).create_new(true).mode(mode).open(&to)?;
                write(disk, id, len, &file)?;
                set_owner(&path, &to)?;
                // Last, because a write or a change of owner may clear setuid and setgid.
                file.set_permissions(Permissions::from_mode(mode))?;
                files.insert(id, to);
            }
            Kind::Symlink { target } => {
                symlink(target, &to)?;
                set_owner(&path, &to)?;
            }
            Kind::Fifo | Kind::Socket => {
                let kind = match kind {
                    Kind::Fifo => FileType::Fifo,
                    _ => FileType::Socket,
                };
                mknodat(CWD, &to, kind, Mode::empty(), 0)?;
                set_owner(&path, &to)?;
                fs::set_permissions(&to, Permissions::from_mode(mode.unwrap_or(0o644)))?;
            }
        }
    }
    // These are set last, and for inner directories first, because a mode may forbid access.
    for (dir, mode) in dir_modes.into_iter().rev() {
        fs::set_permissions(dir, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Writes the content of a file. Holes stay holes.
fn write(disk: &SimFs, id: u64, len: u64, file: &File) -> io::Result<()> {
    let written = disk.extents(id, PIECE, |offset, bytes| {
        match file.write_all_at(bytes, offset) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => ControlFlow::Break(error),
        }
    });
    match written {
        ControlFlow::Break(error) => Err(error),
        ControlFlow::Continue(()) => file.set_len(len),
    }
}
