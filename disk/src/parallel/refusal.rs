//! Ends the work when the machine refuses a thread. That says nothing about the code under test, so it
//! must never become a verdict. A test starts threads through functions without a `Result`, such as
//! `Explore::run`, so the refusal unwinds through them.

use std::cell::Cell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread::{Builder, Scope, ScopedJoinHandle};

thread_local! {
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug, thiserror::Error)]
#[error("this machine refused a thread: {0}; use fewer jobs, or allow more memory and processes")]
pub struct ThreadRefused(pub io::Error);

impl ThreadRefused {
    /// Unwinds to [`ThreadRefused::caught`]. Outside of that, as in a test, it is an ordinary panic.
    pub fn raise(self) -> ! {
        assert!(IS_CAUGHT.get(), "{self}");
        resume_unwind(Box::new(self))
    }

    /// Other panics pass through.
    pub fn caught<T>(work: impl FnOnce() -> T) -> Result<T, ThreadRefused> {
        let outer = IS_CAUGHT.replace(true);
        let result = catch_unwind(AssertUnwindSafe(work));
        IS_CAUGHT.set(outer);
        result.map_err(|panic| {
            *panic
                .downcast()
                .unwrap_or_else(|other| resume_unwind(other))
        })
    }
}

/// Starts as many of `count` equal workers as the machine allows, since no result depends on their
/// number. Raises [`ThreadRefused`] if it allows none.
pub fn spawn_workers<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    count: usize,
    worker: impl FnOnce() -> T + Clone + Send + 'scope,
) -> Vec<ScopedJoinHandle<'scope, T>> {
    let mut workers = Vec::new();
    for _ in 0..count {
        match Builder::new().spawn_scoped(scope, worker.clone()) {
            Ok(worker) => workers.push(worker),
            Err(error) if workers.is_empty() => ThreadRefused(error).raise(),
            Err(_) => break,
        }
    }
    workers
}
