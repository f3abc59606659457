//! Work that can be stopped between any two file operations.
//!
//! A protocol of a store (append, roll, save, install, recover, clean)
//! is written as straight-line code, in the order in which its file operations
//! must happen. After each operation it gives up its turn with [`yield_now`]; a
//! [`Job`] resumes it once per [`Job::step`]. No runtime is involved: a
//! production thread calls [`Job::run`], the simulator calls `step` and lets
//! messages, latency and power cuts happen in between.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;

/// A piece of work that advances by at most one file operation a step (or by several reads).
///
/// It is also a future. After each file operation it wakes its task at once. If it waits for
/// another job, it is woken later.
pub struct Job<T> {
    work: Pin<Box<dyn Future<Output = T> + Send>>,
}

impl<T> Job<T> {
    /// Wraps work that calls [`yield_now`] after each of its file operations. It must not depend on
    /// an async runtime.
    pub fn new(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self {
            work: Box::pin(work),
        }
    }

    /// Runs the work until it next yields. `Some` when it is finished; do not call it again then.
    pub fn step(&mut self) -> Option<T> {
        let mut context = Context::from_waker(Waker::noop());
        match self.work.as_mut().poll(&mut context) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    /// Runs the whole job on this thread, which sleeps while the job waits for another one.
    pub fn run(mut self) -> T {
        let waker = Waker::from(Arc::new(ThreadWaker(std::thread::current())));
        let mut context = Context::from_waker(&waker);
        loop {
            match self.work.as_mut().poll(&mut context) {
                Poll::Ready(value) => return value,
                Poll::Pending => std::thread::park(),
            }
        }
    }
}

impl<T> Future for Job<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.work.as_mut().poll(context)
    }
}

/// Wakes the thread that is parked in [`Job::run`].
struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl<T> fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

/// Ends this step of the job. What follows belongs to the next step.
pub async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if has_yielded {
            Poll::Ready(())
        } else {
            has_yielded = true;
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await;
}

/// The result of one step of a long-lived task (writer, cleaner, preallocator, ...).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// It did something; call again.
    Ran,
    /// There is nothing to do until the task is given work.
    Idle,
    /// It can't continue now, mostly because there is no space; call again later.
    Stalled,
}
