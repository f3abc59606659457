//! Shrinks a failure for `shrink` and `keep`, with a progress bar.

use afterimage_disk::numbers::plural;
use afterimage_sim::execute::Runner;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::report::RunReport;
use afterimage_sim::shrink::Shrunk;
use afterimage_sim::verdict::{Invariant, Verdict};

use crate::interrupt;
use crate::out::progress::Progress;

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

/// Shrinks the plan of a failed run, trying at most `budget` candidates.
pub fn smallest_with_progress(
    runner: Runner,
    goal: &Goal,
    failed: RunReport,
    jobs: usize,
    budget: u64,
) -> Shrunk {
    let mut progress = Progress::new("candidates", None);
    let runner = runner.jobs(jobs).until(interrupt::requested);
    let failed = runner.simplest(failed, &goal.others);
    runner.smallest(failed, &goal.others, budget, |steps| {
        progress.advance(|| format!(", {} left", plural(steps as u64, "step")));
    })
}

#[cfg(test)]
mod tests {
    use afterimage_sim::run::RunOptions;

    use crate::subject;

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
        let failed = subject::runner(None).run_with(
            &plan,
            RunOptions::with_mutant(subject::find("newest-by-name")),
        );
        let runner = subject::runner(subject::find("clean-too-much"));
        let shrunk = runner.smallest(failed, &[], 100, |_| {});
        assert_eq!(
            shrunk.report.detail(),
            "saved up to 10, and the newest is 6"
        );
    }
}
