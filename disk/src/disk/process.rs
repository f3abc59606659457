//! A process's handle to a simulated disk: it opens files, changes names and syncs directories.
//! Operations go through `operate.rs`, which counts them and injects faults, to `name_ops.rs`.

use std::borrow::Cow;
use std::ffi::OsString;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use afterimage_fs::{File, Fs, Inode, Lock};

use super::files::Opened;
use super::image::SECTOR;
use super::name_ops::UNNAMED;
use super::operate::{Attempt, Call, On};
use super::state::State;
use super::tree::{Node, Special};
use super::{OpKind, OpenFile};

/// The state of a disk, shared by all handles. It stays usable after a panic, because the run that
/// panicked still needs its report.
#[derive(Clone)]
pub(super) struct SharedState(Arc<Mutex<State>>);

impl fmt::Debug for SharedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedState").finish_non_exhaustive()
    }
}

impl SharedState {
    pub fn new(state: State) -> Self {
        SharedState(Arc::new(Mutex::new(state)))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A process that runs on a simulated disk. [`Fs`] has the operations that a store needs. The
/// others are methods of this type. All return the same errors as Linux.
///
/// Every operation that changes something has a number, and a crash can come in the middle of it.
/// Only the syncs are durable when they return.
///
/// Paths are relative to the disk's root, with or without a slash before them.
/// Symbolic links are not followed.
#[derive(Debug)]
pub struct Process {
    pub(super) disk: SharedState,
    /// Identifies this process. Once it is killed or replaced, the disk refuses its operations.
    pub(super) epoch: u64,
}

/// The functions of `name_ops.rs` that carry out an operation.
type OnPath<T> = fn(&mut State, &Attempt, &str) -> io::Result<T>;
type OnTwoPaths = fn(&mut State, &Attempt, &str, &str) -> io::Result<()>;

impl Process {
    /// Like [`Fs::open`], but returns the concrete type, which has more methods than [`File`].
    pub fn open_file(&self, path: &Path) -> io::Result<OpenFile> {
        let path = relative(path)?;
        let file = self.operate(OpKind::Open, &path, None, |disk, _| disk.open(&path))?;
        Ok(self.handle(&path, file))
    }

    /// Like [`Fs::create_new`], but returns the concrete type.
    pub fn create_file(&self, path: &Path) -> io::Result<OpenFile> {
        let path = relative(path)?;
        let file = self.operate(OpKind::Create, &path, None, |disk, attempt| {
            disk.create_new(attempt, &path)
        })?;
        Ok(self.handle(&path, file))
    }

    /// The number of the file or directory at a path, as in [`Entry::id`](super::Entry::id). The
    /// call is not counted as an operation, and no fault is injected into it.
    pub fn id(&self, path: &Path) -> io::Result<u64> {
        let path = relative(path)?;
        Ok(self.disk.state().names.cache.find(&path)?.id())
    }

    /// Creates a file without a name (`O_TMPFILE`). Unless [`Process::link_file`] gives it one, it
    /// is gone with its last handle, and after every crash.
    pub fn create_unnamed(&self) -> io::Result<OpenFile> {
        let file = self.operate(OpKind::CreateUnnamed, "", None, State::create_unnamed)?;
        Ok(self.handle(UNNAMED, file))
    }

    /// Gives an open file a name, or one more. Fails with `NotFound` if all its names were removed.
    ///
    /// # Panics
    ///
    /// If the file was opened on another disk.
    pub fn link_file(&self, file: &OpenFile, to: &Path) -> io::Result<()> {
        let is_same_disk = Arc::ptr_eq(&self.disk.0, &file.disk.0);
        assert!(is_same_disk, "a file of another disk");
        let to = relative(to)?;
        let call = Call {
            to: Some(&to),
            ..file.call(OpKind::Link, 0, 0)
        };
        let mut disk = self.disk.state();
        disk.operate(self.epoch, call, |disk, attempt| {
            disk.link_file(attempt, file.inode, &to)
        })
    }

    /// Creates a symbolic link. The target is not checked.
    pub fn symlink(&self, target: &str, path: &Path) -> io::Result<()> {
        self.create_special(OpKind::Symlink, path, Special::Symlink(target.into()))
    }

    pub fn create_fifo(&self, path: &Path) -> io::Result<()> {
        self.create_special(OpKind::Fifo, path, Special::Fifo)
    }

    /// Creates the name of a socket, as `bind` does.
    pub fn create_socket(&self, path: &Path) -> io::Result<()> {
        self.create_special(OpKind::Socket, path, Special::Socket)
    }

    fn create_special(&self, kind: OpKind, path: &Path, special: Special) -> io::Result<()> {
        let path = relative(path)?;
        self.operate(kind, &path, None, |disk, attempt| {
            disk.create_special(attempt, kind, &path, special)
        })
    }

    /// Exchanges two names (`RENAME_EXCHANGE`). After a crash, both have changed or none.
    pub fn exchange(&self, a: &Path, b: &Path) -> io::Result<()> {
        self.on_two_paths(OpKind::Exchange, a, b, State::exchange)
    }

    /// Makes everything durable that any process has done, like `sync` and `syncfs`. Errors of
    /// earlier syncs are not reported.
    pub fn sync_all(&self) -> io::Result<()> {
        self.operate(OpKind::SyncAll, "", None, |disk, attempt| {
            if attempt.torn {
                // The power is cut in the middle of this sync.
                disk.sync_all_torn(attempt);
            } else {
                disk.sync_all();
            }
            Ok(())
        })
    }

    fn on_path<T>(&self, kind: OpKind, path: &Path, body: OnPath<T>) -> io::Result<T> {
        let path = relative(path)?;
        self.operate(kind, &path, None, |disk, attempt| {
            body(disk, attempt, &path)
        })
    }

    fn on_two_paths(&self, kind: OpKind, a: &Path, b: &Path, body: OnTwoPaths) -> io::Result<()> {
        let (a, b) = (relative(a)?, relative(b)?);
        self.operate(kind, &a, Some(&b), |disk, attempt| {
            body(disk, attempt, &a, &b)
        })
    }

    pub(super) fn operate<T>(
        &self,
        kind: OpKind,
        path: &str,
        to: Option<&str>,
        body: impl FnOnce(&mut State, &mut Attempt) -> io::Result<T>,
    ) -> io::Result<T> {
        let call = Call {
            kind,
            on: On::Path(path),
            to,
            offset: 0,
            len: 0,
        };
        self.disk.state().operate(self.epoch, call, body)
    }

    fn handle(&self, path: &str, file: Opened) -> OpenFile {
        OpenFile {
            disk: self.disk.clone(),
            epoch: self.epoch,
            inode: file.inode,
            opened_as: path.into(),
            seen_failures: Mutex::new(file.failed_syncs),
        }
    }
}

impl State {
    /// Numbers start at 1, because `readdir` skips an entry with 0. A directory has one link, as
    /// on btrfs.
    pub(super) fn identity(&self, id: u64) -> Inode {
        Inode::new(
            id + 1,
            self.inodes.get(&id).map_or(1, |file| file.links.into()),
        )
    }
}

impl Fs for Process {
    /// Not counted as an operation, and no fault is injected into it.
    fn inode(&self, path: &Path) -> Option<Inode> {
        let id = self.id(path).ok()?;
        Some(self.disk.state().identity(id))
    }

    /// Not counted as an operation, and no fault is injected into it.
    fn free_space(&self, _: &Path) -> Option<u64> {
        let room = self.disk.state().free_sectors();
        Some(room.map_or(u64::MAX, |sectors| sectors * SECTOR as u64))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.open_file(path)?))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.create_file(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.on_two_paths(OpKind::Rename, from, to, State::rename)
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.on_path(OpKind::Unlink, path, State::unlink)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.on_path(OpKind::RemoveDir, dir, State::remove_dir)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.on_two_paths(OpKind::Link, from, to, State::link)
    }

    fn create_symlink(&self, target: &str, path: &Path) -> io::Result<()> {
        self.symlink(target, path)
    }

    /// Not counted as an operation, and no fault is injected into it.
    fn symlink_target(&self, path: &Path) -> Option<String> {
        match self.disk.state().names.cache.find(&relative(path).ok()?) {
            Ok(Node::Special(_, Special::Symlink(target))) => Some(target.to_string()),
            _ => None,
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.on_path(OpKind::List, dir, State::list)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.on_path(OpKind::CreateDir, dir, State::create_dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.on_path(OpKind::SyncDir, dir, State::sync_dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let path = relative(path)?;
        let missing = self.disk.state().names.cache.find(&path).is_err();
        if missing {
            let created = self.operate(OpKind::Create, &path, None, |disk, attempt| {
                disk.create(attempt, &path)
            });
            match created {
                // Another thread has created the file first.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => (),
                created => drop(created?),
            }
        }
        let inode = self.operate(OpKind::Lock, &path, None, |disk, _| disk.lock(&path))?;
        Ok(Box::new(SimLock {
            disk: self.disk.clone(),
            epoch: self.epoch,
            inode,
        }))
    }
}

#[derive(Debug)]
struct SimLock {
    disk: SharedState,
    epoch: u64,
    inode: u64,
}

impl Lock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut disk = self.disk.state();
        if disk.is_live(self.epoch) {
            disk.locks.remove(&self.inode);
        }
    }
}

/// The path from the root of the disk. It is empty for the root itself. Fails with `InvalidInput`
/// for what a simulated disk does not support: `..`, and names that are not UTF-8.
fn relative(path: &Path) -> io::Result<Cow<'_, str>> {
    let text = path.to_str().ok_or(ErrorKind::InvalidInput)?;
    normalized(text, std::path::MAIN_SEPARATOR)
}

/// Both `/` and the platform's `separator` divide names. The result has only `/`.
fn normalized(text: &str, separator: char) -> io::Result<Cow<'_, str>> {
    let rest = text.strip_prefix('/').unwrap_or(text);
    // A fast path without allocation: nearly all paths are already normalized.
    let has_only_slashes = separator == '/' || !rest.contains(separator);
    if has_only_slashes && rest.split('/').all(|name| !matches!(name, "" | "." | "..")) {
        return Ok(Cow::Borrowed(rest));
    }
    let mut names = Vec::new();
    for name in text.split(['/', separator]) {
        match name {
            "" | "." => {}
            ".." => return Err(ErrorKind::InvalidInput.into()),
            name => names.push(name),
        }
    }
    Ok(Cow::Owned(names.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backslash_separates_only_on_windows() {
        for path in [r"a\b", r"\a\b", r"/a\b\", r".\a\\b"] {
            assert_eq!(normalized(path, '\\').unwrap(), "a/b", "{path}");
        }
        assert!(normalized(r"a\..\b", '\\').is_err());
        let expected = if cfg!(windows) { "a/b" } else { r"a\b" };
        assert_eq!(relative(Path::new(r"a\b")).unwrap(), expected);
    }

    #[test]
    fn a_path_begins_at_the_root_however_it_is_written() {
        for path in ["/a/b", "a/b", "a//b", "./a/./b", "/a/b/", "//a/b/."] {
            assert_eq!(relative(Path::new(path)).unwrap(), "a/b", "{path}");
        }
        for path in ["", "/", ".", "./", "//"] {
            assert_eq!(relative(Path::new(path)).unwrap(), "", "{path}");
        }
        for path in ["..", "a/../b", "/.."] {
            let error = relative(Path::new(path)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidInput, "{path}");
        }
    }
}
