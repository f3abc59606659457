//! Proposes smaller versions of a failing plan by leaving out steps. `reduce.rs` runs these
//! *candidates*, and continues with the first that breaks the same invariant.

use crate::model::plan::StoreOp;
use crate::model::{Action, Plan, RunReport};

/// Splits the steps into chunks of this size, and makes one candidate without each chunk. It begins
/// with the last chunk, because later steps depend on earlier ones.
pub(super) fn fewer(failed: &RunReport, chunk: usize) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    for end in (1..=plan.steps.len()).rev().step_by(chunk) {
        let mut fewer = plan.clone();
        fewer.steps.drain(end.saturating_sub(chunk)..end);
        candidates.push(fewer);
    }
    candidates
}

/// A run writes the name of the damaged segment into its plan, and with fewer steps no segment has that
/// name. So these candidates let the next run choose again.
pub(super) fn fewer_with_any_segment(failed: &RunReport, chunk: usize) -> Vec<Plan> {
    let mut candidates = fewer(failed, chunk);
    if chunk == 1 {
        candidates.extend(super::log::shorter(failed));
    }
    candidates.retain_mut(|plan| {
        let mut has_changed = false;
        for step in &mut plan.steps {
            if let Action::Store(StoreOp::Damage(damage)) = &mut step.action
                && damage.file.contains("log-")
            {
                (damage.file, damage.sector, damage.bit) = ("log-*".to_owned(), None, None);
                has_changed = true;
            }
        }
        has_changed
    });
    candidates
}

/// The last resort: candidates that keep only one range of steps, or leave out any two steps.
///
/// Removing a step shifts the timing of later events. So the candidates get more time, and each is
/// also tried without its lists of the changes that survive each power cut.
pub(super) fn ranges_and_pairs(failed: &RunReport) -> Vec<Plan> {
    let plan = super::time::with_slack(failed);
    let n = plan.steps.len();
    let mut candidates = Vec::new();
    for length in 1..n {
        for start in 0..=n - length {
            let mut few = plan.clone();
            few.steps = plan.steps[start..start + length].to_vec();
            candidates.extend([super::fates::without_fates(&few), few]);
        }
    }
    for first in 0..n {
        for second in first + 1..n {
            let mut fewer = plan.clone();
            fewer.steps.remove(second);
            fewer.steps.remove(first);
            candidates.extend([super::fates::without_fates(&fewer), fewer]);
        }
    }
    candidates
}
