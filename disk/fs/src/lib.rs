#![doc = include_str!("../README.md")]
//!
//! [`Fs`] is synchronous, positional and object-safe. There is no append: a store manages its own
//! offsets. `OsFs` and its variants are the real disk. They exist only on Linux.
//!
//! What is durable when: a [`File::sync`] that returned `Ok` makes that file's data and size
//! durable, and nothing else. [`Fs::sync_dir`] makes the names in that directory durable, and
//! nothing else. A rename is atomic, but durable only after [`Fs::sync_dir`].

use std::any::Any;
use std::ffi::OsString;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

mod ext;
#[cfg(target_os = "linux")]
mod os;
mod range_sync;
mod sync_write;

pub use ext::{FileExt, FsExt};
#[cfg(target_os = "linux")]
pub use os::{OsBuffered, OsFs, OsReadOnly};
pub use range_sync::take_requested_range;
pub use sync_write::write_synchronously;

/// A filesystem, or a simulation of one.
pub trait Fs: Send + Sync + fmt::Debug {
    /// Opens an existing file for reading and writing. `NotFound` if there is none.
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>>;
    /// Creates a file that must not exist yet (`AlreadyExists`). Neither the
    /// file nor its name is durable on return.
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>>;
    /// Atomically gives the file `from` the name `to`, replacing what was there.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a name. Open handles keep working.
    fn unlink(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, in no particular order.
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>>;
    /// Creates a directory. `AlreadyExists` if there is one.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Removes a directory, which must be empty (`DirectoryNotEmpty`). `Unsupported` if the
    /// filesystem does not implement this.
    fn remove_dir(&self, _dir: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Gives the file `from` another name: a hard link. `AlreadyExists` if `to` is taken.
    /// `Unsupported` if the filesystem does not implement this.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Creates a symbolic link, whose target is not checked. `Unsupported` if the filesystem does
    /// not implement this.
    fn create_symlink(&self, _target: &str, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The target of the symbolic link at `path`, for a filesystem that does not follow links
    /// itself. `None`, the default: there is no such link.
    fn symlink_target(&self, _path: &Path) -> Option<String> {
        None
    }
    /// Opens `dir` as a filesystem of its own, as for `openat`: paths are relative to it, even
    /// after it is renamed or the process changes its working directory. `None`, the default:
    /// unsupported, so each operation must look up its whole path.
    fn in_dir(&self, _dir: &Path) -> io::Result<Option<Arc<dyn Fs>>> {
        Ok(None)
    }
    /// How much can still be written to the filesystem of `dir`, in bytes. `None`, the default:
    /// not known.
    fn free_space(&self, _dir: &Path) -> Option<u64> {
        None
    }
    /// The inode of a file or directory. `None`, the default: not known.
    fn inode(&self, _path: &Path) -> Option<Inode> {
        None
    }
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Takes an exclusive advisory lock on `path`, creating the file if needed. `WouldBlock` if
    /// the lock is already held. If the holder is known, the error carries a [`Held`]. The lock
    /// is released on drop, and when the process ends. So the content of the file never means
    /// that the lock is still held.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;
}

/// An open file. All calls are positional; a handle may be shared by threads.
pub trait File: Send + Sync + fmt::Debug {
    /// Reads up to `buf.len()` bytes; may be short; 0 only at or past the end.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes up to `buf.len()` bytes; may be short. Extends the file as needed.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize>;
    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// The file's inode. `None`, the default: not known.
    fn inode(&self) -> Option<Inode> {
        None
    }
    /// Cuts or extends (with zeros) the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves space for `len` bytes from `offset`, extending the file with
    /// zeros as needed. Not durable on return.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Makes the file's data and size durable. After an error nothing is
    /// known about what is durable, and calling again proves nothing.
    fn sync(&self, mode: SyncMode) -> io::Result<()>;
    /// Writes all of `buf` and makes it durable, in one call that is faster than a write and a
    /// sync. A failure means the same as a failed sync. `None`: this file has no such call, and
    /// nothing happened. The caller guarantees that the file has only zeros after the range, and
    /// that no other thread or process writes to it.
    fn write_through(&self, _buf: &[u8], _offset: u64) -> Option<io::Result<()>> {
        None
    }
    /// Tells the system how a range will be used soon. The advice may be ignored. It has no
    /// effect on what is durable or read, and does not wait for the disk.
    fn advise(&self, _advice: Advice, _offset: u64, _len: u64) {}
    /// Syncs the pages that hold these bytes, as `msync` does. Only simulated files support this.
    /// The default serves a wrapper of one: it calls `sync`, in which the simulated file finds the
    /// range with [`take_requested_range`]. `Unsupported` if no file has taken the range.
    fn sync_pages(&self, mode: SyncMode, bytes: Range<u64>) -> io::Result<()> {
        range_sync::through_sync(self, mode, bytes)
    }
    /// The ranges outside of which the file has only holes. `None`, the default: not known.
    fn data_ranges(&self) -> Option<Vec<Range<u64>>> {
        None
    }
}

/// The identity of a file, whatever its names are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inode {
    /// Unique on its filesystem.
    pub number: u64,
    /// How many names it has.
    pub links: u64,
}

impl Inode {
    /// An inode with this number and this many names.
    pub fn new(number: u64, links: u64) -> Self {
        Inode { number, links }
    }
}

/// What a [`File::advise`] announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Advice {
    /// The range will be read.
    WillRead,
    /// The range was written. It will be synced, and hardly read after that: the disk may begin
    /// to write it now.
    WillSync,
    /// The range is durable. [`File::write_through`] will replace it before it is read.
    WillWriteThrough,
}

/// What a [`File::sync`] covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncMode {
    /// Data, and the metadata needed to read it back (fdatasync).
    Data,
    /// Data and all metadata (fsync).
    All,
}

/// The holder of a lock, which the `WouldBlock` error of [`Fs::lock`] carries.
#[derive(Debug, thiserror::Error)]
#[error("held by {by}")]
pub struct Held {
    /// For example "process 4711".
    pub by: String,
}

impl From<Held> for io::Error {
    fn from(held: Held) -> Self {
        io::Error::new(io::ErrorKind::WouldBlock, held)
    }
}

/// A held lock; dropping it releases it.
pub trait Lock: Any + Send + Sync + fmt::Debug {}
