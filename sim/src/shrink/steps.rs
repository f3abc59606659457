//! Proposes smaller versions of a failing plan by leaving out steps. `mod.rs` runs these
//! *candidates*, and continues with the first that breaks the same invariant.

use crate::plan::Plan;
use crate::report::RunReport;

/// Splits the steps into chunks of this size, and makes one candidate without each chunk. It begins
/// with the last chunk, because later steps depend on earlier ones.
pub(super) fn fewer(failed: &RunReport, chunk: usize) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    let mut end = plan.steps.len();
    while end > 0 {
        let start = end.saturating_sub(chunk);
        candidates.push(keep_steps(plan, |position| {
            !(start..end).contains(&position)
        }));
        end = start;
    }
    candidates
}

/// The last resort: candidates that keep only one range of steps, or leave out any two steps.
///
/// Removing a step shifts the timing of later events. So the candidates get more time, and each is
/// also tried without its lists of the changes that survive each power cut.
pub(super) fn far_fewer(failed: &RunReport) -> Vec<Plan> {
    let plan = &super::time::longer(failed);
    let n = plan.steps.len();
    let mut candidates = Vec::new();
    for length in 1..n {
        for start in 0..=n - length {
            let few = keep_steps(plan, |position| (start..start + length).contains(&position));
            candidates.extend([super::fates::without_fates(&few), few]);
        }
    }
    for first in 0..n {
        for second in first + 1..n {
            let fewer = keep_steps(plan, |position| position != first && position != second);
            candidates.extend([super::fates::without_fates(&fewer), fewer]);
        }
    }
    candidates
}

fn keep_steps(plan: &Plan, stays: impl Fn(usize) -> bool) -> Plan {
    let mut fewer = plan.clone();
    let steps = plan.steps.iter().enumerate();
    let steps = steps.filter(|(position, _)| stays(*position));
    fewer.steps = steps.map(|(_, step)| step.clone()).collect();
    fewer
}
