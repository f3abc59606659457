//! Adds to the simulated disk what a store meets on `OsFs`: a directory that is opened once, calls
//! that a signal interrupts, and descriptors that can be counted.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use afterimage_engine::fs::{File, Fs, Lock, SyncMode};

const INTERRUPT_EVERY: u64 = 13;

/// What the files of one process share.
#[derive(Debug, Default)]
pub(super) struct Descriptors {
    open: AtomicU64,
    calls: AtomicU64,
}

impl Descriptors {
    pub fn count(&self) -> u64 {
        self.open.load(Relaxed)
    }

    fn interrupt(&self) -> io::Result<()> {
        match self.calls.fetch_add(1, Relaxed) % INTERRUPT_EVERY {
            0 => Err(io::ErrorKind::Interrupted.into()),
            _ => Ok(()),
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct LinuxFs {
    pub fs: Arc<dyn Fs>,
    /// Relative paths begin here.
    pub dir: PathBuf,
    pub descriptors: Arc<Descriptors>,
}

impl LinuxFs {
    fn path(&self, path: &Path) -> PathBuf {
        match self.dir.parent() {
            Some(parent) if path == Path::new("..") => parent.to_owned(),
            _ if path == Path::new(".") => self.dir.clone(),
            _ => self.dir.join(path),
        }
    }

    fn counted(&self, file: Box<dyn File>) -> Box<dyn File> {
        self.descriptors.open.fetch_add(1, Relaxed);
        Box::new(LinuxFile(file, self.descriptors.clone()))
    }
}

impl Fs for LinuxFs {
    fn in_dir(&self, dir: &Path) -> io::Result<Option<Arc<dyn Fs>>> {
        let dir = self.path(dir);
        Ok(Some(Arc::new(LinuxFs {
            dir,
            ..self.clone()
        })))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.counted(self.fs.open(&self.path(path))?))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.counted(self.fs.create_new(&self.path(path))?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fs.rename(&self.path(from), &self.path(to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fs.link(&self.path(from), &self.path(to))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.fs.unlink(&self.path(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.fs.list(&self.path(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.fs.create_dir(&self.path(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.fs.sync_dir(&self.path(path))
    }

    fn free_space(&self, path: &Path) -> Option<u64> {
        self.fs.free_space(&self.path(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.fs.lock(&self.path(path))
    }
}

#[derive(Debug)]
struct LinuxFile(Box<dyn File>, Arc<Descriptors>);

impl Drop for LinuxFile {
    fn drop(&mut self) {
        self.1.open.fetch_sub(1, Relaxed);
    }
}

impl File for LinuxFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.1.interrupt()?;
        self.0.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        self.1.interrupt()?;
        self.0.write_at(buf, offset)
    }

    fn write_through(&self, buf: &[u8], offset: u64) -> Option<io::Result<()>> {
        self.0.write_through(buf, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.0.allocate(offset, len)
    }

    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        self.0.sync(mode)
    }
}
