//! Runs a plan with the members of any protocol, on a thread of its own that is watched: a panic or
//! an endless loop becomes a verdict.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use afterimage_engine::NodeId;

use crate::ambient::Ambient;
use crate::member::Member;
use crate::mutants::MutantInfo;
use crate::panics;
use crate::plan::Plan;
use crate::report::RunReport;
use crate::run::{RunOptions, SCENARIOS};
use crate::verdict::{Invariant, Verdict, Violation};
use crate::world;

/// A run that takes longer than this in real time must be in an endless loop.
pub const RUN_MAX: Duration = Duration::from_mins(2);
/// So must a member that does not return from a call for this long.
const CALL_MAX: Duration = Duration::from_secs(20);

thread_local! {
    /// The calls of the run on this thread.
    static CALLS: RefCell<Option<Arc<Calls>>> = const { RefCell::new(None) };
}

/// Tells the thread that waits for a run which function of a member the run is in.
#[derive(Debug, Default)]
struct Calls {
    /// Incremented at the beginning and at the end of each call, so it is odd during a call.
    count: AtomicU64,
    /// The latest call: the member's id times the length of [`NAMES`], plus the index in it.
    latest: AtomicU64,
}

/// Functions of a member that may fail to return.
pub(crate) const NAMES: [&str; 6] = ["open", "handle", "step", "operate", "contents", "status"];

/// Calls a function of a member. `name_index` is its index in [`NAMES`].
pub(crate) fn watched<T>(node: NodeId, name_index: usize, call: impl FnOnce() -> T) -> T {
    CALLS.with_borrow(|calls| {
        if let Some(calls) = calls {
            let call = node.0 * NAMES.len() as u64 + name_index as u64;
            calls.latest.store(call, Ordering::Relaxed);
            calls.count.fetch_add(1, Ordering::Relaxed);
        }
    });
    let done = call();
    CALLS.with_borrow(|calls| {
        if let Some(calls) = calls {
            calls.count.fetch_add(1, Ordering::Relaxed);
        }
    });
    done
}

impl Calls {
    /// The number and the name of the current call, if there is one.
    fn current(&self) -> Option<(u64, String)> {
        let count = self.count.load(Ordering::Relaxed);
        let latest = self.latest.load(Ordering::Relaxed) as usize;
        let (node, name) = (latest / NAMES.len(), NAMES[latest % NAMES.len()]);
        let is_in_call = count % 2 == 1;
        is_in_call.then(|| (count, format!("n{node}: `{name}`")))
    }
}

/// Carries out a plan on this thread.
pub type Run = fn(&Plan, &RunOptions) -> RunReport;

/// A kind of [`Member`] as a value.
#[derive(Debug, Clone, Copy)]
pub struct Protocol {
    pub name: &'static str,
    /// Bugs that can be planted in it.
    pub mutants: &'static [MutantInfo],
    pub(crate) run: Run,
}

impl Protocol {
    pub const fn of<M: Member>() -> Self {
        Protocol {
            name: M::NAME,
            mutants: M::MUTANTS,
            run: world::run::<M>,
        }
    }

    /// The number of members, if the scenario belongs to this protocol. Such a scenario is named by
    /// the protocol, a hyphen and the number of members.
    pub fn members(&self, scenario: &str) -> Option<u32> {
        let members = scenario.strip_prefix(self.name)?.strip_prefix('-')?;
        members.parse().ok()
    }

    /// Carries out `plan` with members of this kind, on a thread of its own.
    pub fn run(&self, plan: &Plan, options: RunOptions) -> RunReport {
        run_fresh(self.run, plan, options)
    }
}

/// The protocol that this program tests instead of the engine.
static CUSTOM: OnceLock<Protocol> = OnceLock::new();

/// Makes this program test the members of another protocol instead of the engine. All names of
/// scenarios and planted bugs are then those of that protocol. Must be called before any of them is
/// used: see `afterimage::main_of`.
///
/// # Panics
///
/// If it is called twice.
pub fn set_protocol<M: Member>() {
    let first = CUSTOM.set(Protocol::of::<M>()).is_ok();
    assert!(first, "a program is about one protocol");
}

/// Whether this program can run plans of the scenario. The name of a scenario also tells its
/// protocol.
pub fn is_known(scenario: &str) -> bool {
    match custom() {
        Some(protocol) => protocol.members(scenario).is_some(),
        None => SCENARIOS.iter().any(|known| known.name == scenario),
    }
}

/// The protocol that [`set_protocol`] has set; `None`: the engine is tested.
pub(crate) fn custom() -> Option<&'static Protocol> {
    CUSTOM.get()
}

/// Carries out `plan` on a thread of its own. std draws the keys of its hash maps once per thread,
/// so on a used thread a run would depend on the runs before it.
pub(crate) fn run_fresh(run: Run, plan: &Plan, options: RunOptions) -> RunReport {
    run_within(CALL_MAX, run, plan, options)
}

fn run_within(call_max: Duration, run: Run, plan: &Plan, options: RunOptions) -> RunReport {
    let (done, result) = mpsc::channel();
    let calls = Arc::new(Calls::default());
    let (own_plan, own_calls) = (plan.clone(), calls.clone());
    let body = move || {
        CALLS.set(Some(own_calls));
        let _ambient = Ambient::of_run(own_plan.seed);
        // Sending fails if the run was given up meanwhile.
        let _ = done.send(panics::caught(|| run(&own_plan, &options)));
    };
    let name = format!("seed-{:#x}", plan.seed);
    if let Err(e) = thread::Builder::new().name(name).spawn(body) {
        return failed(plan, format!("no thread for the run: {e}"));
    }
    let (mut call, mut since) = (None, 0);
    // Only seconds in which this thread ran are counted: the whole process may be suspended for an
    // hour.
    for second in 0..RUN_MAX.as_secs() {
        match result.recv_timeout(Duration::from_secs(1)) {
            Ok(Ok(report)) => return report,
            Ok(Err(panic)) => return failed(plan, format!("the run panicked: {panic}")),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => {
                return failed(plan, "the run's thread vanished".to_owned());
            }
        }
        let current = calls.current();
        if current != call {
            (call, since) = (current, second);
        } else if let Some((_, name)) = &call
            && second - since >= call_max.as_secs()
        {
            return failed(plan, format!("{name} does not return"));
        }
    }
    let seconds = RUN_MAX.as_secs();
    failed(plan, format!("no end after {seconds} s of real time"))
}

/// The report of a run that has left none.
fn failed(plan: &Plan, detail: String) -> RunReport {
    let violation = Violation::new(Invariant::NoPanic, detail);
    RunReport {
        verdict: Verdict::Fail(violation.invariant),
        violation: Some(violation),
        digest: 0,
        events: 0,
        simulated_us: 0,
        activity: Default::default(),
        faults: Default::default(),
        sometimes: Default::default(),
        kinds: Default::default(),
        watermarks: Default::default(),
        resolved: plan.clone(),
        trace: None,
        walkthrough: None,
        history: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_never_returns_is_named() {
        fn never(_: &Plan, _: &RunOptions) -> RunReport {
            let (_open, end) = mpsc::channel::<RunReport>();
            watched(NodeId(2), 1, || end.recv().expect("it never comes"))
        }
        let plan = "plan 1\nscenario raft-3".parse().expect("a plan");
        let options = RunOptions::default();
        let report = run_within(Duration::from_secs(1), never, &plan, options);
        let said = report.violation.map(|violation| violation.detail);
        assert_eq!(said.as_deref(), Some("n2: `handle` does not return"));
    }
}
