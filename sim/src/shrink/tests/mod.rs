//! Tests that shrink failures of artificial rules, and failures of a store with planted bugs.

mod rules;
mod store;

use super::{Shrunk, Tried, shrink};
use crate::plan::Plan;
use crate::report::RunReport;
use crate::verdict::{Invariant, Verdict};

const BROKEN: Verdict = Verdict::Fail(Invariant::AckedDurable);

/// Shrinks the plan of a failed run, one candidate at a time.
fn shrunk(failed: RunReport, budget: u64, mut run: impl FnMut(&Plan) -> RunReport) -> Shrunk {
    let verdict = failed.verdict;
    shrink(failed, budget, &mut |candidates| {
        Tried::first_with(verdict, candidates.iter().map(&mut run))
    })
}

/// The report of a run with this verdict that ended one millisecond after its last step began.
fn report(plan: &Plan, verdict: Verdict) -> RunReport {
    RunReport {
        simulated_us: 1000 + plan.steps.iter().map(|s| s.at_ms * 1000).max().unwrap_or(0),
        ..RunReport::empty(plan.clone(), verdict)
    }
}
