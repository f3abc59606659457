//! The size of a plan. The shrinker accepts only strictly smaller plans, so it always terminates.

use crate::model::plan::{StoreEntry, StoreOp};
use crate::model::{Action, Plan};

/// Sizes are compared field by field, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Size {
    pub steps: usize,
    pub nodes: u32,
    /// The number of settings that are not at their defaults.
    settings: usize,
    /// The tie-breaker: the sum of the duration, the number of clients, and the steps' numbers.
    weight: u64,
}

/// Settings that are lowered instead of being reset to their defaults. They count in `nodes` and
/// `weight`.
pub(super) const COUNTED: &[&str] = &["nodes", "spares", "duration_ms", "clients", "readers"];

impl Size {
    pub fn of(plan: &Plan) -> Size {
        let workload = &plan.workload;
        let load = u64::from(workload.clients) + u64::from(workload.readers);
        let step_weights = plan
            .steps
            .iter()
            .map(|step| step.at_ms + weight(&step.action));
        Size {
            steps: plan.steps.len(),
            nodes: plan.cluster.nodes + plan.cluster.spares,
            settings: plan.settings(COUNTED).len(),
            weight: plan.cluster.duration_ms + load + step_weights.sum::<u64>(),
        }
    }
}

fn weight(action: &Action) -> u64 {
    let quantities = action.quantities().into_iter();
    let numbers: u64 = quantities.map(|quantity| quantity.value).sum();
    let entries = match action {
        Action::Store(StoreOp::Append { entries, .. }) => entries.iter().map(entry_weight).sum(),
        _ => 0,
    };
    let kept_effects = super::fates::weight(action);
    let crash_point = super::details::weight(action); // before < mid < after
    numbers + entries + kept_effects + crash_point
}

fn entry_weight(entry: &StoreEntry) -> u64 {
    1 + entry.term.0 + entry.index.0 + entry.bytes
}
