//! The counterpart of `tokio::fs::File`. It has tokio's background writes and late errors, because
//! a simpler file would hide the bugs that they cause.

use std::collections::VecDeque;
use std::fs::Permissions;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, mem};

use afterimage_disk::std_fs;
use madsim::task::JoinHandle;
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};
use tokio::sync::Mutex;

use super::{Metadata, OpenOptions, on_path};
use crate::sim::call::{Cost, call, start};

/// tokio's default for the most bytes in one read or write.
const BUF_BYTES_MAX: usize = 2 << 20;

/// Like `tokio::fs::File`.
///
/// As in tokio, a write returns before it is carried out. If it fails, the next write or `flush`
/// reports that, but [`File::sync_all`] does not. So call `flush` before a sync.
pub struct File {
    std: Arc<std_fs::File>,
    inner: Mutex<Inner>,
    max_buf_size: usize,
}

#[derive(Default)]
struct Inner {
    /// The one operation that runs in the background.
    busy: Option<JoinHandle<Done>>,
    /// Bytes that were read for a caller who stopped waiting. The position of `std` is past them.
    unread: VecDeque<u8>,
    /// The error of a write that nobody has been told of yet.
    write_error: Option<ErrorKind>,
    /// The result of the latest seek.
    position: u64,
}

enum Done {
    Read(io::Result<Vec<u8>>),
    Write(io::Result<()>),
    Seek(io::Result<u64>),
}

impl File {
    /// Opens a file for reading, or a directory in order to sync it.
    pub async fn open(path: impl AsRef<Path>) -> io::Result<File> {
        let file = on_path(path.as_ref(), std_fs::File::open).await;
        file.map(File::from_std)
    }

    /// Opens a file for writing, and removes its old content.
    pub async fn create(path: impl AsRef<Path>) -> io::Result<File> {
        let file = on_path(path.as_ref(), std_fs::File::create).await;
        file.map(File::from_std)
    }

    /// Creates a file that must not exist yet, for reading and writing.
    pub async fn create_new(path: impl AsRef<Path>) -> io::Result<File> {
        let file = on_path(path.as_ref(), std_fs::File::create_new).await;
        file.map(File::from_std)
    }

    /// The same as [`OpenOptions::new`].
    #[must_use]
    pub fn options() -> OpenOptions {
        OpenOptions::new()
    }

    /// Wraps a synchronous file of the simulated disk.
    pub fn from_std(std: std_fs::File) -> File {
        File {
            std: Arc::new(std),
            inner: Mutex::default(),
            max_buf_size: BUF_BYTES_MAX,
        }
    }

    /// The synchronous file, for positional I/O and locks inside [`blocking`](crate::blocking).
    pub async fn into_std(mut self) -> std_fs::File {
        self.inner.get_mut().complete().await;
        self.std.try_clone().expect("it only copies a reference")
    }

    /// Makes the file's data and length durable, or the entries of the directory.
    pub async fn sync_all(&self) -> io::Result<()> {
        self.call(Cost::Sync, std_fs::File::sync_all).await
    }

    /// Like [`File::sync_all`], but as `fdatasync`.
    pub async fn sync_data(&self) -> io::Result<()> {
        self.call(Cost::Sync, std_fs::File::sync_data).await
    }

    /// Truncates the file, or extends it with zeros. The position stays.
    pub async fn set_len(&self, len: u64) -> io::Result<()> {
        let mut inner = self.inner.lock().await;
        inner.complete().await;
        // In `busy`, so that a later write waits for it even if this future is dropped.
        inner.start(&self.std, move |file| {
            Done::Seek(file.and_then(|mut file| {
                file.set_len(len)?;
                file.stream_position()
            }))
        });
        match poll_fn(|context| inner.poll_done(context)).await? {
            Some(Done::Seek(result)) => result.map(drop),
            _ => unreachable!("the lock is held"),
        }
    }

    /// The type and length of the file.
    pub async fn metadata(&self) -> io::Result<Metadata> {
        self.call(Cost::Operation, std_fs::File::metadata).await
    }

    /// Another handle, which shares the position.
    pub async fn try_clone(&self) -> io::Result<File> {
        let std = self.call(Cost::Operation, std_fs::File::try_clone).await?;
        Ok(File {
            max_buf_size: self.max_buf_size,
            ..File::from_std(std)
        })
    }

    /// Accepted, but ignored.
    pub async fn set_permissions(&self, permissions: Permissions) -> io::Result<()> {
        let set = |file: &std_fs::File| file.set_permissions(permissions);
        self.call(Cost::Operation, set).await
    }

    /// Limits the bytes in one read or write.
    ///
    /// # Panics
    ///
    /// If the limit is 0.
    #[track_caller]
    pub fn set_max_buf_size(&mut self, max_buf_size: usize) {
        assert!(max_buf_size > 0, "`max_buf_size` must be greater than 0");
        self.max_buf_size = max_buf_size;
    }

    /// The most bytes in one read or write.
    pub fn max_buf_size(&self) -> usize {
        self.max_buf_size
    }

    async fn call<T: Send + 'static>(
        &self,
        cost: Cost,
        method: impl FnOnce(&std_fs::File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut inner = self.inner.lock().await;
        inner.complete().await;
        let std = self.std.clone();
        call(cost, move || method(&std)).await
    }
}

impl Inner {
    /// Starts an operation in the background, at the position that the caller has read up to.
    fn start(
        &mut self,
        std: &Arc<std_fs::File>,
        work: impl FnOnce(io::Result<&std_fs::File>) -> Done + Send + 'static,
    ) {
        let (std, unread) = (std.clone(), mem::take(&mut self.unread).len() as i64);
        self.busy = Some(start(Cost::Operation, move || {
            let mut file = &*std;
            work(file.seek_relative(-unread).map(|()| file))
        }));
    }

    /// Waits for the background operation, if there is one. Bytes that it read go to `unread`.
    fn poll_done(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Option<Done>>> {
        let Some(task) = &mut self.busy else {
            return Poll::Ready(Ok(None));
        };
        let joined = ready!(Pin::new(task).poll(context));
        self.busy = None;
        let mut done = joined?;
        match &mut done {
            Done::Read(Ok(bytes)) => self.unread = mem::take(bytes).into(),
            Done::Seek(Ok(position)) => self.position = *position,
            _ => {}
        }
        Poll::Ready(Ok(Some(done)))
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(self.poll_done(context))? {
            Some(Done::Write(result)) => result,
            _ => (self.write_error.take()).map_or(Ok(()), |kind| Err(kind.into())),
        })
    }

    /// Like a flush, but keeps the error for the next write or flush.
    async fn complete(&mut self) {
        if let Err(error) = poll_fn(|context| self.poll_flush(context)).await {
            self.write_error = Some(error.kind());
        }
    }
}

impl AsyncRead for File {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let inner = this.inner.get_mut();
        loop {
            match ready!(inner.poll_done(context))? {
                Some(Done::Read(result)) => break result.map(drop)?,
                Some(Done::Write(Err(error))) => inner.write_error = Some(error.kind()),
                Some(_) => {}
                None if !inner.unread.is_empty() || buf.remaining() == 0 => break,
                None => {
                    let mut bytes = vec![0; buf.remaining().min(this.max_buf_size)];
                    inner.start(&this.std, |file| {
                        Done::Read(file.and_then(|mut file| {
                            let len = file.read(&mut bytes)?;
                            bytes.truncate(len);
                            Ok(bytes)
                        }))
                    });
                }
            }
        }
        let len = inner.unread.len().min(buf.remaining());
        buf.put_slice(&inner.unread.make_contiguous()[..len]);
        inner.unread.drain(..len);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for File {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let inner = this.inner.get_mut();
        ready!(inner.poll_flush(context))?;
        let mut bytes = Vec::new();
        for buf in bufs {
            bytes.extend_from_slice(&buf[..buf.len().min(this.max_buf_size - bytes.len())]);
        }
        let len = bytes.len();
        inner.start(&this.std, move |file| {
            Done::Write(file.and_then(|mut file| file.write_all(&bytes)))
        });
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Waits for the write in the background. This makes nothing durable.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().inner.get_mut().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(context)
    }
}

impl AsyncSeek for File {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        let inner = this.inner.get_mut();
        if inner.busy.is_some() {
            let what = "other file operation is pending, call poll_complete before start_seek";
            return Err(io::Error::other(what));
        }
        inner.start(&this.std, move |file| {
            Done::Seek(file.and_then(|mut file| file.seek(to)))
        });
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let inner = self.get_mut().inner.get_mut();
        match ready!(inner.poll_done(context))? {
            Some(Done::Seek(result)) => return Poll::Ready(result),
            Some(Done::Write(Err(error))) => inner.write_error = Some(error.kind()),
            _ => {}
        }
        Poll::Ready(Ok(inner.position))
    }
}

impl From<std_fs::File> for File {
    fn from(std: std_fs::File) -> Self {
        File::from_std(std)
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.std.fmt(f)
    }
}
