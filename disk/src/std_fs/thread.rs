//! A replacement for `std::thread` in which a new thread inherits its parent's simulated disk.
//!
//! Only [`spawn`] and [`Builder`] differ; the rest is re-exported from `std`. A thread of a
//! [`scope`] must be given the disk: see [`current`](super::current).
//!
//! File operations must come in the same order in every run. So threads must not use the disk
//! concurrently: the parent should wait while its worker runs.

use std::io;

pub use std::thread::*;

use super::on;

/// Like [`std::thread::spawn`].
///
/// # Panics
///
/// If this thread has no current disk.
#[track_caller]
pub fn spawn<T, F>(work: F) -> JoinHandle<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let spawned = Builder::new().spawn(work);
    spawned.expect("failed to spawn thread")
}

/// Like [`std::thread::Builder`].
#[derive(Debug)]
pub struct Builder(std::thread::Builder);

impl Default for Builder {
    fn default() -> Self {
        Builder::new()
    }
}

impl Builder {
    pub fn new() -> Self {
        Builder(std::thread::Builder::new())
    }

    pub fn name(self, name: String) -> Self {
        Builder(self.0.name(name))
    }

    pub fn stack_size(self, size: usize) -> Self {
        Builder(self.0.stack_size(size))
    }

    /// Like [`std::thread::Builder::spawn`].
    ///
    /// # Panics
    ///
    /// If this thread has no current disk.
    #[track_caller]
    pub fn spawn<T, F>(self, work: F) -> io::Result<JoinHandle<T>>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let disk = super::current();
        self.0.spawn(move || on(disk, work))
    }
}
