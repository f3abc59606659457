//! `std::fs` on a simulated disk. To crash-test a store that is written against `std::fs`, change
//! one import:
//!
//! ```
//! #[cfg(test)]
//! use afterimage_disk::std_fs as fs;
//! #[cfg(not(test))]
//! use std::fs;
//! ```
//!
//! In the closures of [`Explore`], which has an example, this module works on the disk whose power
//! is cut. Nothing else has to be set up.
//!
//! `cfg(test)` is set for the unit tests of a crate only. For a test in `tests/`, use a
//! feature of the crate in its place.
//!
//! # The current disk
//!
//! `File::open(path)` does not say on which disk, so each thread has a current one. [`Explore`]
//! sets it for its closures, [`on`] for other code. Without one, a call panics, and the message
//! names the caller's line. Unit tests that use the store in a real directory call it in
//! `on(Arc::new(OsFs), || ...)` (see [`OsFs`](crate::fs::OsFs)).
//!
//! An open [`File`] stays on its disk, whatever thread uses it. A new thread has a current
//! disk if [`thread::spawn`] of this module started it: import `thread` from here as well,
//! or hand over [`current`].
//!
//! # What differs from `std::fs`
//!
//! Results, contents and kinds of errors are those of `std::fs` on Linux. What a simulated
//! disk can't do is `Unsupported`, or is missing here and does not compile. Besides:
//!
//! - Permissions are accepted and not kept, because they change nothing about what a crash
//!   leaves. All files have 0o644, all directories 0o755.
//! - Times are accepted and not kept either: [`Metadata::modified`] is `Unsupported`.
//! - There are no symbolic links.
//! - The disk is empty at first, and relative paths begin at its root. Names are UTF-8.
//! - Errors have a [`kind`](std::io::Error::kind), but seldom a
//!   [`raw_os_error`](std::io::Error::raw_os_error).
//!
//! **What does not go through this module is on the real disk**: `exists`, `is_file`,
//! `is_dir`, `metadata`, `read_dir` and `canonicalize` of `Path` (write
//! `fs::exists(path)?` instead), `std::os::unix::fs::symlink`, memory maps, and other crates
//! that open files. `afterimage-libc` brings all but links and maps to the simulated disk
//! (`docs/libc.md`). Or record the store while it runs, as a program: `docs/test-options.md`.
//!
//! The traits [`FileExt`], [`OpenOptionsExt`] and [`DirBuilderExt`] are implemented: import
//! them from `std::os::unix::fs`, as always.
//!
//! [`Explore`]: crate::explore::Explore
//! [`FileExt`]: std::os::unix::fs::FileExt
//! [`OpenOptionsExt`]: std::os::unix::fs::OpenOptionsExt
//! [`DirBuilderExt`]: std::os::unix::fs::DirBuilderExt

mod dir;
mod disk;
mod file;
mod locks;
mod metadata;
mod options;
pub mod raw;
pub mod thread;

use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

pub use dir::{DirBuilder, DirEntry, ReadDir};
pub use disk::{Disk, current, on};
pub use file::File;
pub use metadata::{FileType, Metadata};
pub use options::OpenOptions;
pub use std::fs::{FileTimes, Permissions, TryLockError};

/// All bytes of a file.
#[track_caller]
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A file as text. `InvalidData` if it is not UTF-8.
#[track_caller]
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    let mut text = String::new();
    File::open(path)?.read_to_string(&mut text)?;
    Ok(text)
}

/// Creates a file, or replaces what is in it. Nothing of it is durable on return.
#[track_caller]
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    File::create(path)?.write_all(contents.as_ref())
}

/// Copies the contents of a file, and returns their length.
#[track_caller]
pub fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<u64> {
    let mut from = File::open(from)?;
    if !from.metadata()?.is_file() {
        let what = "the source path is not a regular file";
        return Err(io::Error::new(ErrorKind::InvalidInput, what));
    }
    // The source is read only after the target was truncated: both may be the same file.
    let mut to = File::create(to)?;
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes)?;
    to.write_all(&bytes)?;
    Ok(bytes.len() as u64)
}

/// Renames a file or a directory, and replaces whatever had the new name.
#[track_caller]
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    current().rename(from.as_ref(), to.as_ref())
}

/// Gives a file another name.
#[track_caller]
pub fn hard_link(original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    current().link(original.as_ref(), link.as_ref())
}

/// Removes a name of a file.
#[track_caller]
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    let disk = current();
    disk.remove(&disk.resolve_existing(path.as_ref())?, |fs, path| {
        fs.unlink(path)
    })
}

/// Removes an empty directory.
#[track_caller]
pub fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    let (disk, path) = (current(), path.as_ref());
    let resolved = disk.resolve(path)?;
    match disk::last_name(path) {
        b"." => Err(ErrorKind::InvalidInput.into()),
        b".." => Err(ErrorKind::DirectoryNotEmpty.into()),
        _ => disk.remove(&resolved, |fs, path| fs.remove_dir(path)),
    }
}

/// Removes a directory and all that is in it, one by one.
#[track_caller]
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    for entry in read_dir(&path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_dir_all(entry.path())?;
        } else {
            remove_file(entry.path())?;
        }
    }
    remove_dir(path)
}

#[track_caller]
pub fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    DirBuilder::new().create(path)
}

/// Creates a directory, and those above it that are missing.
#[track_caller]
pub fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    DirBuilder::new().recursive(true).create(path)
}

/// What is in a directory, in no particular order.
#[track_caller]
pub fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    ReadDir::of(&current(), path.as_ref())
}

#[track_caller]
pub fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    current().metadata(path.as_ref())
}

/// Like [`metadata`]: there are no symbolic links.
#[track_caller]
pub fn symlink_metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    metadata(path)
}

/// Whether the path exists.
#[track_caller]
pub fn exists(path: impl AsRef<Path>) -> io::Result<bool> {
    match metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The path from the disk's root, without `.` and `..`.
#[track_caller]
pub fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let (disk, path) = (current(), path.as_ref());
    let resolved = disk.resolve_existing(path)?;
    disk.stat(&Path::new("/").join(&resolved))?;
    let root = disk::below_mount(path).map_or(Path::new("/"), |(root, _)| root);
    Ok(root.join(resolved).components().collect())
}

/// `InvalidInput` for every path that exists: there are no symbolic links.
#[track_caller]
pub fn read_link(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    metadata(path)?;
    Err(ErrorKind::InvalidInput.into())
}

/// Accepted for every path that exists, but ignored.
#[track_caller]
pub fn set_permissions(path: impl AsRef<Path>, _: Permissions) -> io::Result<()> {
    metadata(path).map(drop)
}

/// Accepted for every path that exists, but ignored.
#[track_caller]
pub fn set_times(path: impl AsRef<Path>, _: FileTimes) -> io::Result<()> {
    metadata(path).map(drop)
}

/// Like [`set_times`]: there are no symbolic links.
#[track_caller]
pub fn set_times_nofollow(path: impl AsRef<Path>, times: FileTimes) -> io::Result<()> {
    set_times(path, times)
}
