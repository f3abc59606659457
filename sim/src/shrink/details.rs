//! Proposes plans with one simpler step, for the shrinker in `reduce.rs` to try: a lower number, a
//! flag removed, or a power cut moved to an earlier point of its file operation.

use super::candidate::{edited, lower_values};
use crate::disk::CrashPoint;
use crate::model::plan::StoreOp;
use crate::model::{Action, Plan, RunReport};

/// Candidates in which one detail of one step is lower. A flag is a quantity, too: 1 if it is set.
pub(super) fn lower(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    for (position, step) in plan.steps.iter().enumerate() {
        let mut propose = |edit: &dyn Fn(&mut Action)| {
            candidates.push(edited(plan, |plan| edit(&mut plan.steps[position].action)));
        };
        for (field_index, quantity) in step.action.quantities().into_iter().enumerate() {
            for value in lower_values(quantity.value, quantity.min) {
                propose(&|action| action.lower(field_index, value));
            }
        }
        // This may change nothing, or be a later point. The shrinker skips what is not smaller.
        for point in [CrashPoint::Before, CrashPoint::Mid] {
            propose(&|action| {
                if let Some(current) = point_mut(action) {
                    *current = point;
                }
            });
        }
    }
    candidates
}

/// The crash point's share of the plan's size, which the shrinker minimizes.
pub(super) fn weight(action: &Action) -> u64 {
    match point_mut(&mut action.clone()) {
        None | Some(CrashPoint::Before) => 0,
        Some(CrashPoint::Mid) => 1,
        Some(CrashPoint::After) => 2,
    }
}

fn point_mut(action: &mut Action) -> Option<&mut CrashPoint> {
    match action {
        Action::Crash { point, .. } => Some(point),
        Action::Store(StoreOp::Crash { trigger, .. }) => Some(&mut trigger.point),
        _ => None,
    }
}
