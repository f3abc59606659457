//! The stand-ins for std's [`Metadata`] and [`FileType`]. They know only files and directories.

use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

use super::Permissions;

/// Like [`std::fs::Metadata`], as far as a simulated disk has it.
#[derive(Debug, Clone)]
pub struct Metadata {
    file_type: FileType,
    len: u64,
}

/// Like [`std::fs::FileType`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FileType {
    is_dir: bool,
}

#[expect(clippy::len_without_is_empty, reason = "std has none")]
impl Metadata {
    pub(super) fn file(len: u64) -> Self {
        let file_type = FileType { is_dir: false };
        Metadata { file_type, len }
    }

    pub(super) fn dir() -> Self {
        let file_type = FileType { is_dir: true };
        Metadata { file_type, len: 0 }
    }

    pub fn file_type(&self) -> FileType {
        self.file_type
    }

    pub fn is_dir(&self) -> bool {
        self.file_type.is_dir()
    }

    pub fn is_file(&self) -> bool {
        self.file_type.is_file()
    }

    pub fn is_symlink(&self) -> bool {
        false
    }

    /// The length in bytes; 0 for a directory.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Fixed values, since permissions are not simulated: see the [module](super).
    pub fn permissions(&self) -> Permissions {
        Permissions::from_mode(if self.is_dir() { 0o40755 } else { 0o100644 })
    }

    /// Always `Unsupported`, like the other times: a simulated disk has no clock.
    pub fn modified(&self) -> io::Result<SystemTime> {
        Err(ErrorKind::Unsupported.into())
    }

    pub fn accessed(&self) -> io::Result<SystemTime> {
        Err(ErrorKind::Unsupported.into())
    }

    pub fn created(&self) -> io::Result<SystemTime> {
        Err(ErrorKind::Unsupported.into())
    }
}

impl FileType {
    pub fn is_dir(&self) -> bool {
        self.is_dir
    }

    pub fn is_file(&self) -> bool {
        !self.is_dir
    }

    pub fn is_symlink(&self) -> bool {
        false
    }
}
