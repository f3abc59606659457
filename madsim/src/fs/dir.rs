//! The directory functions and types of `tokio::fs`. Recursive ones take one step per entry, so
//! that a crash can leave them half done.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::task::{Context, Poll};

use afterimage_disk::std_fs;

use super::{FileType, Metadata, metadata, on_path, remove_file};
use crate::sim::call::{note_look, spawn};

/// Creates a directory.
pub async fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    on_path(path.as_ref(), std_fs::create_dir).await
}

/// Creates a directory, and those above it that are missing.
pub async fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref().to_owned();
    let steps = spawn(async move {
        let parents = path.ancestors().skip(1);
        let parents: Vec<&Path> = parents.filter(|dir| dir.parent().is_some()).collect();
        for parent in parents.into_iter().rev() {
            match on_path(parent, std_fs::create_dir_all).await {
                // A file is in the way. The next step says so as `std` does.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                result => result?,
            }
        }
        on_path(&path, std_fs::create_dir_all).await
    });
    steps.await?
}

/// Removes an empty directory.
pub async fn remove_dir(path: impl AsRef<Path>) -> io::Result<()> {
    on_path(path.as_ref(), std_fs::remove_dir).await
}

/// Removes a directory and all that is in it, one by one.
pub async fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref().to_owned();
    let steps = spawn(async move {
        let mut stack = vec![(read_dir(&path).await?, path)];
        while let Some((entries, dir)) = stack.last_mut() {
            let removed = match entries.next_entry().await? {
                Some(entry) if entry.0.file_type()?.is_dir() => {
                    let entries = read_dir(entry.path()).await;
                    entries.map(|entries| stack.push((entries, entry.path())))
                }
                Some(entry) => remove_file(entry.path()).await,
                None => {
                    let removed = remove_dir(dir).await;
                    stack.pop();
                    removed
                }
            };
            match removed {
                // Another task was faster, which `std` accepts too.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    });
    steps.await?
}

/// The entries of a directory, in an order that depends on the seed.
pub async fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    note_look();
    on_path(path.as_ref(), std_fs::read_dir).await.map(ReadDir)
}

/// Like `tokio::fs::ReadDir`, but all entries are read up front.
#[derive(Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct ReadDir(std_fs::ReadDir);

impl ReadDir {
    /// The next entry; `None` after the last.
    pub async fn next_entry(&mut self) -> io::Result<Option<DirEntry>> {
        std::future::poll_fn(|context| self.poll_next_entry(context)).await
    }

    /// Like [`ReadDir::next_entry`].
    pub fn poll_next_entry(&mut self, _: &mut Context<'_>) -> Poll<io::Result<Option<DirEntry>>> {
        Poll::Ready(self.0.next().map(|entry| entry.map(DirEntry)).transpose())
    }
}

/// Like `tokio::fs::DirEntry`.
#[derive(Debug)]
pub struct DirEntry(std_fs::DirEntry);

impl DirEntry {
    /// The path that was given to [`read_dir`], joined with the entry's name.
    pub fn path(&self) -> PathBuf {
        self.0.path()
    }

    /// The name within its directory.
    pub fn file_name(&self) -> OsString {
        self.0.file_name()
    }

    /// The type that it had when the directory was read.
    pub async fn file_type(&self) -> io::Result<FileType> {
        self.0.file_type()
    }

    /// Its type and length now.
    pub async fn metadata(&self) -> io::Result<Metadata> {
        metadata(self.path()).await
    }
}

/// Like `tokio::fs::DirBuilder`.
#[derive(Debug, Default)]
pub struct DirBuilder {
    recursive: bool,
}

impl DirBuilder {
    /// A builder that is not recursive.
    pub fn new() -> Self {
        DirBuilder::default()
    }

    /// Whether to create missing parent directories, too, and to accept a directory that exists.
    pub fn recursive(&mut self, recursive: bool) -> &mut Self {
        self.recursive = recursive;
        self
    }

    /// Accepted, but ignored.
    pub fn mode(&mut self, _mode: u32) -> &mut Self {
        self
    }

    /// Creates the directory.
    pub async fn create(&self, path: impl AsRef<Path>) -> io::Result<()> {
        if self.recursive {
            create_dir_all(path).await
        } else {
            create_dir(path).await
        }
    }
}
