//! The thread-local *current disk*. The functions of `std_fs` mirror those of `std::fs`, so they
//! take no disk argument and use this one.

use std::any::Any;
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::ThreadId;
use std::time::Duration;

use afterimage_fs::Fs;

use super::Metadata;
use super::locks::{LockKind, Locks};
use crate::interposer::INTERPOSER;
use crate::recording::{FileId, FileNames, Op, relative};

/// The longest name in a directory, as on Linux.
const NAME_BYTES_MAX: usize = 255;

thread_local! {
    static CURRENT: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

/// Runs `work` with `disk` as the current disk of this thread.
///
/// ```
/// use afterimage_disk::disk::SimFs;
/// use afterimage_disk::std_fs as fs;
///
/// let disk = SimFs::new(1);
/// fs::on(disk.boot(), || fs::write("greeting", "hello"))?;
/// assert_eq!(disk.cached_files()["greeting"], b"hello");
/// # std::io::Result::Ok(())
/// ```
pub fn on<T>(disk: impl Into<Disk>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Disk>);
    impl Drop for Restore {
        fn drop(&mut self) {
            drop(CURRENT.replace(self.0.take()));
        }
    }
    let _restore = Restore(CURRENT.replace(Some(disk.into())));
    work()
}

/// The current disk of this thread, to pass it to another thread.
///
/// # Panics
///
/// If this thread has no current disk.
#[track_caller]
pub fn current() -> Disk {
    let Some(disk) = try_current() else {
        panic!(
            "no simulated disk in this thread: `afterimage_disk::std_fs` works in the closures \
             of `Explore`, in `std_fs::on(fs, || ...)`, and in threads that \
             `std_fs::thread::spawn` started there"
        )
    };
    disk
}

pub(super) fn try_current() -> Option<Disk> {
    CURRENT.try_with(|disk| disk.borrow().clone()).ok()?
}

/// A path below the mount of `afterimage-libc` must name the same file here as there.
pub(super) fn below_mount(path: &Path) -> Option<(&'static Path, PathBuf)> {
    (INTERPOSER.get()?.locate)(path)
}

/// Such a path can only name a directory. `Path` hides the slash, and a last `.`.
pub(super) fn ends_in_slash(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b"/")
}

pub(super) fn last_name(path: &Path) -> &[u8] {
    let mut names = path.as_os_str().as_bytes().rsplit(|byte| *byte == b'/');
    names.find(|name| !name.is_empty()).unwrap_or_default()
}

pub(super) fn ends_in_dots(path: &Path) -> bool {
    matches!(last_name(path), b"." | b"..")
}

/// A disk as one process sees it. Clones share the process's file locks.
#[derive(Clone)]
pub struct Disk {
    pub(super) fs: Arc<dyn Fs>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when a file lock is released, or converted between shared and exclusive.
    lock_released: Condvar,
    attached: OnceLock<Box<dyn Any + Send + Sync>>,
}

/// What `Fs` does not keep track of.
#[derive(Default)]
pub(super) struct State {
    /// The names of what was opened. A directory that was renamed since must be synced by its new
    /// name, and a lock belongs to the file, whatever its name is. (Two hard links count as two
    /// files if they were made before this process.)
    names: FileNames,
    pub locks: Locks,
    /// How often `lock_released` was notified.
    pub lock_releases: u64,
    last_number: u64,
}

impl From<Arc<dyn Fs>> for Disk {
    fn from(fs: Arc<dyn Fs>) -> Self {
        let shared = Arc::default();
        Disk { fs, shared }
    }
}

impl<F: Fs + 'static> From<Arc<F>> for Disk {
    fn from(fs: Arc<F>) -> Self {
        Disk::from(fs as Arc<dyn Fs>)
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fs.fmt(f)
    }
}

impl Disk {
    pub(super) fn attached(&self) -> &OnceLock<Box<dyn Any + Send + Sync>> {
        &self.shared.attached
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        let state = self.shared.state.lock();
        state.unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wait_for_release<'a>(
        &self,
        state: MutexGuard<'a, State>,
    ) -> MutexGuard<'a, State> {
        let state = self.shared.lock_released.wait(state);
        state.unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a file lock without waiting. On a conflict, the error is the holder's thread.
    pub(super) fn take_lock(
        &self,
        state: &mut State,
        file: FileId,
        handle: u64,
        kind: LockKind,
    ) -> Result<(), ThreadId> {
        // Linux releases the old lock first, even if it then can't take the new one. So others may
        // now get theirs.
        if state.locks.release_other_kind(handle, kind) {
            self.announce_release(state);
        }
        state.locks.take(file, handle, kind)
    }

    pub(super) fn release_lock(&self, handle: u64) {
        let mut state = self.state();
        if state.locks.release(handle) {
            self.announce_release(&mut state);
        }
    }

    pub(super) fn announce_release(&self, state: &mut State) {
        state.lock_releases += 1;
        self.shared.lock_released.notify_all();
    }

    pub(super) fn wait_for_release_after(&self, seen: u64, timeout: Option<Duration>) {
        let state = self.state();
        match timeout {
            _ if state.lock_releases != seen => {}
            Some(timeout) => drop(self.shared.lock_released.wait_timeout(state, timeout)),
            None => drop(self.wait_for_release(state)),
        }
    }

    /// The path in the form that `Fs` takes, without `..`. Relative paths stay relative.
    pub(super) fn resolve<'p>(&self, path: &'p Path) -> io::Result<Cow<'p, Path>> {
        if path.as_os_str().is_empty() {
            return Err(ErrorKind::NotFound.into());
        }
        if path.as_os_str().as_bytes().contains(&0) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if path.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(ErrorKind::InvalidFilename.into());
        }
        let path = below_mount(path).map_or(Cow::Borrowed(path), |(_, rest)| rest.into());
        let is_entered = last_name(&path) == b"." && path.file_name().is_some();
        let resolved = self.without_parents(path)?;
        if is_entered {
            self.require_dir(&resolved)?;
        }
        Ok(resolved)
    }

    /// The same for a call that creates nothing at the path.
    pub(super) fn resolve_existing<'p>(&self, path: &'p Path) -> io::Result<Cow<'p, Path>> {
        let resolved = self.resolve(path)?;
        if ends_in_slash(path) && path.file_name().is_some() {
            self.require_dir(&resolved)?;
        }
        Ok(resolved)
    }

    fn require_dir(&self, resolved: &Path) -> io::Result<()> {
        if self.stat(resolved)?.is_dir() {
            Ok(())
        } else {
            Err(ErrorKind::NotADirectory.into())
        }
    }

    pub(super) fn require_parent(&self, resolved: &Path) -> io::Result<()> {
        self.require_dir(&Path::new(".").join(resolved.parent().unwrap_or(resolved)))
    }

    fn without_parents<'p>(&self, path: Cow<'p, Path>) -> io::Result<Cow<'p, Path>> {
        if !path.components().any(|part| part == Component::ParentDir) {
            return Ok(path);
        }
        let mut resolved = PathBuf::from(".");
        for part in path.components() {
            if part != Component::ParentDir {
                resolved.push(part);
            } else if !self.stat(&resolved)?.is_dir() {
                return Err(ErrorKind::NotADirectory.into());
            } else if resolved == Path::new(".") {
                let what = "a path that leaves the directory in which the process runs";
                return Err(io::Error::new(ErrorKind::Unsupported, what));
            } else {
                resolved.pop();
            }
        }
        Ok(Cow::Owned(resolved))
    }

    pub(super) fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.stat(&self.resolve_existing(path)?)
    }

    pub(super) fn stat(&self, resolved: &Path) -> io::Result<Metadata> {
        match self.fs.open(resolved) {
            Ok(file) => Metadata::file(&*file),
            Err(error) if error.kind() == ErrorKind::IsADirectory => {
                Ok(Metadata::dir(self.fs.inode(resolved).unwrap_or_default()))
            }
            Err(error)
                if error.kind() == ErrorKind::Unsupported
                    && let Some(target) = self.fs.symlink_target(resolved) =>
            {
                let inode = self.fs.inode(resolved).unwrap_or_default();
                Ok(Metadata::symlink(&target, inode))
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let has_slash = ends_in_slash(from) || ends_in_slash(to);
        let has_dots = ends_in_dots(from) || ends_in_dots(to);
        let (from, to) = (self.resolve(from)?, self.resolve(to));
        if has_slash || has_dots || to.is_err() {
            // Linux looks up both parents first, in this order.
            self.require_parent(&from)?;
        }
        let to = to?;
        if has_slash || has_dots {
            self.require_parent(&to)?;
            if has_dots {
                return Err(ErrorKind::ResourceBusy.into());
            }
            self.require_dir(&from)?;
        }
        let mut state = self.state();
        self.fs.rename(&from, &to)?;
        let (from, to) = (relative(&from), relative(&to));
        state.names.follow(&Op::Rename { from, to });
        Ok(())
    }

    pub(super) fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let has_slash = ends_in_slash(to);
        let (from, to) = (self.resolve_existing(from)?, self.resolve(to));
        if has_slash || to.is_err() {
            self.stat(&from)?;
            self.stat(&to?)?;
            return Err(ErrorKind::AlreadyExists.into());
        }
        let to = to?;
        let mut state = self.state();
        self.fs.link(&from, &to)?;
        let file = state.id(&from);
        state.names.add(file, &relative(&to));
        Ok(())
    }

    pub(super) fn remove(
        &self,
        resolved: &Path,
        remove: impl FnOnce(&dyn Fs, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut state = self.state();
        remove(&*self.fs, resolved)?;
        let path = relative(resolved);
        state.names.follow(&Op::Unlink { path });
        Ok(())
    }
}

impl State {
    /// An unused number, for a `FileId` or for a `handle`: an open file, which can hold a lock.
    pub fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The current name of the file or directory; `None` if it was removed.
    pub fn path(&self, id: FileId) -> Option<Arc<str>> {
        let path = self.names.last(id);
        (self.names.get(&path) == Some(id)).then_some(path)
    }

    /// The id of the file or directory that has this name now. Assigns one on first use.
    pub fn id(&mut self, path: &Path) -> FileId {
        let path = relative(path);
        if let Some(id) = self.names.get(&path) {
            return id;
        }
        let id = FileId(self.new_number());
        self.names.add(id, &path);
        id
    }
}
