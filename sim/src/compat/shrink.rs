//! The released shrinker.

use super::plan::Plan;
use super::report::RunReport;
use crate::model;
use crate::shrink::StopReason;

/// The result of running candidates one after the other.
#[derive(Debug)]
pub enum Tried {
    /// The candidate at this index is the first that still fails.
    Failed { at: usize, report: Box<RunReport> },
    /// No candidate fails.
    Passed,
    /// The user stopped the search.
    Stopped,
}

/// The smallest plan found for a failure.
#[derive(Debug)]
pub struct Shrunk {
    /// The run of the smallest plan. `report.resolved` is that plan, with all choices filled in.
    pub report: RunReport,
    /// The number of candidates that were run.
    pub tried: u64,
    pub end: StopReason,
}

impl From<crate::shrink::reduce::Shrunk> for Shrunk {
    fn from(it: crate::shrink::reduce::Shrunk) -> Self {
        Self {
            report: it.report.into(),
            tried: it.tried,
            end: it.end,
        }
    }
}

/// Shrinks the plan of a failed run, with at most `budget` candidates. `run` must run them in the
/// given order, up to the first that fails in the same way.
pub fn shrink(failed: RunReport, budget: u64, run: &mut dyn FnMut(&[Plan]) -> Tried) -> Shrunk {
    let mut run = |plans: &[model::Plan]| {
        let plans = Vec::from_iter(plans.iter().cloned().map(Plan::from));
        match run(&plans) {
            Tried::Failed { at, report } => crate::shrink::reduce::Tried::Failed {
                at,
                report: Box::new((*report).into()),
            },
            Tried::Passed => crate::shrink::reduce::Tried::Passed,
            Tried::Stopped => crate::shrink::reduce::Tried::Stopped,
        }
    };
    crate::shrink::reduce::shrink(
        failed.into(),
        crate::execute::Strategies::All,
        budget,
        &mut run,
    )
    .into()
}
