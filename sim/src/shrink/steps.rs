//! Shrinks a plan by leaving out steps.

use crate::plan::Plan;
use crate::report::RunReport;

/// The steps in chunks of this size, and one candidate without each chunk. The last chunk comes
/// first, because later steps depend on earlier ones.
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

/// Candidates with only some consecutive steps, and candidates without two of the steps.
///
/// Without a step, everything after it happens at another time. So the run may last longer, and each
/// candidate is also tried without the lists of what its power cuts kept.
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
