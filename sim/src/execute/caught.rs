//! Decides whether a failed run has caught its seeded bug.

use crate::execute::Runner;
use crate::model::RunReport;
use crate::model::mutants::MutantInfo;
use crate::model::run::RunOptions;
use crate::model::verdict::Verdict;

impl Runner {
    /// Whether a run with this seeded bug catches it: the run breaks one of the bug's own rules, and the
    /// same plan does not fail without the bug. Otherwise a false alarm would count.
    pub fn is_caught(&self, bug: &MutantInfo, run: &RunReport) -> bool {
        let (Verdict::Fail(_), Some(rule)) = (run.verdict, run.rule()) else {
            return false;
        };
        if !bug.may_break(rule) {
            return false;
        }
        // Some rules apply only outside the fault model, where correct members break other ones.
        let control = self.run_with(&run.resolved, RunOptions::default());
        !matches!(control.verdict, Verdict::Fail(_)) && control.rule() != Some(rule)
    }
}
