//! Runs a plan on a thread of its own, and watches that thread: a panic or an endless loop becomes
//! a verdict.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use afterimage_disk::real_io::without_real_changes;
use afterimage_host::NodeId;

use crate::execute::abort;
use crate::execute::ambient::Ambient;
use crate::model::memory::TraceSink;
use crate::model::report::Refusal;
use crate::model::run::RunOptions;
use crate::model::verdict::{Invariant, Verdict};
use crate::model::{Finding, Plan, RunReport};
use crate::panics;

/// A run that makes no progress for this long in real time must be in an endless loop.
pub(crate) const RUN_MAX: Duration = Duration::from_mins(2);
/// The same limit for a single call of a member.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(20);

thread_local! {
    /// The calls of the run on this thread.
    static CALLS: RefCell<Arc<Calls>> = RefCell::default();
}

/// Shared with the watching thread, so that it can name the member's function that hangs.
#[derive(Debug, Default)]
struct Calls {
    /// Incremented at the beginning and at the end of each call, so it is odd during a call.
    count: AtomicU64,
    /// The latest call, packed as `node_id * NAMES.len() + function`.
    latest: AtomicU64,
    /// See [`report_progress`].
    progress: AtomicU64,
    /// The directory of the run's thread below `/proc`, where there is one.
    thread: OnceLock<PathBuf>,
}

/// The run on this thread is not hung as long as `position` keeps changing.
pub fn report_progress(position: u64) {
    CALLS.with_borrow(|calls| calls.progress.store(position, Ordering::Relaxed));
}

/// What the run on this thread has last passed to [`report_progress`].
pub fn reported_progress() -> u64 {
    CALLS.with_borrow(|calls| calls.progress.load(Ordering::Relaxed))
}

/// What becomes of a run's changes of real files.
#[derive(Clone, Copy)]
pub(crate) enum RealIo {
    Allowed,
    Refused,
}

enum FromRun {
    /// See [`TraceSink`].
    Text(usize, String),
    Ended(Box<Result<RunReport, String>>),
}

/// What the watching thread has seen. It counts its timeouts instead of reading a clock, so that a
/// suspended process does not look hung.
#[derive(Default)]
struct Watcher {
    second: u64,
    call: Option<(u64, String)>,
    call_since: u64,
    progress: u64,
    progress_since: u64,
    /// The timeouts that were not counted, because the run was waiting for a processor.
    excused_s: u64,
}

impl Watcher {
    /// Whether a busy machine accounts for another second. The run has waited so long for a processor.
    fn excuses(&mut self, waited: Duration) -> bool {
        let is_excused = waited.as_secs() > self.excused_s;
        self.excused_s += u64::from(is_excused);
        is_excused
    }

    /// Another second has passed. Returns why the run must be given up.
    fn tick(&mut self, calls: &Calls, call_max: Duration) -> Option<String> {
        self.second += 1;
        let (call, progress) = (calls.current(), calls.progress.load(Ordering::Relaxed));
        if call != self.call {
            (self.call, self.call_since) = (call, self.second);
        } else if let Some((_, name)) = call
            && self.second - self.call_since >= call_max.as_secs()
        {
            return Some(format!("{name} does not return"));
        }
        if progress != self.progress {
            (self.progress, self.progress_since) = (progress, self.second);
        }
        // The checks at the end of a run take time in proportion to its length.
        let seconds = RUN_MAX.as_secs();
        (self.second - self.progress_since >= seconds.max(self.progress_since))
            .then(|| format!("no end after {seconds} s of real time without progress"))
    }
}

/// A function of a member that may fail to return.
pub(crate) enum Function {
    Open,
    Handle,
    Step,
    Operate,
    Contents,
    Status,
    Connection,
}

/// In the order of [`Function`].
const NAMES: [&str; 7] = [
    "open",
    "handle",
    "step",
    "operate",
    "contents",
    "status",
    "connection",
];

/// Calls a function of a member, so that the watching thread can name it.
pub(crate) fn watched<T>(node: NodeId, function: Function, call: impl FnOnce() -> T) -> T {
    CALLS.with_borrow(|calls| {
        let latest = node.0 * NAMES.len() as u64 + function as u64;
        calls.latest.store(latest, Ordering::Relaxed);
        // Only this thread writes the count, so it needs no atomic addition.
        let count = calls.count.load(Ordering::Relaxed);
        calls.count.store(count + 1, Ordering::Relaxed);
        let result = call();
        calls.count.store(count + 2, Ordering::Relaxed);
        result
    })
}

impl Calls {
    /// To be called on the run's thread.
    fn note_thread(&self) {
        if let Ok(thread) = Path::new("/proc/thread-self").read_link() {
            self.thread.get_or_init(|| Path::new("/proc").join(thread));
        }
    }

    /// How long the run's thread was ready but not running. `None` where the kernel does not say.
    fn waited_for_processor(&self) -> Option<Duration> {
        // The fields are the time on a processor, the time in a run queue, and the number of turns.
        let times_ns = std::fs::read_to_string(self.thread.get()?.join("schedstat")).ok()?;
        Some(Duration::from_nanos(
            times_ns.split(' ').nth(1)?.parse().ok()?,
        ))
    }

    /// The `count` and the name of the current call, if there is one.
    fn current(&self) -> Option<(u64, String)> {
        let count = self.count.load(Ordering::Relaxed);
        let latest = self.latest.load(Ordering::Relaxed) as usize;
        let (node, name) = (latest / NAMES.len(), NAMES[latest % NAMES.len()]);
        let is_in_call = count % 2 == 1;
        is_in_call.then(|| (count, format!("n{node}: `{name}`")))
    }
}

/// Carries out `plan` on a thread of its own. std draws the keys of its hash maps once per thread,
/// so on a used thread a run would depend on the runs before it. The error says why the run was given up.
pub(crate) fn run_fresh(
    run: impl FnOnce(&Plan, &RunOptions, &TraceSink) -> RunReport + Send + 'static,
    plan: &Plan,
    options: RunOptions,
    real_io: RealIo,
    on_text: &mut dyn FnMut(&str),
) -> Result<RunReport, String> {
    run_within(CALL_MAX, run, plan, options, real_io, on_text)
}

fn run_within(
    call_max: Duration,
    run: impl FnOnce(&Plan, &RunOptions, &TraceSink) -> RunReport + Send + 'static,
    plan: &Plan,
    options: RunOptions,
    real_io: RealIo,
    on_text: &mut dyn FnMut(&str),
) -> Result<RunReport, String> {
    // Here, so that the wait for another run does not look like a hang.
    let _run = afterimage_disk::interposer::begin_run(|| plan.seed);
    let (sender, receiver) = mpsc::sync_channel(1);
    let calls = Arc::new(Calls::default());
    let (own_plan, own_calls) = (plan.clone(), calls.clone());
    let body = move || {
        // Sending fails if the run was given up meanwhile.
        let text_sender = sender.clone();
        let sink: TraceSink =
            Arc::new(move |offset, text| _ = text_sender.send(FromRun::Text(offset, text)));
        let run_here = || {
            own_calls.note_thread();
            CALLS.set(own_calls);
            let _ambient = Ambient::of_run(own_plan.seed);
            let work = || panics::caught(|| run(&own_plan, &options, &sink));
            abort::naming_plan(&own_plan, options.mutant, work)
        };
        let result = match real_io {
            RealIo::Allowed => run_here(),
            RealIo::Refused => without_real_changes(run_here).unwrap_or_else(|error| {
                let why = format!(
                    "{error}. Use `start.host.fs`, or `afterimage_libc::mount` for `std::fs` and C \
                     libraries. If the members keep no data in real files, set `Member::ALLOWS_REAL_IO`"
                );
                Ok(RunReport::refused(own_plan.clone(), Refusal::of_setup(why, Vec::new())))
            }),
        };
        let _ = sender.send(FromRun::Ended(Box::new(result)));
    };
    let name = format!("seed-{:#x}", plan.seed);
    if let Err(e) = thread::Builder::new().name(name).spawn(body) {
        afterimage_disk::parallel::ThreadRefused(e).raise();
    }
    let (mut watcher, mut text_len) = (Watcher::default(), 0);
    let detail = loop {
        match receiver.recv_timeout(Duration::from_secs(1)) {
            Ok(FromRun::Ended(result)) => match *result {
                Ok(report) => return Ok(report),
                Err(panic) => break format!("the run panicked: {panic}"),
            },
            // A run that is repeated with fewer checkers sends the same beginning again.
            Ok(FromRun::Text(offset, _)) if offset < text_len => {}
            Ok(FromRun::Text(_, text)) => {
                text_len += text.len();
                on_text(&text);
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {
                if !watcher.excuses(calls.waited_for_processor().unwrap_or_default())
                    && let Some(detail) = watcher.tick(&calls, call_max)
                {
                    break detail;
                }
            }
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                break "the run's thread vanished".to_owned();
            }
        }
    };
    Err(detail)
}

/// The report for a run that panicked or hung.
pub(crate) fn failed(plan: &Plan, detail: String) -> RunReport {
    let violation = Finding::new(Invariant::NoPanic, detail);
    RunReport {
        violation: Some(violation),
        ..RunReport::empty(plan.clone(), Verdict::Fail(Invariant::NoPanic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_processor_does_not_count() {
        for (waited_ms_per_s, counted) in [(0, 100), (500, 50), (900, 10)] {
            let mut watcher = Watcher::default();
            let waited = (1..=100).map(|second| Duration::from_millis(second * waited_ms_per_s));
            assert_eq!(
                waited.filter(|waited| !watcher.excuses(*waited)).count(),
                counted
            );
        }
    }

    #[test]
    #[allow(
        clippy::disallowed_methods,
        reason = "it stands in for a file of /proc"
    )]
    fn the_wait_is_the_second_field_of_schedstat() {
        let dir = tempfile::tempdir().unwrap();
        let calls = Calls::default();
        assert_eq!(calls.waited_for_processor(), None);
        calls.thread.set(dir.path().to_owned()).unwrap();
        assert_eq!(calls.waited_for_processor(), None);
        for (text, waited_ms) in [("7000000 2500000000 31\n", Some(2500)), ("7\n", None)] {
            std::fs::write(dir.path().join("schedstat"), text).unwrap();
            let waited = waited_ms.map(Duration::from_millis);
            assert_eq!(calls.waited_for_processor(), waited);
        }
    }

    /// With the guard, the run is on another thread than the one that `run_within` starts.
    #[test]
    #[cfg(target_os = "linux")]
    fn the_wait_is_that_of_the_thread_that_carries_out_the_run() {
        fn looks_at_itself(plan: &Plan, _: &RunOptions, _: &TraceSink) -> RunReport {
            let own = Path::new("/proc/thread-self").canonicalize().unwrap();
            CALLS.with_borrow(|calls| {
                assert_eq!(calls.thread.get(), Some(&own));
                let has_file = own.join("schedstat").exists();
                assert_eq!(calls.waited_for_processor().is_some(), has_file);
            });
            RunReport::empty(plan.clone(), Verdict::Pass)
        }
        let plan = "plan 1\nscenario raft-3".parse().expect("a plan");
        for real_io in [RealIo::Allowed, RealIo::Refused] {
            let options = RunOptions::default();
            let outcome = run_fresh(looks_at_itself, &plan, options, real_io, &mut |_| {});
            assert_eq!(outcome.unwrap().verdict, Verdict::Pass);
        }
    }

    #[test]
    fn only_a_run_without_progress_is_given_up() {
        for (busy_s, given_up_at) in [(0, 120), (10, 130), (5000, 10_000)] {
            let mut watcher = Watcher::default();
            let is_given_up = |second: &u64| {
                report_progress(busy_s.min(*second));
                CALLS.with_borrow(|calls| watcher.tick(calls, CALL_MAX).is_some())
            };
            assert_eq!((1..20_000).find(is_given_up), Some(given_up_at));
        }
    }

    #[test]
    fn a_call_that_never_returns_is_named() {
        fn hangs(_: &Plan, _: &RunOptions, _: &TraceSink) -> RunReport {
            let (_sender, receiver) = mpsc::channel::<RunReport>();
            watched(NodeId(2), Function::Handle, || receiver.recv().unwrap())
        }
        let plan = "plan 1\nscenario raft-3".parse().expect("a plan");
        let options = RunOptions::default();
        let report = run_within(
            Duration::from_secs(1),
            hangs,
            &plan,
            options,
            RealIo::Allowed,
            &mut |_| {},
        );
        assert_eq!(report.unwrap_err(), "n2: `handle` does not return");
    }
}
