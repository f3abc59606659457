//! Stand-ins for the directory types of `std::fs`, such as [`ReadDir`] and [`DirBuilder`]. They
//! work on the `Disk` of the calling thread, which `current()` returns.

use std::ffi::OsString;
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::vec;

use super::{Disk, FileType, Metadata, current};

/// Like [`std::fs::ReadDir`], but all entries are read up front.
pub struct ReadDir {
    dir: PathBuf,
    entries: vec::IntoIter<DirEntry>,
}

impl ReadDir {
    pub(super) fn of(disk: &Disk, dir: &Path) -> io::Result<Self> {
        let mut entries = Vec::new();
        for name in disk.fs.list(&disk.resolve(dir)?)? {
            let path = dir.join(&name);
            let metadata = match disk.metadata(&path) {
                // Another thread has removed it.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            entries.push(DirEntry {
                disk: disk.clone(),
                path,
                name,
                file_type: metadata.file_type(),
                inode: metadata.ino(),
            });
        }
        Ok(ReadDir {
            dir: dir.to_owned(),
            entries: entries.into_iter(),
        })
    }
}

impl Iterator for ReadDir {
    type Item = io::Result<DirEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        self.entries.next().map(Ok)
    }
}

impl fmt::Debug for ReadDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadDir({:?})", self.dir)
    }
}

/// Like [`std::fs::DirEntry`].
pub struct DirEntry {
    disk: Disk,
    path: PathBuf,
    name: OsString,
    file_type: FileType,
    pub(super) inode: u64,
}

impl DirEntry {
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }

    pub fn file_name(&self) -> OsString {
        self.name.clone()
    }

    /// The type that it had when the directory was read.
    pub fn file_type(&self) -> io::Result<FileType> {
        Ok(self.file_type)
    }

    pub fn metadata(&self) -> io::Result<Metadata> {
        self.disk.metadata(&self.path)
    }
}

impl fmt::Debug for DirEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DirEntry({:?})", self.path)
    }
}

/// Like [`std::fs::DirBuilder`].
#[derive(Debug, Default)]
pub struct DirBuilder {
    recursive: bool,
}

impl DirBuilder {
    pub fn new() -> Self {
        DirBuilder::default()
    }

    /// Whether to create missing parent directories, too, and to accept a directory that exists.
    pub fn recursive(&mut self, recursive: bool) -> &mut Self {
        self.recursive = recursive;
        self
    }

    #[track_caller]
    pub fn create(&self, path: impl AsRef<Path>) -> io::Result<()> {
        if self.recursive {
            create_all(&current(), path.as_ref())
        } else {
            create(&current(), path.as_ref())
        }
    }
}

impl DirBuilderExt for DirBuilder {
    /// Accepted, but ignored.
    fn mode(&mut self, _: u32) -> &mut Self {
        self
    }
}

fn create(disk: &Disk, path: &Path) -> io::Result<()> {
    disk.fs.create_dir(&disk.resolve(path)?)
}

fn create_all(disk: &Disk, path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() {
        return Ok(());
    }
    let mut created = create(disk, path);
    if let Err(error) = &created
        && error.kind() == ErrorKind::NotFound
        && let Some(parent) = path.parent()
    {
        create_all(disk, parent)?;
        created = create(disk, path);
    }
    match created {
        Err(_) if disk.metadata(path).is_ok_and(|found| found.is_dir()) => Ok(()),
        created => created,
    }
}
