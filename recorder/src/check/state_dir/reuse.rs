//! Takes over from the previous state what is known to be right:
//!
//! - a file that the check did not open, and whose status is as it was, is moved as it is;
//! - one that it opened must be closed and unmapped everywhere, and gets its times back;
//! - one that it may have written, or that differs in this state, is compared and patched;
//! - one with another name, mode, owner, link count or extended attribute is not taken;
//! - a directory with many such files is moved as a whole, after all else is taken out of it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use afterimage_disk::disk::{Attributes, Entry, SimFs};
use rustix::fs::{
    CWD, Dir, Mode, OFlags, fchmod, fchown, flistxattr, futimens, ioctl_getflags, openat, renameat,
};
use rustix::process::{getegid, geteuid};

use super::{RealFile, Status, Wanted};
use crate::check::patch::patch;
use crate::check::watch::{Uses, Watch};
use crate::layout::times;
use crate::scratch::remove_tree;
use crate::sys::is_only_user_of;

/// Fewer files are moved faster one by one than with their directory.
pub(super) const DIRECTORY_FILES_MIN: usize = 16;

pub(super) struct Reuse<'a> {
    pub disk: &'a SimFs,
    pub watch: &'a mut Watch,
    pub check_lives_on: bool,
    /// The previous state, and those of its files that were not asked for yet.
    pub old_dir: &'a Path,
    pub old_files: BTreeMap<u64, RealFile>,
    pub open_dir: OpenDir,
    /// The files that are in the new state.
    pub taken: BTreeMap<u64, RealFile>,
}

impl Reuse<'_> {
    /// Returns whether the file is at `to` now.
    pub fn file(&mut self, wanted: &Wanted, to: &Path) -> bool {
        if self.taken.contains_key(&wanted.id) {
            return true;
        }
        let mut open_dir = std::mem::take(&mut self.open_dir);
        let moved = self.old_files.remove(&wanted.id).and_then(|old| {
            let (parent, name) = split(&old.path);
            let parent = open_dir.open(self.old_dir, parent)?;
            let status = self.restore(&old, (parent, name), wanted)?;
            renameat(parent, name, CWD, to).ok()?;
            let mut real = wanted.clone().real(status, old.watch);
            real.is_known = self.check_lives_on && (old.uses.opened || old.is_known);
            Some((wanted.id, real))
        });
        self.open_dir = open_dir;
        let is_moved = moved.is_some();
        self.taken.extend(moved);
        is_moved
    }

    /// Returns whether the directory `path` is at `to` now, with some of its files and with the
    /// mode and owner of a new one. `after`: the entries that follow it.
    ///
    /// Only its first files stay in it, up to one that can't: tmpfs lists files in the order of
    /// their arrival, and that must not depend on earlier states.
    pub fn directory(&mut self, path: &str, after: &[Entry], to: &Path) -> bool {
        // A process that lives on may have its working directory there, and clean up late.
        if self.check_lives_on {
            return false;
        }
        let files = after.iter().map_while(|entry| {
            let attributes = self.disk.attributes(entry.id);
            let is_known = attributes.mode.is_some() && attributes.stat.is_some();
            Wanted::of(entry, attributes).filter(|_| is_known && split(&entry.path).0 == path)
        });
        let files: Vec<Wanted> = files.collect();
        let is_in_place = |file: &&Wanted| {
            let old = self.old_files.get(&file.id);
            old.is_some_and(|old| old.path == file.path && !old.uses.altered)
        };
        let count = files.iter().take_while(is_in_place).count();
        // Each of the others is moved twice.
        if count < DIRECTORY_FILES_MIN.max(files.len() / 2) {
            return false;
        }
        let rest = self.old_dir.with_extension("rest");
        let moved = self.move_directory(path, &files[..count], &rest, to);
        if moved.is_none() {
            // It may not exist. The files in it are written anew.
            let _ = remove_tree(&rest);
        }
        self.open_dir = OpenDir::default();
        moved.is_some()
    }

    /// What does not stay goes to the new directory `rest`, which then takes the old one's place.
    fn move_directory(
        &mut self,
        path: &str,
        files: &[Wanted],
        rest: &Path,
        to: &Path,
    ) -> Option<()> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = self.open_dir.open(self.old_dir, path)?;
        let dir = openat(dir, ".", flags, Mode::empty()).ok()?;
        fs::create_dir(rest).ok()?;
        let new = openat(CWD, rest, flags, Mode::empty()).ok()?;
        make_like(&dir, &new).ok()?;
        let mut kept = BTreeMap::new();
        for wanted in files {
            let name = split(&wanted.path).1;
            let Some(old) = self.old_files.remove(&wanted.id) else {
                break;
            };
            let Some(status) = self.restore(&old, (&dir, name), wanted) else {
                break;
            };
            kept.insert(name.as_bytes(), (wanted, status, old.watch));
        }
        let all: Result<Vec<_>, _> = Dir::read_from(&dir).ok()?.collect();
        for entry in all.ok()? {
            let name = entry.file_name();
            if name != c"." && name != c".." && !kept.contains_key(name.to_bytes()) {
                renameat(&dir, name, &new, name).ok()?;
            }
        }
        let from = self.old_dir.join(path);
        fs::rename(&from, to).ok()?;
        if fs::rename(rest, &from).is_err() {
            let _ = remove_tree(rest);
        }
        let kept = kept.into_values();
        let real = kept.map(|(file, status, watch)| (file.id, file.clone().real(status, watch)));
        self.taken.extend(real);
        Some(())
    }

    /// Makes the `old` file, which is `name` in `parent`, what is `wanted`. Returns its new status,
    /// or `None` if it can't be reused.
    fn restore(
        &mut self,
        old: &RealFile,
        (parent, name): (&OwnedFd, &str),
        wanted: &Wanted,
    ) -> Option<Status> {
        let rights = |of: Attributes| (of.mode, of.stat.and_then(|stat| stat.owner));
        let differs = old.content != wanted.content;
        // A process may remember a file by its inode number.
        if old.uses.altered
            || rights(old.attributes) != rights(wanted.attributes)
            || (self.check_lives_on && differs)
        {
            return None;
        }
        let status = Status::of(parent, Path::new(name))?;
        if status.identity != old.status.identity || status.identity[0] != 1 {
            return None;
        }
        let has_times = wanted.attributes.stat.is_some() && old.attributes == wanted.attributes;
        if has_times && !differs && old.uses == Uses::default() && status == old.status {
            return Some(status);
        }
        let is_suspect = old.uses.written
            || (status.len, status.modified) != (old.status.len, old.status.modified);
        let access = if differs || is_suspect {
            OFlags::RDWR
        } else {
            OFlags::RDONLY
        };
        let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(parent, name, flags, Mode::empty()).ok()?);
        if old.uses.opened {
            if !is_only_user_of(&file) {
                return None;
            }
            // A writer may have closed it just now.
            let late = self.watch.uses()?.get(&old.watch);
            if late.is_some_and(|uses| uses.written && !is_suspect) {
                return None;
            }
        }
        if access == OFlags::RDWR {
            patch(&file, status.len, self.disk, wanted.id, wanted.content.0).ok()?;
        }
        futimens(&file, &times(wanted.attributes.stat)).ok()?;
        // A write may have cleared a set-user-id bit.
        Status::of(&file, Path::new("")).filter(|new| new.identity == status.identity)
    }
}

/// Gives `dir` the owner and the mode of the `new` directory. Fails if it differs in more.
fn make_like(dir: &OwnedFd, new: &OwnedFd) -> io::Result<()> {
    let extras = |dir: &OwnedFd| {
        let mut names = [0u8; 256];
        let len = flistxattr(dir, &mut names[..]);
        (
            names,
            len,
            ioctl_getflags(dir).ok().map(|flags| flags.bits() & !HASHED),
        )
    };
    if extras(dir) != extras(new) {
        return Err(io::ErrorKind::Other.into());
    }
    fchown(dir, Some(geteuid()), Some(getegid()))?;
    Ok(fchmod(
        dir,
        Mode::from_raw_mode(rustix::fs::fstat(new)?.st_mode),
    )?)
}

/// `FS_INDEX_FL`, which ext4 sets on a large directory.
const HASHED: u32 = 0x1000;

/// The directory of a path, and the name in it.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// The directory that was opened last. The files of a directory come one after the other.
#[derive(Default)]
pub(super) struct OpenDir(Option<(String, Option<OwnedFd>)>);

impl OpenDir {
    /// Follows no symbolic link: the check may have moved a directory away, to keep it.
    fn open(&mut self, root: &Path, path: &str) -> Option<&OwnedFd> {
        if self.0.as_ref().is_none_or(|(open, _)| open != path) {
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let dir = openat(CWD, root, flags, Mode::empty()).and_then(|root| {
                let mut names = path.split_terminator('/');
                names.try_fold(root, |dir, name| openat(dir, name, flags, Mode::empty()))
            });
            self.0 = Some((path.to_owned(), dir.ok()));
        }
        self.0.as_ref()?.1.as_ref()
    }
}
