//! [`File`], the counterpart of `std::fs::File` on a simulated disk.

use std::fmt;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::SystemTime;

use afterimage_fs::{self as fs, SyncMode};

use super::disk::State;
use super::locks::LockKind;
use super::{Disk, FileTimes, Metadata, OpenOptions, Permissions, TryLockError};
use crate::recording::FileId;

/// The error number if the file was not opened for this operation.
const EBADF: i32 = 9;

/// Like [`std::fs::File`]. A directory can be opened as well, to make its names durable with
/// [`File::sync_all`].
pub struct File(Arc<Handle>);

/// What the clones of a `File` share.
struct Handle {
    disk: Disk,
    node: Node,
    options: OpenOptions,
    /// The file or directory, whatever it is called by now.
    file: FileId,
    /// Identifies this handle as the holder of an advisory lock.
    number: u64,
    /// Whether the lock outlasts the handle.
    leaves_lock: bool,
    position: Mutex<u64>,
}

pub(super) enum Node {
    File(Arc<dyn fs::File>),
    Dir {
        /// Whether it was opened by an absolute path. A sync passes the path on in the same form:
        /// `/d` and `./d` are one directory on a simulated disk, but not on every `Fs`.
        absolute: bool,
        inode: fs::Inode,
    },
}

impl File {
    #[track_caller]
    pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
        OpenOptions::new().read(true).open(path)
    }

    /// Opens a file for writing, and removes its old content.
    #[track_caller]
    pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).open(path)
    }

    #[track_caller]
    pub fn create_new(path: impl AsRef<Path>) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).open(path)
    }

    pub fn options() -> OpenOptions {
        OpenOptions::new()
    }

    pub(super) fn new(
        disk: Disk,
        node: Node,
        options: OpenOptions,
        file: FileId,
        number: u64,
    ) -> Self {
        File(Arc::new(Handle {
            disk,
            node,
            options,
            file,
            number,
            leaves_lock: false,
            position: Mutex::new(0),
        }))
    }

    /// Makes the file's data and length durable, or the names in the directory.
    pub fn sync_all(&self) -> io::Result<()> {
        self.0.sync(SyncMode::All)
    }

    /// Like [`File::sync_all`], but as `fdatasync`.
    pub fn sync_data(&self) -> io::Result<()> {
        self.0.sync(SyncMode::Data)
    }

    /// Cuts the file, or extends it with zeros.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        match &self.0.node {
            Node::File(file) if self.0.options.writes() => file.set_len(len),
            _ => Err(ErrorKind::InvalidInput.into()),
        }
    }

    pub fn metadata(&self) -> io::Result<Metadata> {
        match &self.0.node {
            Node::File(file) => Metadata::file(&**file),
            Node::Dir { inode, .. } => Ok(Metadata::dir(*inode)),
        }
    }

    /// Another handle, which shares the position and the lock.
    pub fn try_clone(&self) -> io::Result<File> {
        Ok(File(self.0.clone()))
    }

    /// Accepted, but ignored.
    pub fn set_permissions(&self, _: Permissions) -> io::Result<()> {
        Ok(())
    }

    /// Accepted, but ignored.
    pub fn set_times(&self, _: FileTimes) -> io::Result<()> {
        Ok(())
    }

    /// Accepted, but ignored.
    pub fn set_modified(&self, time: SystemTime) -> io::Result<()> {
        self.set_times(FileTimes::new().set_modified(time))
    }
}

/// For `raw.rs`.
impl File {
    pub(super) fn path(&self) -> Option<PathBuf> {
        let path = self.0.disk.state().path(self.0.file)?;
        Some(Path::new(".").join(&*path))
    }

    pub(super) fn contents(&self) -> Option<Arc<dyn fs::File>> {
        match &self.0.node {
            Node::File(file) => Some(file.clone()),
            Node::Dir { .. } => None,
        }
    }

    pub(super) fn lock_holder(&self) -> u64 {
        self.0.number
    }

    pub(super) fn take_lock(&self, kind: LockKind) -> Result<(), ThreadId> {
        let disk = &self.0.disk;
        disk.take_lock(&mut disk.state(), self.0.file, self.0.number, kind)
    }

    pub(super) fn leave_lock(&mut self) {
        Arc::get_mut(&mut self.0)
            .expect("the file has no clone")
            .leaves_lock = true;
    }

    pub(super) fn is_dir(&self) -> bool {
        matches!(self.0.node, Node::Dir { .. })
    }

    pub(super) fn inode(&self) -> fs::Inode {
        match &self.0.node {
            Node::File(file) => file.inode().unwrap_or_default(),
            Node::Dir { inode, .. } => *inode,
        }
    }

    pub(super) fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        match &self.0.node {
            Node::File(file) if self.0.options.writes() => file.allocate(offset, len),
            _ => Err(io::Error::from_raw_os_error(EBADF)),
        }
    }
}

/// Advisory locks. They are released with the last clone of the file, and when the process ends.
impl File {
    /// Waits for the lock. If this thread itself holds it through another `File`, it would wait
    /// forever, so the error is `Deadlock`.
    pub fn lock(&self) -> io::Result<()> {
        self.0.lock(self.0.disk.state(), LockKind::Exclusive)
    }

    /// Like [`File::lock`], for a lock that several holders can share.
    pub fn lock_shared(&self) -> io::Result<()> {
        self.0.lock(self.0.disk.state(), LockKind::Shared)
    }

    pub fn try_lock(&self) -> Result<(), TryLockError> {
        self.take_lock(LockKind::Exclusive)
            .or(Err(TryLockError::WouldBlock))
    }

    pub fn try_lock_shared(&self) -> Result<(), TryLockError> {
        self.take_lock(LockKind::Shared)
            .or(Err(TryLockError::WouldBlock))
    }

    pub fn unlock(&self) -> io::Result<()> {
        self.0.disk.release_lock(self.0.number);
        Ok(())
    }
}

impl Handle {
    fn readable(&self) -> io::Result<&dyn fs::File> {
        match &self.node {
            _ if !self.options.read => Err(io::Error::from_raw_os_error(EBADF)),
            Node::File(file) => Ok(&**file),
            Node::Dir { .. } => Err(ErrorKind::IsADirectory.into()),
        }
    }

    fn write(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let file = match &self.node {
            Node::File(file) if self.options.writes() => file,
            _ => return Err(io::Error::from_raw_os_error(EBADF)),
        };
        if buf.is_empty() {
            Ok(0)
        } else {
            file.write_at(buf, offset)
        }
    }

    /// Writes at the end of the file. Returns the number of bytes written, and the new end.
    fn append(&self, buf: &[u8]) -> io::Result<(usize, u64)> {
        // Two threads must not write at the same end.
        let _locked = self.disk.state();
        let end = self.len()?;
        let written = self.write(buf, end)?;
        Ok((written, end + written as u64))
    }

    fn len(&self) -> io::Result<u64> {
        match &self.node {
            Node::File(file) => file.len(),
            Node::Dir { .. } => Ok(0),
        }
    }

    fn sync(&self, mode: SyncMode) -> io::Result<()> {
        let absolute = match &self.node {
            Node::File(file) => return file.sync(mode),
            Node::Dir { absolute, .. } => *absolute,
        };
        let state = self.disk.state();
        // A directory that was removed has no names to make durable.
        let Some(path) = state.path(self.file) else {
            return Ok(());
        };
        let root = if absolute { "/" } else { "." };
        self.disk.fs.sync_dir(&Path::new(root).join(&*path))
    }

    /// Waits for the lock. `state` is the disk's mutex, which is released during each wait.
    fn lock(&self, mut state: MutexGuard<'_, State>, kind: LockKind) -> io::Result<()> {
        let disk = &self.disk;
        while let Err(holder_thread) = disk.take_lock(&mut state, self.file, self.number, kind) {
            if holder_thread == std::thread::current().id() {
                let what = "this thread holds the lock already, by another File";
                return Err(io::Error::new(ErrorKind::Deadlock, what));
            }
            state = disk.wait_for_release(state);
        }
        Ok(())
    }

    fn position(&self) -> MutexGuard<'_, u64> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.leaves_lock {
            self.disk.release_lock(self.number);
        }
    }
}

impl FileExt for File {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.readable()?.read_at(buf, offset)
    }

    /// A file that was opened for appending is written at its end, whatever the offset, as on
    /// Linux.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        if self.0.options.append {
            self.0.append(buf).map(|(written, _)| written)
        } else {
            self.0.write(buf, offset)
        }
    }
}

impl Read for &File {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut position = self.0.position();
        let read = self.read_at(buf, *position)?;
        *position += read as u64;
        Ok(read)
    }
}

impl Write for &File {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let mut position = self.0.position();
        if self.0.options.append && !buf.is_empty() {
            let (written, end) = self.0.append(buf)?;
            *position = end;
            return Ok(written);
        }
        let written = self.0.write(buf, *position)?;
        *position += written as u64;
        Ok(written)
    }

    /// One operation, like `writev`.
    fn write_vectored(&mut self, bufs: &[io::IoSlice<'_>]) -> io::Result<usize> {
        let all: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).collect();
        self.write(&all)
    }

    /// There is no buffer, so there is nothing to do. This makes nothing durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let mut position = self.0.position();
        let offset = match to {
            SeekFrom::Start(to) => Some(to),
            SeekFrom::Current(by) => position.checked_add_signed(by),
            SeekFrom::End(by) => self.0.len()?.checked_add_signed(by),
        };
        // Linux keeps the position as a signed number.
        let valid = offset.filter(|offset| i64::try_from(*offset).is_ok());
        *position = valid.ok_or(ErrorKind::InvalidInput)?;
        Ok(*position)
    }
}

impl Read for File {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buf)
    }
}

impl Write for File {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        (&*self).write(buf)
    }

    fn write_vectored(&mut self, bufs: &[io::IoSlice<'_>]) -> io::Result<usize> {
        (&*self).write_vectored(bufs)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        (&*self).seek(to)
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("File");
        if let Some(path) = self.0.disk.state().path(self.0.file) {
            debug.field("path", &path);
        }
        debug.field("read", &self.0.options.read);
        debug.field("write", &self.0.options.writes());
        debug.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::super::{on, thread};
    use super::*;
    use crate::disk::SimFs;

    #[test]
    fn a_lock_that_becomes_shared_wakes_waiting_threads() {
        on(SimFs::new(1).boot(), || {
            let open = || File::options().write(true).create(true).open("LOCK");
            let (here, there) = (open().unwrap(), open().unwrap());
            here.lock().unwrap();
            let (waits, is_waiting) = channel();
            let (locked, is_locked) = channel();
            let waiter = thread::spawn(move || {
                // Holding the mutex keeps `here` from changing its lock before this thread waits.
                let state = there.0.disk.state();
                waits.send(()).unwrap();
                there.0.lock(state, LockKind::Shared).unwrap();
                locked.send(()).unwrap();
            });
            is_waiting.recv().unwrap();
            here.lock_shared().unwrap();
            let woken = is_locked.recv_timeout(Duration::from_secs(10));
            assert_eq!(woken, Ok(()));
            waiter.join().unwrap();
        });
    }
}
