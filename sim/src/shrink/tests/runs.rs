//! Counts the runs that shrinking and explaining ask of a subject.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use serde_json::Value;

use super::{BROKEN, report};
use crate::execute::Runner;
use crate::execute::subject::{Budgets, ExternalSubject};
use crate::model::memory::TraceSink;
use crate::model::run::RunOptions;
use crate::model::story::{Account, Story};
use crate::model::verdict::Invariant;
use crate::model::walkthrough::events::Walkthrough;
use crate::model::walkthrough::window::EVENT_BYTES;
use crate::model::{Finding, Plan, RuleId, RunReport};

/// Each of its runs fails after `events`, and a trace keeps as many as its limit allows.
#[derive(Debug)]
struct Counting {
    events: u64,
    runs: AtomicU64,
}

impl ExternalSubject for Counting {
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        _: &RunOptions,
        _: Option<&TraceSink>,
    ) -> RunReport {
        self.runs.fetch_add(1, SeqCst);
        let kept = (runner.memory.trace_bytes_max() / EVENT_BYTES).min(self.events);
        let mut walkthrough = Walkthrough::new(true);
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
            ..report(plan, BROKEN)
        }
    }

    fn budgets(&self) -> &'static Budgets {
        Runner::new(None).budgets()
    }

    fn is_sample(&self, _: u64) -> bool {
        false
    }

    fn repeating_failure(&self, runner: &Runner) -> Runner {
        runner.clone()
    }

    fn explain(&self, _: &Runner, _: &RunReport) -> Option<Account> {
        None
    }

    fn complete_document(
        &self,
        _: &RunReport,
        _: Option<&Story>,
        _: &mut Value,
        _: &mut Vec<Value>,
    ) {
    }
}

/// What `handle` makes of a failed run with so many events, and the further runs that it takes.
fn with_runs<T>(events: u64, handle: impl FnOnce(&Runner, RunReport) -> T) -> (T, u64) {
    let runs = AtomicU64::new(0);
    let subject = Arc::new(Counting { events, runs });
    let runner = Runner::new(None).for_external(subject.clone());
    let failed = runner.run(&crate::generate::plan_of_seed("raft-5", 3, false).unwrap());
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
    let memory = Runner::new(None).memory;
    let usual = memory.trace_bytes_max() / EVENT_BYTES;
    let whole = memory.for_whole_trace().trace_bytes_max() / EVENT_BYTES;
    for (events, kept) in [(usual, usual), (whole, whole), (whole + 1, usual)] {
        let explain = |runner: &Runner, failed| runner.explain_again(&failed, String::new());
        let (explained, runs) = with_runs(events, explain);
        let omitted = explained.report.omitted_events();
        assert_eq!((runs, events - omitted), (1, kept));
    }
}
