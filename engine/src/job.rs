//! Work that can be stopped between any two file operations.
//!
//! Every protocol of the engine (append, roll, save, install, recover, clean) is a [`Job`].

use std::task::{Context, Poll, Waker};

pub use afterimage_host::job::{Job, Step, yield_now};

/// Runs `work` to its end on this thread. Unlike a `Job`, it may borrow. This polls in a loop and
/// never sleeps, so it is for work that does not wait for another job.
pub(crate) fn run_now<T>(work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        let polled = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if let Poll::Ready(value) = polled {
            return value;
        }
    }
}
