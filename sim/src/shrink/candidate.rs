//! Helpers for the shrinking strategies, which propose *candidates*: smaller variants of a failing
//! plan. The shrinker runs them, and keeps the first that still fails.

use crate::model::Plan;

/// A number is also lowered by one if it is at most this far from its minimum.
const ONE_BY_ONE_MAX: u64 = 32;

/// A copy of the plan with one change.
pub fn edited(plan: &Plan, edit: impl FnOnce(&mut Plan)) -> Plan {
    let mut copy = plan.clone();
    edit(&mut copy);
    copy
}

/// Values to try instead of a number: the minimum, half way to it, and one less.
pub(super) fn lower_values(value: u64, min: u64) -> Vec<u64> {
    let Some(distance) = value.checked_sub(min) else {
        return Vec::new();
    };
    let mut lower = vec![min, min + distance / 2];
    if distance <= ONE_BY_ONE_MAX {
        lower.push(value.saturating_sub(1));
    }
    lower.dedup();
    lower.retain(|lower| *lower < value);
    lower
}
