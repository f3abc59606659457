//! The stand-ins for std's [`Metadata`] and [`FileType`]. They know only files and directories.

use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

use afterimage_fs::{File, Inode};

use super::Permissions;

/// Like [`std::fs::Metadata`], as far as a simulated disk has it.
#[derive(Debug, Clone)]
pub struct Metadata {
    file_type: FileType,
    len: u64,
    inode: Inode,
}

/// Like [`std::fs::FileType`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FileType {
    is_dir: bool,
    is_symlink: bool,
}

#[expect(clippy::len_without_is_empty, reason = "std has none")]
impl Metadata {
    pub(super) fn file(file: &dyn File) -> io::Result<Self> {
        let file_type = FileType {
            is_dir: false,
            is_symlink: false,
        };
        Ok(Metadata {
            file_type,
            len: file.len()?,
            inode: file.inode().unwrap_or_default(),
        })
    }

    pub(super) fn symlink(target: &str, inode: Inode) -> Self {
        let (is_dir, is_symlink) = (false, true);
        Metadata {
            file_type: FileType { is_dir, is_symlink },
            len: target.len() as u64,
            inode,
        }
    }

    pub(super) fn dir(inode: Inode) -> Self {
        let file_type = FileType {
            is_dir: true,
            is_symlink: false,
        };
        Metadata {
            file_type,
            len: 0,
            inode,
        }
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
        self.file_type.is_symlink
    }

    /// The length in bytes; 0 for a directory.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// The inode's number, which outlasts renames and restarts. 0 if the disk is not simulated.
    pub fn ino(&self) -> u64 {
        self.inode.number
    }

    /// The number of names; 1 for a directory. 0 if the disk is not simulated.
    pub fn nlink(&self) -> u64 {
        self.inode.links
    }

    /// Fixed values, since permissions are not simulated: see the [module](super).
    pub fn permissions(&self) -> Permissions {
        Permissions::from_mode(match self.file_type {
            FileType { is_dir: true, .. } => 0o40755,
            FileType {
                is_symlink: true, ..
            } => 0o120777,
            _ => 0o100644,
        })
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
        !self.is_dir && !self.is_symlink
    }

    pub fn is_symlink(&self) -> bool {
        self.is_symlink
    }
}
