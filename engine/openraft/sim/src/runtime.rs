//! A deterministic, single-threaded async runtime for OpenRaft. Each simulated member has its own
//! `Tasks`, which run only inside `Tasks::run`, when the simulator calls that member.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_executor::{LocalPool, LocalSpawner};
use futures_util::task::LocalSpawnExt;
use openraft::OptionalSend;
use openraft::async_runtime::AsyncRuntime;
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot};
use tokio::sync::oneshot;

use crate::watch::Watch;

/// The tasks of one member. Dropping them kills the member.
#[derive(Debug)]
pub struct Tasks {
    pool: LocalPool,
    running: Running,
}

/// What `Runtime`'s static methods need of the current member. They find it in `RUNNING`.
#[derive(Debug, Clone)]
struct Running {
    spawner: LocalSpawner,
    timers: Rc<RefCell<Timers>>,
}

#[derive(Debug, Default)]
struct Timers {
    /// The number of timers so far. Timers for the same time go off in the order in which they were
    /// set.
    count: u64,
    wakers: BTreeMap<(Instant, u64), Waker>,
}

thread_local! {
    /// The member whose tasks run now.
    static RUNNING: RefCell<Option<Running>> = const { RefCell::new(None) };
}

/// Simulated time: the simulator intercepts the system clock on this thread.
#[allow(clippy::disallowed_methods)]
fn now() -> Instant {
    Instant::now()
}

impl Tasks {
    pub fn new() -> Self {
        let pool = LocalPool::new();
        let running = Running {
            spawner: pool.spawner(),
            timers: Rc::default(),
        };
        Tasks { pool, running }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.running.spawn(task);
    }

    /// Runs all tasks until each waits for a later event.
    pub fn run(&mut self) {
        let outer = RUNNING.replace(Some(self.running.clone()));
        let now = now();
        loop {
            self.pool.run_until_stalled();
            let Some(waker) = self.running.timers.borrow_mut().pop_due(now) else {
                break;
            };
            waker.wake();
        }
        RUNNING.set(outer);
    }
}

impl Running {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        // The pool is gone if the member is being killed.
        self.spawner.spawn_local(task).ok();
    }
}

impl Timers {
    fn pop_due(&mut self, now: Instant) -> Option<Waker> {
        let first = self.wakers.first_entry()?;
        (first.key().0 <= now).then(|| first.remove())
    }
}

#[derive(Debug)]
pub struct Sleep {
    until: Instant,
    /// With `until`, its key in `Timers::wakers`. `None` until it first has to wait.
    number: Option<u64>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if now() >= self.until {
            return Poll::Ready(());
        }
        RUNNING.with_borrow(|running| {
            let running = running.as_ref().expect("only its member polls it");
            let mut timers = running.timers.borrow_mut();
            let number = *self.number.get_or_insert_with(|| {
                timers.count += 1;
                timers.count
            });
            let waker = context.waker().clone();
            timers.wakers.insert((self.until, number), waker);
        });
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let Some(number) = self.number else {
            return;
        };
        RUNNING.with_borrow(|running| {
            if let Some(running) = running {
                let mut timers = running.timers.borrow_mut();
                timers.wakers.remove(&(self.until, number));
            }
        });
    }
}

/// A future with a time limit.
#[derive(Debug)]
pub struct Timeout<T> {
    future: Pin<Box<T>>,
    sleep: Sleep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the time is up")
    }
}

impl<T: Future> Future for Timeout<T> {
    type Output = Result<T::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Poll::Ready(output) = self.future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(&mut self.sleep)
            .poll(context)
            .map(|()| Err(Elapsed))
    }
}

#[derive(Debug)]
pub struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = rand::rngs::ThreadRng;
    type Mpsc = TokioMpsc;
    type Watch = Watch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let (done, handle) = oneshot::channel();
        RUNNING.with_borrow(|running| {
            // A task that is dropped with its member may try to start another one.
            if let Some(running) = running {
                running.spawn(async move {
                    // The handle may have been dropped.
                    done.send(future.await).ok();
                });
            }
        });
        handle
    }

    fn sleep(duration: Duration) -> Sleep {
        const SLEEP_MAX: Duration = Duration::from_secs(1 << 30); // so the sum can't overflow
        Self::sleep_until(now() + duration.min(SLEEP_MAX))
    }

    fn sleep_until(until: Instant) -> Sleep {
        Sleep {
            until,
            number: None,
        }
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Timeout<F> {
        Timeout {
            future: Box::pin(future),
            sleep: Self::sleep(duration),
        }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        until: Instant,
        future: F,
    ) -> Timeout<F> {
        Timeout {
            future: Box::pin(future),
            sleep: Self::sleep_until(until),
        }
    }

    /// Panics of tasks are not caught: they end the whole simulated run.
    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        rand::rng()
    }

    fn new(_threads: usize) -> Self {
        unreachable!("a member has its own tasks")
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, _future: F) -> T {
        unreachable!("a member has its own tasks")
    }

    /// File operations take no time here. The simulation adds their time after the call.
    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(work())
    }
}
