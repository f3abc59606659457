//! Runs the smaller plans that `afterimage_sim::shrink` proposes, on several threads. `shrink`,
//! `keep` and a campaign that has found a failure use this.

use std::ops::ControlFlow;

use afterimage_disk::numbers::plural;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{RunOptions, run_fresh};
use afterimage_sim::shrink::{Shrunk, Tried, shrink};
use afterimage_sim::verdict::{Invariant, Verdict};

use crate::interrupt;
use crate::out::progress::Progress;
use crate::pool;

/// The planted bug; `None` for the engine as it is.
pub type Mutant = Option<&'static MutantInfo>;

/// The result that a candidate must have. A candidate is a plan from which something was left out.
pub struct Goal {
    pub mutant: Mutant,
    pub invariant: Invariant,
    /// Further results that a seed file expects, for example that the engine passes. Without them a
    /// plan could shrink until it no longer tests anything.
    pub others: Vec<(Mutant, Verdict)>,
}

impl Goal {
    /// Runs the candidate. `None` if it does not have the result that it must have.
    fn run_candidate(&self, candidate: &Plan) -> Option<RunReport> {
        let report = run_fresh(candidate, RunOptions::with_mutant(self.mutant));
        let as_expected = |(mutant, verdict): &(Mutant, Verdict)| {
            run_fresh(&report.resolved, RunOptions::with_mutant(*mutant)).verdict == *verdict
        };
        let fails = report.verdict == Verdict::Fail(self.invariant);
        (fails && self.others.iter().all(as_expected)).then_some(report)
    }
}

/// Shrinks the plan of a failed run, trying at most `budget` candidates. The result does not depend
/// on `jobs`. `on_progress` is called after each candidate, with the lowest step count so far.
pub fn smallest(
    goal: &Goal,
    failed: RunReport,
    jobs: usize,
    budget: u64,
    mut on_progress: impl FnMut(usize),
) -> Shrunk {
    let mut fewest_steps = failed.resolved.steps.len();
    let broke_expectation = breaks_expectation(&failed);
    // `shrink` asks for the first candidate of each batch that still fails. Results are taken in
    // order, so the number of rejected candidates is also the index of that one.
    shrink(failed, budget, &mut |candidates| {
        let mut rejected = 0;
        let found = pool::in_order(
            jobs,
            candidates.len() as u64,
            || !interrupt::requested(),
            |number| {
                let report = goal.run_candidate(&candidates[number as usize]);
                report.filter(|report| breaks_expectation(report) == broke_expectation)
            },
            |_, accepted| {
                if let Some(report) = accepted {
                    fewest_steps = fewest_steps.min(report.resolved.steps.len());
                    on_progress(fewest_steps);
                    return ControlFlow::Break(report);
                }
                on_progress(fewest_steps);
                rejected += 1;
                ControlFlow::Continue(())
            },
        );
        match found {
            Some(report) => Tried::Failed {
                at: rejected,
                report: Box::new(report),
            },
            None if rejected < candidates.len() => Tried::Stopped,
            None => Tried::Passed,
        }
    })
}

/// The same as [`smallest`], with a progress bar of its own.
pub fn smallest_with_progress(goal: &Goal, failed: RunReport, jobs: usize, budget: u64) -> Shrunk {
    let mut progress = Progress::new("candidates", None);
    smallest(goal, failed, jobs, budget, |steps| {
        progress.advance(|| format!(", {} left", plural(steps as u64, "step")));
    })
}

/// Whether a store did not do what a plan's step asked. That is reported as `no-panic`, like a real
/// panic, so the verdict alone would let shrinking drift from one failure to the other.
fn breaks_expectation(report: &RunReport) -> bool {
    matches!(&report.violation, Some(violation) if violation.breaks_expectation)
}

#[cfg(test)]
mod tests {
    use afterimage_sim::mutants;

    use super::*;

    #[test]
    fn a_panic_does_not_replace_a_broken_expectation() {
        let plan = "plan 1\nscenario store\n\
                    s1 install last=6 term=1 bytes=0\ns2 append 2/7:0 2/8:0 2/9:0 2/10:0\n\
                    s3 save upto=10 bytes=0\ns4 clean background\n\
                    s5 install last=20 term=3 bytes=0\ns6 append 3/21:0 3/22:0\n\
                    s7 append 5/22:0\ns8 append 4/22:0\n";
        let plan = plan.parse().expect("a plan");
        // No mutant causes both kinds of failure. So the first one breaks an expectation, and the
        // candidates run with a second one, which can make them panic.
        let failed = run_fresh(
            &plan,
            RunOptions::with_mutant(mutants::find("newest-by-name")),
        );
        let goal = Goal {
            mutant: mutants::find("clean-too-much"),
            invariant: Invariant::NoPanic,
            others: Vec::new(),
        };
        let shrunk = smallest(&goal, failed, 1, 100, |_| {});
        assert_eq!(
            shrunk.report.detail(),
            "saved up to 10, and the newest is 6"
        );
    }
}
