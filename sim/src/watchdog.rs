//! Runs a plan on a thread of its own, and watches that thread: a panic or an endless loop becomes
//! a verdict.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use afterimage_engine::NodeId;

use crate::abort;
use crate::ambient::Ambient;
use crate::model::{Finding, Outcome, Plan};
use crate::panics;
use crate::run_options::RunOptions;
use crate::verdict::{Invariant, Verdict};

/// A run that takes longer than this in real time must be in an endless loop.
pub const RUN_MAX: Duration = Duration::from_mins(2);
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
/// so on a used thread a run would depend on the runs before it.
pub(crate) fn run_fresh(
    run: impl FnOnce(&Plan, &RunOptions) -> Outcome + Send + 'static,
    plan: &Plan,
    options: RunOptions,
) -> Outcome {
    run_within(CALL_MAX, run, plan, options)
}

fn run_within(
    call_max: Duration,
    run: impl FnOnce(&Plan, &RunOptions) -> Outcome + Send + 'static,
    plan: &Plan,
    options: RunOptions,
) -> Outcome {
    // Here, so that the wait for another run does not look like a hang.
    let _run = afterimage_disk::__private::begin_run(|| plan.seed);
    let (sender, receiver) = mpsc::channel();
    let calls = Arc::new(Calls::default());
    let (own_plan, own_calls) = (plan.clone(), calls.clone());
    let body = move || {
        CALLS.set(own_calls);
        let _ambient = Ambient::of_run(own_plan.seed);
        let result = abort::naming_seed(&own_plan, || panics::caught(|| run(&own_plan, &options)));
        // Sending fails if the run was given up meanwhile.
        let _ = sender.send(result);
    };
    let name = format!("seed-{:#x}", plan.seed);
    if let Err(e) = thread::Builder::new().name(name).spawn(body) {
        afterimage_disk::__private::ThreadRefused(e).raise();
    }
    let (mut call, mut since_second) = (None, 0);
    // Count timeouts instead of reading a clock, so that a suspended process does not look hung.
    for second in 0..RUN_MAX.as_secs() {
        match receiver.recv_timeout(Duration::from_secs(1)) {
            Ok(Ok(report)) => return report,
            Ok(Err(panic)) => return failed(plan, format!("the run panicked: {panic}")),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                return failed(plan, "the run's thread vanished".to_owned());
            }
        }
        let current = calls.current();
        if current != call {
            (call, since_second) = (current, second);
        } else if let Some((_, name)) = &call
            && second - since_second >= call_max.as_secs()
        {
            return failed(plan, format!("{name} does not return"));
        }
    }
    let seconds = RUN_MAX.as_secs();
    failed(plan, format!("no end after {seconds} s of real time"))
}

/// The report for a run that panicked or hung.
fn failed(plan: &Plan, detail: String) -> Outcome {
    let violation = Finding::new(Invariant::NoPanic, detail);
    Outcome {
        violation: Some(violation),
        ..Outcome::empty(plan.clone(), Verdict::Fail(Invariant::NoPanic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_never_returns_is_named() {
        fn hangs(_: &Plan, _: &RunOptions) -> Outcome {
            let (_sender, receiver) = mpsc::channel::<Outcome>();
            watched(NodeId(2), Function::Handle, || receiver.recv().unwrap())
        }
        let plan = "plan 1\nscenario raft-3".parse().expect("a plan");
        let options = RunOptions::default();
        let report = run_within(Duration::from_secs(1), hangs, &plan, options);
        let detail = report.violation.map(|violation| violation.detail);
        assert_eq!(detail.as_deref(), Some("n2: `handle` does not return"));
    }
}
