//! Runs the smaller plans that [`shrink`] proposes, on several threads.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::execute::{Runner, pool};
use crate::model::mutants::MutantInfo;
use crate::model::run::RunOptions;
use crate::model::verdict::Verdict;
use crate::model::{Plan, RuleId, RunReport};
use crate::shrink::reduce::{Shrunk, Tried, shrink};

impl Runner {
    /// Resets the keys of the sections `node`, `limits` and `host`, if the run fails without them
    /// as `smallest` demands. Call this before that.
    pub fn simplest(
        &self,
        failed: RunReport,
        others: &[(Option<&'static MutantInfo>, Verdict)],
    ) -> RunReport {
        let (goal, mut failed) = (kind_of_failure(&failed), failed);
        while let Some(simpler) = failed.resolved.node.simpler().into_iter().find_map(|node| {
            let plan = Plan {
                node,
                ..failed.resolved.clone()
            };
            self.fails_alike(&plan, goal, others)
        }) {
            failed = simpler;
        }
        failed
    }

    fn fails_alike(
        &self,
        candidate: &Plan,
        goal: (Verdict, Option<RuleId>),
        others: &[(Option<&'static MutantInfo>, Verdict)],
    ) -> Option<RunReport> {
        let report = self.run(candidate);
        let as_expected = |(mutant, verdict): &(_, Verdict)| {
            let options = RunOptions::with_mutant(*mutant);
            self.run_with(&report.resolved, options).verdict == *verdict
        };
        (kind_of_failure(&report) == goal && others.iter().all(as_expected)).then_some(report)
    }

    /// Shrinks the plan of a failed run, trying at most `budget` candidates. A candidate must fail
    /// in the same way, and give each verdict of `others` with its seeded bug. `on_progress` is
    /// called after each candidate, with the lowest step count so far.
    pub fn smallest(
        &self,
        failed: RunReport,
        others: &[(Option<&'static MutantInfo>, Verdict)],
        budget: u64,
        mut on_progress: impl FnMut(usize),
    ) -> Shrunk {
        let mut fewest_steps = failed.resolved.steps.len();
        let goal = kind_of_failure(&failed);
        // `shrink` asks for the first candidate of each batch that still fails. Results are taken in
        // order, so the number of rejected candidates is also the index of that one.
        let strategies = self.budgets().strategies;
        shrink(failed, strategies, budget, &mut |candidates| {
            let mut rejected = 0;
            // A job would otherwise start a later candidate, whose run the pool has to wait for.
            let has_failed = AtomicBool::new(false);
            let found = pool::in_order(
                self.jobs,
                candidates.len() as u64,
                || !has_failed.load(Ordering::Relaxed) && !(self.is_interrupted)(),
                |number| {
                    let failed = self.fails_alike(&candidates[number as usize], goal, others);
                    has_failed.fetch_or(failed.is_some(), Ordering::Relaxed);
                    failed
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
                None if rejected < candidates.len() || (self.is_interrupted)() => Tried::Stopped,
                None => Tried::Passed,
            }
        })
    }
}

fn kind_of_failure(report: &RunReport) -> (Verdict, Option<RuleId>) {
    (report.verdict, report.rule())
}
