//! Proposes variants of a failing cluster plan with earlier steps, or with a shorter fault phase
//! (`duration_ms`). `failed.simulated_us` is the time of the violation. Store plans have no times.

use super::candidate::edited;
use crate::model::{Plan, RunReport};

/// When a step is removed, the same failure may come later. `with_slack` leaves time for that.
const SLACK_FACTOR: u64 = 2;
const SLACK_MS: u64 = 1000;
/// A gap between two steps that is no longer than this is not worth halving.
const GAP_MS_MIN: u64 = 20;

/// Two candidates without the steps that were due after the violation, and so never ran. The first
/// also has a shorter fault phase.
pub(super) fn without_unreached_steps(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    if plan.is_for_a_store() {
        return Vec::new();
    }
    let mut shorter = with_slack(failed);
    shorter.cluster.duration_ms = shorter.cluster.duration_ms.min(plan.cluster.duration_ms);
    let mut candidates = vec![shorter, plan.clone()];
    for candidate in &mut candidates {
        candidate
            .steps
            .retain(|step| step.at_ms * 1000 <= failed.simulated_us);
    }
    candidates
}

/// The plan with a fault phase that ends well after the violation. `steps.rs` starts from it.
pub(super) fn with_slack(failed: &RunReport) -> Plan {
    let mut plan = failed.resolved.clone();
    if !plan.is_for_a_store() {
        plan.cluster.duration_ms = failed.simulated_us / 1000 * SLACK_FACTOR + SLACK_MS;
    }
    plan
}

/// Candidates in which the gap before one step is removed or halved. Later steps move up too.
pub(super) fn sooner(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    let mut previous_ms = 0;
    for (position, step) in plan.steps.iter().enumerate() {
        let gap = step.at_ms.saturating_sub(previous_ms);
        previous_ms = step.at_ms.max(previous_ms);
        // For a short gap the two candidates are equal. `reduce.rs` skips duplicates.
        let half = if gap > GAP_MS_MIN { gap / 2 } else { gap };
        for less in [gap, half] {
            candidates.push(earlier(plan, position, less));
        }
    }
    candidates
}

/// The plan in which the steps from this one on come earlier by `less_ms`.
fn earlier(plan: &Plan, position: usize, less_ms: u64) -> Plan {
    let mut earlier = plan.clone();
    for step in &mut earlier.steps[position..] {
        step.at_ms = step.at_ms.saturating_sub(less_ms);
    }
    earlier
}

/// Candidates whose fault phase ends right after the violation, or is halved.
pub(super) fn shorter(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    if plan.is_for_a_store() {
        return Vec::new();
    }
    let right_after = failed.simulated_us / 1000 + 1;
    let ending_at = |ms| edited(plan, |shorter| shorter.cluster.duration_ms = ms);
    vec![
        ending_at(right_after),
        ending_at(plan.cluster.duration_ms / 2),
    ]
}
