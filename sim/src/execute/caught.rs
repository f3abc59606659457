//! Decides whether a failed run has caught its seeded bug.

use crate::execute::Runner;
use crate::model::RunReport;
use crate::model::mutants::{MutantInfo, may_break};
use crate::model::verdict::Verdict;

/// Whether a run with this seeded bug catches it: the run breaks one of the bug's own rules, and the
/// same plan does not fail without the bug. Otherwise a false alarm would count.
pub fn is_caught(bug: &MutantInfo, run: &RunReport) -> bool {
    let (Verdict::Fail(_), Some(rule)) = (run.verdict, run.rule()) else {
        return false;
    };
    if !may_break(bug, rule) {
        return false;
    }
    // Some rules apply only outside the fault model, where the correct engine breaks other ones.
    let control = Runner::new(None).run(&run.resolved);
    !matches!(control.verdict, Verdict::Fail(_)) && control.rule() != Some(rule)
}
