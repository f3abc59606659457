//! Counts the runs that shrinking and explaining ask of a subject.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::execute::Runner;
use crate::execute::subject::Subject;
use crate::model::memory::TraceSink;
use crate::model::run::RunOptions;
use crate::model::verdict::{Invariant, Verdict};
use crate::model::walkthrough::events::Walkthrough;
use crate::model::walkthrough::window::EVENT_BYTES;
use crate::model::{Finding, Plan, RuleId, RunReport};

/// Each of its runs fails after `events`, and a trace keeps as many as its limit allows.
#[derive(Debug)]
struct Counting {
    events: u64,
    runs: AtomicU64,
}

impl Subject for Counting {
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        _: &RunOptions,
        _: Option<&TraceSink>,
    ) -> RunReport {
        self.runs.fetch_add(1, SeqCst);
        let kept = (runner.memory.trace_bytes_max() / EVENT_BYTES).min(self.events);
        let mut walkthrough = Walkthrough::new(true, Default::default());
        walkthrough.bytes = kept * EVENT_BYTES;
        walkthrough.omitted = self.events - kept;
        RunReport {
            events: self.events,
            violation: Some(Finding {
                rule: RuleId::Invariant(Invariant::AckedDurable),
                detail: String::new(),
                about: Default::default(),
            }),
            walkthrough: Some(walkthrough),
            simulated_us: 1000 + 1000 * plan.steps.last().map_or(0, |step| step.at_ms),
            ..RunReport::empty(plan.clone(), Verdict::Fail(Invariant::AckedDurable))
        }
    }

    fn is_external(&self) -> bool {
        true
    }
}

/// What `handle` makes of a failed run with so many events, and the further runs that it takes.
fn with_runs<T>(events: u64, handle: impl FnOnce(&Runner, RunReport) -> T) -> (T, u64) {
    let runs = AtomicU64::new(0);
    let subject = Arc::new(Counting { events, runs });
    let runner = Runner::new(subject.clone(), None);
    let failed = runner.run(&crate::generate::generate_with(
        "raft",
        true,
        5,
        3,
        crate::Fault::DEFAULT,
    ));
    let result = handle(&runner, failed);
    (result, subject.runs.load(SeqCst) - 1)
}

#[test]
fn one_job_runs_no_candidate_after_the_first_that_fails() {
    let shrink = |runner: &Runner, failed| runner.smallest(failed, &[], 100, |_| {});
    let (smallest, runs) = with_runs(1, shrink);
    assert!(smallest.tried > 1);
    assert_eq!(runs, smallest.tried);
}

#[test]
fn a_failure_of_any_length_is_explained_by_one_run() {
    let memory = crate::model::memory::RunMemory::from_env().unwrap();
    let usual = memory.trace_bytes_max() / EVENT_BYTES;
    let whole = memory.for_whole_trace().trace_bytes_max() / EVENT_BYTES;
    for (events, kept) in [(usual, usual), (whole, whole), (whole + 1, usual)] {
        let explain = |runner: &Runner, failed| runner.explain_again(&failed, String::new());
        let (explained, runs) = with_runs(events, explain);
        let omitted = explained.report.omitted_events();
        assert_eq!((runs, events - omitted), (1, kept));
    }
}
