//! What libc's file functions need beyond the interface of `std::fs`.

use std::any::Any;
use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

use super::locks::LockKind;
use super::{DirEntry, Disk, File, OpenOptions};

type FindDisk = fn() -> Option<Disk>;

thread_local! {
    /// Finds the disk for a simulator that can't put [`on`](super::on) around its nodes' code.
    pub static NODE_DISK: Cell<Option<FindDisk>> = const { Cell::new(None) };
}

/// Like [`current`](super::current), without the panic.
pub fn try_current() -> Option<Disk> {
    super::disk::try_current()
}

/// State that lives as long as the process. There can be only one type of it.
pub fn attached<T: Any + Default + Send + Sync>(disk: &Disk) -> &T {
    let state = disk.attached().get_or_init(|| Box::new(T::default()));
    state.downcast_ref().expect("only one type is attached")
}

/// Also takes the options that `std` refuses and the kernel accepts.
pub fn open(disk: Disk, options: &OpenOptions, path: &Path) -> io::Result<File> {
    options.open_on(disk, path)
}

/// The present name. `None`: it was removed.
pub fn path_of(file: &File) -> Option<PathBuf> {
    file.path()
}

pub fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    file.allocate(offset, len)
}

/// The inode's number, and whether it is a directory. Unlike `metadata`, this meets no fault.
pub fn identify(file: &File) -> (u64, bool) {
    (file.inode().number, file.is_dir())
}

pub fn inode_of(entry: &DirEntry) -> u64 {
    entry.inode
}

pub fn free_space(disk: &Disk) -> Option<u64> {
    disk.fs.free_space(Path::new("."))
}

/// The file's bytes, without the handle's position, mode and lock. `None` for a directory.
pub fn contents(file: &File) -> Option<Arc<dyn afterimage_fs::File>> {
    file.contents()
}

/// `path` must not lead through a symbolic link.
pub fn create_symlink(disk: &Disk, target: &str, path: &Path) -> io::Result<()> {
    match disk.resolve_existing(path) {
        // The last name exists, and has a slash after it.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory && exists(disk, path) => {
            Err(io::ErrorKind::AlreadyExists.into())
        }
        resolved => disk.fs.create_symlink(target, &resolved?),
    }
}

fn exists(disk: &Disk, path: &Path) -> bool {
    disk.resolve(path)
        .is_ok_and(|path| disk.stat(&path).is_ok())
}

/// `path` must have no `..`, and not lead through a symbolic link. This meets no fault.
pub fn symlink_target(disk: &Disk, path: &Path) -> Option<String> {
    disk.fs.symlink_target(path)
}

/// The number under which the file holds locks. Its process never uses that number again.
pub fn lock_holder(file: &File) -> u64 {
    file.lock_holder()
}

/// On a conflict, the error is the thread that took the other lock.
pub fn try_lock(file: &File, is_shared: bool) -> Result<(), ThreadId> {
    file.take_lock(if is_shared {
        LockKind::Shared
    } else {
        LockKind::Exclusive
    })
}

/// Makes the lock outlast the file, until [`release_lock`].
pub fn leave_lock(file: &mut File) {
    file.leave_lock();
}

pub fn release_lock(disk: &Disk, holder: u64) {
    disk.release_lock(holder);
}

/// The number of releases of locks so far.
pub fn lock_releases(disk: &Disk) -> u64 {
    disk.state().lock_releases
}

/// Counts the release of a lock that `std_fs` does not keep, and wakes the waiting threads.
pub fn announce_release(disk: &Disk) {
    disk.announce_release(&mut disk.state());
}

/// Waits unless [`lock_releases`] has passed `seen`. It may return early.
pub fn wait_for_release(disk: &Disk, seen: u64, timeout: Option<Duration>) {
    disk.wait_for_release_after(seen, timeout);
}
