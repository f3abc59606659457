//! `tokio::fs` on the simulated disk of the current node. Without `--cfg madsim`, this module
//! re-exports `tokio::fs`.
//!
//! Each call takes simulated time, and is carried out even if its future is dropped after the first
//! poll. Calls of different tasks overlap.
//!
//! The differences from the real one are those of [`afterimage_disk::std_fs`]: the disk is empty at
//! first, relative paths begin at its root, and it has no permissions, times, symbolic links, file
//! descriptors or custom flags. [`Metadata`] and [`FileType`] are not those of `std`, so import them
//! from here.

mod dir;
mod file;
mod options;

use std::fs::Permissions;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use afterimage_disk::std_fs;
pub use afterimage_disk::std_fs::{FileType, Metadata};

use crate::sim::call::{Cost, call, note_look, spawn};
pub use dir::{
    DirBuilder, DirEntry, ReadDir, create_dir, create_dir_all, read_dir, remove_dir, remove_dir_all,
};
pub use file::File;
pub use options::OpenOptions;

/// Calls a function of `std_fs` as one operation.
fn on_path<T: Send + 'static>(
    path: &Path,
    function: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let path = path.to_owned();
    call(Cost::Operation, move || function(path))
}

/// All bytes of a file.
pub async fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    on_path(path.as_ref(), std_fs::read).await
}

/// A file as text. `InvalidData` if it is not UTF-8.
pub async fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    on_path(path.as_ref(), std_fs::read_to_string).await
}

/// Creates or truncates a file, and then writes it. A crash may come between the two, and nothing
/// is durable on return.
pub async fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> io::Result<()> {
    let (path, contents) = (path.as_ref().to_owned(), contents.as_ref().to_owned());
    let steps = spawn(async move {
        let mut file = on_path(&path, std_fs::File::create).await?;
        call(Cost::Operation, move || file.write_all(&contents)).await
    });
    steps.await?
}

/// Copies the contents of a file, and returns their length. Like [`write()`], it is not atomic.
pub async fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<u64> {
    let (from, to) = (from.as_ref().to_owned(), to.as_ref().to_owned());
    let steps = spawn(async move {
        let open_both = move |from| {
            let from = std_fs::File::open(from)?;
            if !from.metadata()?.is_file() {
                let what = "the source path is not a regular file";
                return Err(io::Error::new(ErrorKind::InvalidInput, what));
            }
            Ok((from, std_fs::File::create(to)?))
        };
        let (mut from, mut to) = on_path(&from, open_both).await?;
        let transfer = move || {
            let mut bytes = Vec::new();
            from.read_to_end(&mut bytes)?;
            to.write_all(&bytes)?;
            Ok(bytes.len() as u64)
        };
        call(Cost::Operation, transfer).await
    });
    steps.await?
}

/// Renames a file or a directory, and replaces whatever had the new name.
pub async fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let to = to.as_ref().to_owned();
    on_path(from.as_ref(), |from| std_fs::rename(from, to)).await
}

/// Gives a file another name.
pub async fn hard_link(original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    let link = link.as_ref().to_owned();
    on_path(original.as_ref(), |from| std_fs::hard_link(from, link)).await
}

/// Removes a name of a file.
pub async fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    on_path(path.as_ref(), std_fs::remove_file).await
}

/// The type and length of a file or directory.
pub async fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    note_look();
    on_path(path.as_ref(), std_fs::metadata).await
}

/// Like [`metadata`]: there are no symbolic links.
pub async fn symlink_metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    note_look();
    on_path(path.as_ref(), std_fs::symlink_metadata).await
}

/// Whether the path exists.
pub async fn try_exists(path: impl AsRef<Path>) -> io::Result<bool> {
    note_look();
    on_path(path.as_ref(), std_fs::exists).await
}

/// The path from the disk's root, without `.` and `..`.
pub async fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    on_path(path.as_ref(), std_fs::canonicalize).await
}

/// `InvalidInput` for every path that exists: there are no symbolic links.
pub async fn read_link(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    on_path(path.as_ref(), std_fs::read_link).await
}

/// Always `Unsupported`.
pub async fn symlink(_original: impl AsRef<Path>, _link: impl AsRef<Path>) -> io::Result<()> {
    let what = "symbolic links on a simulated disk";
    Err(io::Error::new(ErrorKind::Unsupported, what))
}

/// Accepted for every path that exists, but ignored.
pub async fn set_permissions(path: impl AsRef<Path>, permissions: Permissions) -> io::Result<()> {
    let set = |path| std_fs::set_permissions(path, permissions);
    on_path(path.as_ref(), set).await
}
