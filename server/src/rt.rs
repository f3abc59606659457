//! The runtime and the disk: tokio and the real one, or madsim and a simulated one.

use std::pin::Pin;
use std::task::{Context, Poll};

pub use platform::*;

#[cfg(not(madsim))]
mod platform {
    use std::fs::{DirBuilder, OpenOptions, Permissions, set_permissions};
    use std::io;
    use std::net::SocketAddr;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::path::Path;
    use std::sync::{Arc, Mutex};

    use afterimage_engine::Job;
    use afterimage_engine::fs::{File, Fs, OsFs, OsReadOnly};
    pub use tokio::net::{TcpListener, TcpStream, lookup_host};
    pub use tokio::task::{JoinHandle, spawn, unconstrained, yield_now};
    pub use tokio::time::{Instant, sleep, timeout};

    /// The kernel drops the connections beyond its backlog, and their clients wait a second or more
    /// to try again. It lowers this to `net.core.somaxconn`.
    const BACKLOG: u32 = 4096;

    pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
        let socket = match address {
            SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
            SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
        };
        // Or a restart would have to wait for the connections of the last run to time out.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    }

    /// The soft limit of open files.
    pub fn descriptor_limit() -> usize {
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        limit.map_or(usize::MAX, |limit| limit.try_into().unwrap_or(usize::MAX))
    }

    pub fn descriptor_of(stream: &TcpStream) -> usize {
        stream.as_raw_fd() as usize
    }

    pub async fn disk() -> Arc<dyn Fs> {
        Arc::new(OsFs)
    }

    /// Also for files that this process may not write.
    pub async fn read_only_disk() -> Arc<dyn Fs> {
        Arc::new(OsReadOnly)
    }

    /// Comes before a store's open, which would create it for all to read. One that has files keeps
    /// its permissions, and the open reports a missing parent.
    pub fn create_private_dir(dir: &Path) -> io::Result<()> {
        match DirBuilder::new().mode(0o700).create(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let names = OsFs.list(dir);
                if names.is_ok_and(|names| names.iter().all(|name| name == "lost+found"))
                    // A mounted volume may belong to another user.
                    && let Err(error) = set_permissions(dir, Permissions::from_mode(0o700))
                {
                    tracing::warn!("can't make {} private: {error}", dir.display());
                }
            }
            created => created?,
        }
        Ok(())
    }

    pub fn create_private_file(fs: &dyn Fs, path: &Path) -> io::Result<Box<dyn File>> {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        fs.open(path)
    }

    /// Whether code may start a thread and block on it.
    pub const HAS_THREADS: bool = true;

    /// Runs `work` on a thread of its own, where it may block. It has no timers or sockets there.
    pub fn spawn_thread(
        name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let thread = std::thread::Builder::new().name(name.to_owned());
        let run = || {
            #[cfg(feature = "mutants")]
            let _broken = crate::seeded_bug::break_on_this_thread();
            Job::new(work).run();
        };
        thread.spawn(run).map(drop)
    }

    /// Runs file operations. Only for futures of [`spawn_thread`].
    pub async fn blocking<T>(work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    /// Runs code that may take long, such as the user's. Only for futures of [`spawn_thread`].
    pub async fn compute<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    /// The error is the panic's message, which the panic hook has reported too.
    pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
        const CHARS_MAX: usize = 1000;
        catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            text.unwrap_or_default().chars().take(CHARS_MAX).collect()
        })
    }

    /// Runs code that must read no file, which the simulation checks.
    pub fn without_reads<T>(work: impl FnOnce() -> T) -> T {
        work()
    }

    /// A lock between futures of [`spawn_thread`]. `None`: a holder has panicked.
    pub struct Lock<T>(Mutex<T>);

    impl<T: Send + 'static> Lock<T> {
        pub fn new(value: T) -> Self {
            Lock(Mutex::new(value))
        }

        pub fn into_inner(self) -> Option<T> {
            self.0.into_inner().ok()
        }

        pub async fn compute<R>(&self, work: impl FnOnce(&mut T) -> R) -> Option<R> {
            Some(work(&mut *self.0.lock().ok()?))
        }

        pub async fn blocking<R>(&self, work: impl FnOnce(&mut T) -> R + 'static) -> Option<R> {
            self.compute(work).await
        }
    }
}

#[cfg(madsim)]
mod platform {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::path::Path;
    use std::sync::Arc;

    use afterimage_engine::fs::{File, Fs};
    use afterimage_engine::rule::Rule;
    pub use afterimage_madsim::compute_on_disk as compute;
    use afterimage_madsim::reads;
    pub use afterimage_madsim::{blocking, disk, disk as read_only_disk};
    pub use madsim::net::{TcpListener, TcpStream, lookup_host};
    pub use madsim::task::{JoinHandle, spawn, yield_now};
    pub use madsim::time::{Instant, sleep, timeout};
    use tokio::sync::Mutex;

    pub const HAS_THREADS: bool = false;

    pub fn unconstrained<F>(work: F) -> F {
        work
    }

    /// The payload of a panic that the simulation causes on purpose.
    pub struct InjectedPanic;

    /// Any other panic fails the test.
    pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
        catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
            match panic.downcast::<InjectedPanic>() {
                Ok(_) => "injected".to_owned(),
                Err(other) => std::panic::resume_unwind(other),
            }
        })
    }

    pub fn without_reads<T>(work: impl FnOnce() -> T) -> T {
        let (before, value) = (reads(), work());
        // That seeded bug is to show by the harm that it does.
        let is_checked = Rule::MachinesRunOutsideTheNode.is_kept();
        assert!(
            reads() == before || !is_checked,
            "a file is read under the core's lock"
        );
        value
    }

    // A simulated disk has no other users.
    pub fn create_private_dir(_: &Path) -> std::io::Result<()> {
        Ok(())
    }

    pub fn create_private_file(fs: &dyn Fs, path: &Path) -> std::io::Result<Box<dyn File>> {
        fs.create_new(path)
    }

    // A simulated socket takes no descriptor.
    pub fn descriptor_limit() -> usize {
        usize::MAX
    }

    pub fn descriptor_of(_: &TcpStream) -> usize {
        0
    }

    pub async fn listen(address: std::net::SocketAddr) -> std::io::Result<TcpListener> {
        TcpListener::bind(address).await
    }

    pub fn spawn_thread(
        _name: &str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<()> {
        spawn(afterimage_madsim::quietly(work));
        Ok(())
    }

    /// It is held for the simulated time that the work takes.
    pub struct Lock<T>(Arc<Mutex<T>>);

    impl<T: Send + 'static> Lock<T> {
        pub fn new(value: T) -> Self {
            Lock(Arc::new(Mutex::new(value)))
        }

        pub fn into_inner(self) -> Option<T> {
            Some(Arc::into_inner(self.0)?.into_inner())
        }

        pub async fn compute<R>(&self, work: impl FnOnce(&mut T) -> R) -> Option<R> {
            let mut guard = self.0.lock().await;
            Some(afterimage_madsim::compute(|| work(&mut guard)).await)
        }

        pub async fn blocking<R: Send + 'static>(
            &self,
            work: impl FnOnce(&mut T) -> R + Send + 'static,
        ) -> Option<R> {
            let mut guard = self.0.clone().lock_owned().await;
            Some(blocking(move || (work(&mut guard), guard)).await.0)
        }
    }
}

/// The runtime's monotonic clock.
#[allow(clippy::disallowed_methods, reason = "madsim simulates it")]
pub fn now() -> Instant {
    Instant::now()
}

/// A number that differs from those of other processes, but is not secret. The standard library
/// seeds its hashers from the system, or under madsim from the seed.
pub fn random() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(())
}

/// A spawned task that is cancelled when this is dropped.
pub struct Task(JoinHandle<()>);

impl Task {
    pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Task(spawn(work))
    }

    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// Cancels the task, and waits until it has dropped what it holds.
    pub async fn cancel(self) {
        self.0.abort();
        self.await;
    }
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // The error is the cancellation, or a panic that the panic hook has reported.
        Pin::new(&mut self.0).poll(context).map(drop)
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
