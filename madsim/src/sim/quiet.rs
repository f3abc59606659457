//! Fails a run without madsim's line `context: node=...`, which it prints for each task that panics,
//! and so hundreds of times while a failure is shrunk.

use std::future::{pending, poll_fn};
use std::task::{Poll, Waker};

use afterimage_disk::panics::caught;

use super::{Disks, lock};

#[derive(Default)]
pub(super) struct QuietPanic {
    /// Whether the run has a quiet task. Its disk work, which has tasks of its own, is then quiet too.
    pub is_used: bool,
    pub message: Option<String>,
    /// That of the test's own future, which ends the run.
    pub waker: Option<Waker>,
}

/// Wraps the future of a task. Its panic fails the run as usual, but does not reach madsim.
pub fn quietly<F: Future>(task: F) -> impl Future<Output = F::Output> {
    lock(&Disks::current().quiet_panic).is_used = true;
    let mut task = Box::pin(task);
    async move {
        let ended = poll_fn(|context| {
            if lock(&Disks::current().quiet_panic).message.is_some() {
                return Poll::Pending;
            }
            match caught(|| task.as_mut().poll(context)) {
                Ok(poll) => poll.map(Ok),
                Err(panic) => Poll::Ready(Err(panic)),
            }
        });
        match ended.await {
            Ok(output) => return output,
            Err(panic) => fail(panic),
        }
        pending().await
    }
}

fn fail(message: String) {
    let disks = Disks::current();
    if !disks.excuse_panic() {
        let mut quiet = lock(&disks.quiet_panic);
        quiet.message = Some(message);
        if let Some(waker) = quiet.waker.take() {
            waker.wake();
        }
    }
}
