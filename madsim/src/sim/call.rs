//! Gives disk work its simulated time. As in tokio, the work runs apart from its caller, so that
//! dropping the future does not undo it. Here it runs in a task of the node, and dies with it.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use afterimage_disk::std_fs;
use afterimage_fs::Fs;
use madsim::task::JoinHandle;
use madsim::time::TimeHandle;

use super::faults::duration;
use super::hangs::DiskUse;
use super::log::Site;
use super::machine::Machine;
use super::{Disks, lock};

thread_local! {
    /// What the running work has spent so far. `None` outside such work.
    static SPENT: Cell<Option<Duration>> = const { Cell::new(None) };
    /// Who started the running task, if it is one of [`spawn`].
    static ORIGIN: RefCell<Site> = const { RefCell::new(Site::new()) };
}

/// Starts a task whose operations are attributed to the caller's source line.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            ORIGIN.take();
        }
    }
    let site = lock(&Disks::current().log).site();
    madsim::task::spawn(async move {
        let mut work = pin!(work);
        let attributed = poll_fn(|context| {
            ORIGIN.set(site.clone());
            let _reset = Reset;
            work.as_mut().poll(context)
        });
        attributed.await
    })
}

/// The caller asks what is on its disk, without reading a file.
pub(crate) fn note_look() {
    current_machine().state().note_read();
}

pub(super) fn origin() -> Site {
    ORIGIN.with_borrow(Clone::clone)
}

/// How long some work takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    Operation,
    Sync,
    /// As long as an operation, and then as long as those that it turned out to consist of.
    Measured,
}

/// The disk of the current node, for code that is written against [`Fs`]. Without `--cfg madsim`,
/// the real filesystem.
///
/// The handle belongs to this run of the node: after a kill, its operations fail. They meet the
/// same faults as those of [`fs`](crate::fs), but take simulated time only inside [`blocking`].
/// Outside it, a task whose operation hits a crash point gets an error, and runs on until it awaits.
/// A panic until then is no failure.
pub async fn disk() -> Arc<dyn Fs> {
    let process = spawn(async { current_machine().process().fs });
    process.await.expect("it dies only with its caller")
}

/// Runs synchronous disk work, and returns after the simulated time that its operations take.
/// Without `--cfg madsim`, it runs on tokio's blocking threads. Once polled, the work is carried
/// out even if the future is dropped.
///
/// Other tasks, and so madsim's `kill`, come before or after `work`, never inside it. Crash points
/// do, both [armed](super::NodeDisk::crash_at) and [random](super::DiskConfig::power_cuts) ones. The
/// remaining operations of `work` then fail, and its result or panic is discarded.
///
/// Inside `work`, [`afterimage_disk::std_fs`] uses the node's disk.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let task = start(Cost::Measured, work);
    task.await.expect("it dies only with its caller")
}

/// Makes synchronous code, such as a state machine, take simulated time: the [`blocking`] or
/// [`compute`] around it returns that much later.
///
/// # Panics
///
/// Outside those two, where real code would hold up the runtime.
#[track_caller]
pub fn spend(time: Duration) {
    let spent = SPENT
        .get()
        .expect("time is spent outside `blocking` and `compute`");
    SPENT.set(Some(spent + time));
}

/// Runs synchronous work at once, and returns after the time that it [spends](spend). The caller's
/// locks stay held meanwhile. File operations take no time here.
pub async fn compute<T>(work: impl FnOnce() -> T) -> T {
    let (value, spent) = measure(work);
    if !spent.is_zero() {
        sleep(spent).await;
    }
    value
}

fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let outer = SPENT.replace(Some(Duration::ZERO));
    let value = work();
    (value, SPENT.replace(outer).unwrap_or_default())
}

pub(crate) async fn call<T: Send + 'static>(
    cost: Cost,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    start(cost, work).await?
}

pub(crate) fn start<T: Send + 'static>(
    cost: Cost,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    // Always a new task: one that has just killed its own node must not start the next process.
    let task = run(cost, work);
    if super::lock(&Disks::current().quiet_panic).is_used {
        return spawn(super::quietly(task));
    }
    spawn(task)
}

async fn run<T>(cost: Cost, work: impl FnOnce() -> T) -> T {
    let machine = current_machine();
    let process = machine.process();
    // The work takes effect at a random moment of its time, so a kill may come before or after it.
    let (before, mut after) = {
        let state = &mut *machine.state();
        let range = match cost {
            Cost::Sync => &state.config.sync_latency,
            Cost::Operation | Cost::Measured => &state.config.latency,
        };
        let total = duration(&mut state.rng, range);
        let before = duration(&mut state.rng, &(Duration::ZERO..=total));
        (before, total - before)
    };
    sleep(before).await;

    let earlier = machine.state().stats;
    let work = || catch_unwind(AssertUnwindSafe(|| std_fs::on(process.std, work)));
    let ((result, used), spent) = measure(|| DiskUse::of(work));
    after += spent;
    let died_first = {
        let state = &mut *machine.state();
        if cost == Cost::Measured {
            let syncs = state.stats.syncs - earlier.syncs;
            for index in 0..state.stats.operations - earlier.operations {
                let range = if index < syncs {
                    &state.config.sync_latency
                } else {
                    &state.config.latency
                };
                after += duration(&mut state.rng, range);
            }
        }
        state.stats.crash_points > earlier.crash_points && !state.crashed_while_panicking
    };
    if died_first {
        // A real process would not have seen the error, so even a panic over it is no failure.
        drop(result);
        return std::future::pending().await;
    }
    let value = result.unwrap_or_else(|panic| resume_unwind(panic));
    sleep(after).await;
    used.wait_while_hung(&machine).await;
    value
}

pub(super) fn current_machine() -> Arc<Machine> {
    Disks::current().machine(madsim::plugin::node())
}

/// madsim's `sleep` takes at least a millisecond, but one that is reset does not.
async fn sleep(duration: Duration) {
    let time = TimeHandle::current();
    let mut sleep = pin!(time.sleep(duration));
    sleep.as_mut().reset(time.now_instant() + duration);
    sleep.await;
}
