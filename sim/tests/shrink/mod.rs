//! Helpers for the shrinker's tests. `rules` fakes runs, which fail if the plan meets a condition.
//! `store` runs a real store with planted bugs.

mod rules;

mod store;

use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::shrink::{Shrunk, Tried, shrink};
use afterimage_sim::verdict::{Invariant, Verdict};

const BROKEN: Verdict = Verdict::Fail(Invariant::AckedDurable);

/// Shrinks the plan of `failed`, keeping its verdict. Tries up to `budget` candidates with `run`.
fn shrunk(failed: RunReport, budget: u64, mut run: impl FnMut(&Plan) -> RunReport) -> Shrunk {
    let verdict = failed.verdict;
    shrink(
        failed,
        afterimage_sim::execute::Strategies::All,
        budget,
        &mut |candidates| {
            let mut reports = candidates.iter().map(&mut run).map(Box::new).enumerate();
            let found = reports.find(|(_, report)| report.verdict == verdict);
            found.map_or(Tried::Passed, |(at, report)| Tried::Failed { at, report })
        },
    )
}

/// A fake report with this verdict, of a run that ended 1 ms after its last step began.
fn report(plan: &Plan, verdict: Verdict) -> RunReport {
    let mut report = RunReport::empty(plan.clone(), verdict);
    report.simulated_us = 1000 + plan.steps.iter().map(|s| s.at_ms * 1000).max().unwrap_or(0);
    report
}
