//! Implements `Fs` on the real disk, with system calls that are relative to a directory (`openat`,
//! `renameat`). `OsFs` and `OsBuffered` both forward to it, and differ only in their type of file.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use rustix::io::retry_on_intr;

use super::lock::OsLock;
use crate::{File, Fs, Lock};

const ITSELF: &str = ".";

/// Makes the filesystem's `File` from an open file.
pub(super) type Wrap = fn(fs::File) -> Box<dyn File>;

/// The real disk, as seen from one directory.
#[derive(Debug)]
pub(super) struct OsDir {
    /// Relative paths begin here, even after it was renamed. `None`: they begin in the working
    /// directory that the process has at each call.
    dir: Option<OwnedFd>,
    wrap: Wrap,
}

/// The `f_type` that `statfs` returns for a tmpfs.
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// A tmpfs with this many free bytes is unlikely to fill up: see `free_space`.
const MUCH_MEMORY: u64 = 1 << 30;

impl OsDir {
    pub fn working_dir(wrap: Wrap) -> Self {
        OsDir { dir: None, wrap }
    }

    fn fd(&self) -> BorrowedFd<'_> {
        self.dir.as_ref().map_or(CWD, AsFd::as_fd)
    }

    fn open_with(&self, path: &Path, flags: OFlags) -> io::Result<fs::File> {
        let mode = Mode::from_raw_mode(0o666);
        let open = || rustix::fs::openat(self.fd(), path, flags | OFlags::CLOEXEC, mode);
        Ok(retry_on_intr(open)?.into())
    }

    fn open_dir(&self, path: &Path) -> io::Result<fs::File> {
        self.open_with(path, OFlags::RDONLY | OFlags::DIRECTORY)
    }
}

impl Fs for OsDir {
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok((self.wrap)(self.open_with(path, OFlags::RDWR)?))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
        Ok((self.wrap)(self.open_with(path, flags)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Ok(rustix::fs::renameat(self.fd(), from, self.fd(), to)?)
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self.fd(), path, AtFlags::empty())?)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let mut names = Vec::new();
        for entry in rustix::fs::Dir::read_from(self.open_dir(dir)?)? {
            let entry = entry?;
            let name = std::ffi::OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let mode = Mode::from_raw_mode(0o777);
        Ok(rustix::fs::mkdirat(self.fd(), dir, mode)?)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self.fd(), dir, AtFlags::REMOVEDIR)?)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let flags = AtFlags::empty();
        Ok(rustix::fs::linkat(self.fd(), from, self.fd(), to, flags)?)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        match &self.dir {
            // It is already open, so its sync needs no new descriptor.
            Some(open) if dir == Path::new(ITSELF) => {
                Ok(retry_on_intr(|| rustix::fs::fsync(open))?)
            }
            _ => self.open_dir(dir)?.sync_all(),
        }
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        // Not truncated: until this process has the lock, the content belongs to the holder.
        let file = self.open_with(path, OFlags::RDWR | OFlags::CREATE)?;
        let file_lock = Box::new(OsLock::exclusive(file)?);
        if self.dir.is_none() {
            return Ok(file_lock);
        }
        // An open directory is locked too. Otherwise, if the lock file was removed, another process
        // could take the directory for unused.
        match OsLock::of_dir(self.open_dir(Path::new(ITSELF))?) {
            Ok(dir_lock) => Ok(Box::new(FileAndDirLock(file_lock, dir_lock))),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Err(e),
            // Not every filesystem locks directories.
            Err(_) => Ok(file_lock),
        }
    }

    /// Quotas are not considered: a write fails if it exceeds one.
    fn free_space(&self, dir: &Path) -> Option<u64> {
        let stat = rustix::fs::fstatfs(self.open_dir(dir).ok()?).ok()?;
        let free = stat
            .f_bavail
            .checked_mul(u64::try_from(stat.f_bsize).ok()?)?;
        // A store may preallocate a part of the reported space. On a tmpfs that costs memory and
        // time, so free space is reported there only when it is scarce.
        let is_roomy_tmpfs = stat.f_type == TMPFS_MAGIC && free >= MUCH_MEMORY;
        (!is_roomy_tmpfs).then_some(free)
    }

    fn in_dir(&self, dir: &Path) -> io::Result<Option<Arc<dyn Fs>>> {
        Ok(Some(Arc::new(OsDir {
            dir: Some(self.open_dir(dir)?.into()),
            wrap: self.wrap,
        })))
    }
}

/// All methods of [`Fs`], passed on to the filesystem `$fs`.
macro_rules! forward_to {
    ($fs:expr) => {
        fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
            $fs.open(path)
        }
        fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
            $fs.create_new(path)
        }
        fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
            $fs.rename(from, to)
        }
        fn unlink(&self, path: &Path) -> io::Result<()> {
            $fs.unlink(path)
        }
        fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
            $fs.list(dir)
        }
        fn create_dir(&self, dir: &Path) -> io::Result<()> {
            $fs.create_dir(dir)
        }
        fn remove_dir(&self, dir: &Path) -> io::Result<()> {
            $fs.remove_dir(dir)
        }
        fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
            $fs.link(from, to)
        }
        fn in_dir(&self, dir: &Path) -> io::Result<Option<Arc<dyn Fs>>> {
            $fs.in_dir(dir)
        }
        fn free_space(&self, dir: &Path) -> Option<u64> {
            $fs.free_space(dir)
        }
        fn sync_dir(&self, dir: &Path) -> io::Result<()> {
            $fs.sync_dir(dir)
        }
        fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
            $fs.lock(path)
        }
    };
}
pub(super) use forward_to;

/// The locks of a file and of its directory, until both are dropped.
#[derive(Debug)]
struct FileAndDirLock(
    #[expect(dead_code)] Box<dyn Lock>,
    #[expect(dead_code)] OsLock,
);

impl Lock for FileAndDirLock {}
