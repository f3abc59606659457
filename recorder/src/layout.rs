//! Copies the files of a simulated disk into a real directory, so that the user's check can read
//! the state that a crash left.
//!
//! Nothing is written outside that directory, whatever the recording says: the disk has no name
//! `..`, each directory on a path was made here, and no call follows a symbolic link.

#![allow(clippy::disallowed_methods)] // This module writes real files.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Attributes, Entry, Kind, SimFs, Stat};
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, UTIME_NOW, mknodat, utimensat,
};

use crate::recording::Rights;
use crate::tmpdir;

/// How many bytes are written at a time.
const PIECE: usize = 1 << 20;

const SET_ID: u32 = 0o6000;

/// Writes the files of `disk` into `dir`, which must exist and be empty. They get the modes, owners
/// and times that they have on the disk. Where it has none, `rights` counts. Owners are restored
/// only when running as root.
pub fn lay_out(disk: &SimFs, rights: &Rights<'_>, dir: &Path) -> io::Result<()> {
    lay_out_reusing(
        disk,
        tmpdir::visible_entries(disk),
        rights,
        dir,
        &mut |_, _, _| false,
    )
}

/// Like [`lay_out`], for a recording that anybody may have made: nothing gets a set-user-id or
/// set-group-id bit. Returns the paths that would have had one.
pub fn lay_out_without_set_id(
    disk: &SimFs,
    rights: &Rights<'_>,
    dir: &Path,
) -> io::Result<Vec<String>> {
    let mut layout = Layout::new(disk, rights, SET_ID);
    layout.write(tmpdir::visible_entries(disk), dir, &mut |_, _, _| false)?;
    Ok(layout.masked)
}

/// Like [`lay_out_without_set_id`], for some of the disk's `entries`. Each must follow its directory.
pub fn lay_out_entries(
    disk: &SimFs,
    entries: Vec<Entry>,
    rights: &Rights<'_>,
    dir: &Path,
) -> io::Result<()> {
    Layout::new(disk, rights, SET_ID).write(entries, dir, &mut |_, _, _| false)
}

/// Like `lay_out`, for the given `entries`. `reuse` is asked first for each file: it may put an
/// existing copy with the right bytes and attributes at the path, and returns whether it did. For a
/// directory, it may put one there that is as new, except for files that it then claims.
pub(crate) fn lay_out_reusing(
    disk: &SimFs,
    entries: Vec<Entry>,
    rights: &Rights<'_>,
    dir: &Path,
    reuse: &mut dyn FnMut(&Entry, Attributes, &Path) -> bool,
) -> io::Result<()> {
    Layout::new(disk, rights, /* mask */ 0).write(entries, dir, reuse)
}

struct Layout<'a> {
    disk: &'a SimFs,
    rights: &'a Rights<'a>,
    is_root: bool,
    /// The bits that no mode gets, and the paths that had some of them.
    mask: u32,
    masked: Vec<String>,
}

impl<'a> Layout<'a> {
    fn new(disk: &'a SimFs, rights: &'a Rights<'a>, mask: u32) -> Self {
        Layout {
            disk,
            rights,
            is_root: rustix::process::geteuid().is_root(),
            mask,
            masked: Vec::new(),
        }
    }

    fn write(
        &mut self,
        entries: Vec<Entry>,
        dir: &Path,
        reuse: &mut dyn FnMut(&Entry, Attributes, &Path) -> bool,
    ) -> io::Result<()> {
        let mut files: BTreeMap<u64, PathBuf> = BTreeMap::new();
        let mut dirs = vec![(String::new(), dir.to_owned(), self.disk.root_attributes())];
        for entry in entries {
            let to = dir.join(&entry.path);
            let mut attributes = self.disk.attributes(entry.id);
            let by_path = || self.rights.modes.get(&*entry.path).copied();
            let mode = attributes.mode.or_else(by_path);
            attributes.mode = mode.or(Some(0o644));
            match &entry.kind {
                Kind::Dir => {
                    if !reuse(&entry, attributes, &to) {
                        fs::create_dir(&to)?;
                    }
                    attributes.mode = mode;
                    dirs.push((entry.path, to, attributes));
                    continue;
                }
                Kind::File { len, .. } => {
                    if let Some(first) = files.get(&entry.id) {
                        fs::hard_link(first, &to)?;
                        continue;
                    }
                    files.insert(entry.id, to.clone());
                    if reuse(&entry, attributes, &to) {
                        continue;
                    }
                    let mut options = File::options();
                    let file = options.write(true).create_new(true).mode(0o600).open(&to)?;
                    write(self.disk, entry.id, *len, &file)?;
                }
                Kind::Symlink { target } => {
                    symlink(target, &to)?;
                    attributes.mode = None; // It would be that of the target.
                }
                Kind::Fifo => mknodat(CWD, &to, FileType::Fifo, Mode::empty(), 0)?,
                Kind::Socket => mknodat(CWD, &to, FileType::Socket, Mode::empty(), 0)?,
            }
            self.set_attributes(&entry.path, &to, attributes)?;
        }
        // Directories come last, the inner ones first: a new entry changes their times, a mode may
        // forbid access, and another owner could swap what is in them.
        for (path, to, attributes) in dirs.into_iter().rev() {
            self.set_attributes(&path, &to, attributes)?;
        }
        Ok(())
    }

    fn set_attributes(&mut self, path: &str, to: &Path, attributes: Attributes) -> io::Result<()> {
        let by_path = || self.rights.owners.get(path).map(|of| (of.uid, of.gid));
        let owner = attributes.stat.map_or_else(by_path, |stat| stat.owner);
        if let Some((uid, gid)) = owner.filter(|_| self.is_root) {
            lchown(to, Some(uid), Some(gid))?;
        }
        // After the owner, whose change clears set-user-id and set-group-id.
        if let Some(mode) = attributes.mode {
            fs::set_permissions(to, Permissions::from_mode(mode & !self.mask))?;
            self.masked
                .extend((mode & self.mask != 0).then(|| path.to_owned()));
        }
        if attributes.stat.is_some() {
            utimensat(CWD, to, &times(attributes.stat), AtFlags::SYMLINK_NOFOLLOW)?;
        }
        Ok(())
    }
}

/// The times that a file gets: the current time if it has none.
pub(crate) fn times(stat: Option<Stat>) -> Timestamps {
    let time = |time: Option<(i64, u32)>| {
        let (tv_sec, tv_nsec) = time.map_or((0, UTIME_NOW), |(of, nanos)| (of, nanos.into()));
        Timespec { tv_sec, tv_nsec }
    };
    Timestamps {
        last_access: time(stat.map(|stat| stat.atime)),
        last_modification: time(stat.map(|stat| stat.mtime)),
    }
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
