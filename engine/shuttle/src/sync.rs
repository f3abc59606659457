//! Replaces `engine/src/sync.rs` when the engine is built for `shuttle`, a test scheduler that
//! explores thread interleavings. Both files must offer the same functions and types.

use std::io;
use std::sync::PoisonError;
use std::time::Duration;

use shuttle::rand::{Rng, thread_rng};

use crate::job::Job;

pub(crate) use shuttle::sync::{Condvar, Mutex, MutexGuard};
pub(crate) use shuttle::thread::JoinHandle;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    shuttle::thread::Builder::new()
        .name(name.into())
        .spawn(work)
}

pub(crate) fn run<T>(job: Job<T>) -> T {
    shuttle::future::block_on(job)
}

/// Yields once, and returns as if timed out: `shuttle`'s condition variables have no timeouts.
pub(crate) fn wait_at_most<'a, T>(
    _condition: &Condvar,
    mutex: &'a Mutex<T>,
    guard: MutexGuard<'a, T>,
    _time: Duration,
) -> MutexGuard<'a, T> {
    drop(guard);
    shuttle::thread::yield_now();
    lock(mutex)
}

/// A deadline. Each time it is asked for the time left, chance decides whether it has passed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline;

impl Deadline {
    pub fn after(_: Duration) -> Self {
        Deadline
    }

    pub fn left(self) -> Duration {
        if thread_rng().gen_bool(0.5) {
            Duration::ZERO
        } else {
            Duration::from_secs(1)
        }
    }
}
