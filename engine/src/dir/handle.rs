//! An open file of the store. The `async` methods do blocking I/O and then yield, which ends a step
//! of the calling [`Job`](crate::job::Job). The simulator can crash between any two steps.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use super::pool::{Pool, Pooled};
use super::{FREE_AT_ONCE, error};
use crate::bytes::{SECTOR, VERSION};
use crate::error::{Corruption, Error, Op, Result};
use crate::fs::{Advice, File, SyncMode};
use crate::job::yield_now;
use crate::rule::rule;

/// An open file, and its name for error messages.
#[derive(Clone)]
pub(crate) struct Handle {
    file: Source,
    path: Arc<Path>,
}

#[derive(Clone)]
enum Source {
    AlwaysOpen(Arc<dyn File>),
    Pooled(Arc<Pooled>),
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl Handle {
    pub(super) fn new(file: Box<dyn File>, path: PathBuf) -> Self {
        Handle {
            file: Source::AlwaysOpen(file.into()),
            path: path.into(),
        }
    }

    /// Hands the file to the pool that limits the number of open files. After `release`, the pool
    /// may close it, and reopen it by its current `name`.
    pub fn pooled(self, pool: &Pool, name: String) -> Self {
        let Source::AlwaysOpen(file) = self.file else {
            return self;
        };
        Handle {
            file: Source::Pooled(pool.hold(name, file)),
            path: self.path,
        }
    }

    /// Stops the pool from closing the file: it will be written to, or it will lose its name while
    /// it is read, so that it could not be reopened.
    pub fn hold(&self) -> Result<()> {
        match &self.file {
            Source::AlwaysOpen(_) => Ok(()),
            Source::Pooled(file) => file.hold().map_err(|e| self.error(Op::Open, e)),
        }
    }

    /// The file is durable, and is only read from now on. So the pool may close it.
    pub fn release(&self) {
        if let Source::Pooled(file) = &self.file {
            file.release();
        }
    }

    /// The open file. The pool does not close it while the result exists.
    fn file(&self) -> Result<Cow<'_, Arc<dyn File>>> {
        match &self.file {
            Source::AlwaysOpen(file) => Ok(Cow::Borrowed(file)),
            Source::Pooled(file) => {
                Ok(Cow::Owned(file.get().map_err(|e| self.error(Op::Open, e))?))
            }
        }
    }

    /// Ends the job's step after an operation that had this result.
    async fn end_step<T>(&self, op: Op, result: io::Result<T>) -> Result<T> {
        yield_now().await;
        result.map_err(|e| self.error(op, e))
    }

    fn error(&self, op: Op, source: io::Error) -> Error {
        error(op, &*self.path, source)
    }

    pub fn corrupt(&self, offset: u64, what: Corruption) -> Error {
        Error::Corrupt {
            path: self.path.to_path_buf(),
            offset,
            what,
        }
    }

    /// The error for a file of this format version, which is newer than this build knows.
    pub fn too_new(&self, found: u32) -> Error {
        Error::Version {
            path: self.path.to_path_buf(),
            found,
            known: VERSION,
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn renamed(self, path: PathBuf) -> Self {
        Handle {
            path: path.into(),
            ..self
        }
    }

    pub async fn len(&self) -> Result<u64> {
        let result = self.file()?.len();
        self.end_step(Op::Len, result).await
    }

    /// Writes all of `buf`. If the system writes only part of it at a time, each part is a
    /// separate step.
    pub async fn write_all(&self, buf: &[u8], offset: u64) -> Result<()> {
        let mut done = 0;
        while done < buf.len() {
            done += self.write_some(&buf[done..], offset + done as u64).await?;
        }
        Ok(())
    }

    /// Like [`Handle::write_all`], but no crash leaves data after a partly written sector. If a write
    /// stops inside a sector, that sector is completed and synced before the rest is written.
    pub async fn write_whole_sectors(&self, buf: &[u8], offset: u64) -> Result<()> {
        let mut done = 0;
        while done < buf.len() {
            let written = self.write_some(&buf[done..], offset + done as u64).await?;
            done += written;
            let end = offset + done as u64;
            let missing = (end.next_multiple_of(SECTOR as u64) - end) as usize;
            let missing = missing.min(buf.len() - done);
            let is_last_sector = done + missing == buf.len();
            if written > 0 && missing > 0 && (!is_last_sector || rule!(LastSectorsAreCompleted)) {
                self.write_all(&buf[done..done + missing], end).await?;
                self.sync(SyncMode::Data).await?;
                done += missing;
            }
        }
        Ok(())
    }

    /// Returns the number of bytes written, which is 0 if a signal has interrupted the call.
    async fn write_some(&self, buf: &[u8], offset: u64) -> Result<usize> {
        let result = match self.file()?.write_at(buf, offset) {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => Ok(0),
            result => result,
        };
        self.end_step(Op::Write, result).await
    }

    /// Writes all of `buf` and makes it durable: see [`File::write_through`]. `None` if the file
    /// does not support this: then nothing was written, and no step has ended.
    pub async fn write_through(&self, buf: &[u8], offset: u64) -> Option<Result<()>> {
        let result = match self.file() {
            Ok(file) => file.write_through(buf, offset)?,
            Err(e) => return Some(Err(e)),
        };
        Some(self.end_step(Op::Sync, result).await)
    }

    /// Fills `buf` from `offset` on, as far as the file has data.
    pub async fn read(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            let result = self.file()?.read_at(&mut buf[done..], offset + done as u64);
            yield_now().await;
            match result {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(_) if done > 0 && !rule!(LateReadErrorsAreReported) => break,
                Err(e) => return Err(self.error(Op::Read, e)),
            }
        }
        Ok(done)
    }

    /// Like [`Handle::read`], but without yielding. This is for readers, which change nothing.
    pub fn read_now(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let file = self.file()?;
        let mut done = 0;
        while done < buf.len() {
            match file.read_at(&mut buf[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(_) if done > 0 && !rule!(LateReadErrorsAreReported) => break,
                Err(e) => return Err(self.error(Op::Read, e)),
            }
        }
        Ok(done)
    }

    pub async fn set_len(&self, len: u64) -> Result<()> {
        let result = self.file()?.set_len(len);
        self.end_step(Op::SetLen, result).await
    }

    pub async fn allocate(&self, offset: u64, len: u64) -> Result<()> {
        let result = self.file()?.allocate(offset, len);
        self.end_step(Op::Allocate, result).await
    }

    pub fn advise(&self, advice: Advice, offset: u64, len: u64) {
        match &self.file {
            Source::AlwaysOpen(file) => file.advise(advice, offset, len),
            Source::Pooled(file) => {
                // This is not worth opening the file for.
                if let Some(file) = file.get_open() {
                    file.advise(advice, offset, len);
                }
            }
        }
    }

    /// Like [`Handle::len`], but without yielding.
    pub fn len_now(&self) -> Result<u64> {
        let len = self.file()?.len();
        len.map_err(|e| self.error(Op::Len, e))
    }

    pub async fn sync(&self, mode: SyncMode) -> Result<()> {
        let result = self.file()?.sync(mode);
        self.end_step(Op::Sync, result).await
    }

    /// Shrinks a durably unlinked, otherwise unused file of about `bytes`, `FREE_AT_ONCE` at a
    /// time. Just closing it would free all space at once, and delay every sync.
    pub async fn free(self, bytes: u64) {
        if bytes <= FREE_AT_ONCE.get() {
            return;
        }
        if let Source::Pooled(file) = &self.file
            && file.get_open().is_none()
        {
            return; // already closed
        }
        // This is only an optimization: if a call fails here, the close frees the rest.
        let Ok(file) = self.file() else {
            return;
        };
        let Ok(mut len) = file.len() else {
            return;
        };
        while len > FREE_AT_ONCE.get() {
            len -= FREE_AT_ONCE.get();
            let result = file.set_len(len);
            yield_now().await;
            if result.is_err() {
                return;
            }
        }
    }
}

/// Starts write-back while more data is still to come, so that the final sync has little left to
/// do.
#[derive(Debug)]
pub(crate) struct EarlyWriteback {
    /// Write-back was requested up to this offset.
    requested_to: u64,
    /// The minimum number of bytes for one request.
    every: u64,
}

impl EarlyWriteback {
    const PAGE: u64 = 4 << 10;

    pub fn new(start: u64, every: u64) -> Self {
        EarlyWriteback {
            requested_to: start / Self::PAGE * Self::PAGE,
            every,
        }
    }

    /// Everything up to `end` was written, and more will follow.
    pub fn written(&mut self, file: &Handle, end: u64) {
        // Without the last page, because more data goes into it.
        let pages_end = end / Self::PAGE * Self::PAGE;
        if pages_end >= self.requested_to + self.every {
            let len = pages_end - self.requested_to;
            file.advise(Advice::WillSync, self.requested_to, len);
            self.requested_to = pages_end;
        }
    }
}
