//! The engine's locks, condition variables, threads and deadlines: thin wrappers around `std`.
//!
//! The tests in `engine/shuttle` replace this module with one that decides which thread runs next,
//! and use all other files unchanged.

use std::io;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use crate::job::Job;

pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
pub(crate) use std::thread::JoinHandle;

/// Locks the mutex, ignoring poisoning: a panic under it leaves nothing half changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a thread. Fails if the system can't create one.
#[allow(
    clippy::disallowed_methods,
    reason = "only the production host calls it"
)]
pub(crate) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.into()).spawn(work)
}

/// Runs a whole job on this thread. Shuttle's version lets other threads run between its steps.
pub(crate) fn run<T>(job: Job<T>) -> T {
    job.run()
}

/// Waits with a timeout. `_mutex` is the guard's; only shuttle's version uses it.
pub(crate) fn wait_at_most<'a, T>(
    condition: &Condvar,
    _mutex: &'a Mutex<T>,
    guard: MutexGuard<'a, T>,
    time: Duration,
) -> MutexGuard<'a, T> {
    condition
        .wait_timeout(guard, time)
        .unwrap_or_else(PoisonError::into_inner)
        .0
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline(Instant);

#[allow(clippy::disallowed_methods, reason = "the production host's clock")]
impl Deadline {
    pub fn after(time: Duration) -> Self {
        Deadline(Instant::now() + time)
    }

    /// The time left until then; zero if the moment has passed.
    pub fn left(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }
}
