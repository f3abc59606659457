//! Simplifies a failing plan by letting fewer unsynced changes survive its power cuts. A step's
//! `keep` lists the survivors (their *fates*). `reduce.rs` tries whether the candidates still fail.

use crate::model::{Action, Plan, RunReport};

/// For each power cut, candidates that remove from `keep` everything, then each half, each quarter,
/// and so on down to each unit (the smallest change that a power cut can keep or lose).
pub(super) fn fewer_kept(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    for (position, step) in plan.steps.iter().enumerate() {
        let Some(keep) = step.action.keep() else {
            continue;
        };
        let units: Vec<_> = keep.units().collect();
        let mut chunk = units.len();
        while chunk > 0 {
            for start in (0..units.len()).step_by(chunk) {
                let (before, after) = (units.iter().take(start), units.iter().skip(start + chunk));
                let kept = before.chain(after).copied().collect();
                let mut fewer = plan.clone();
                fewer.steps[position].action.set_keep(Some(kept));
                candidates.push(fewer);
            }
            chunk /= 2;
        }
    }
    candidates
}

/// The plan without its `keep` lists, which may no longer fit once steps were removed. The next run
/// then chooses the survivors again.
pub(super) fn without_fates(plan: &Plan) -> Plan {
    let mut other = plan.clone();
    for step in &mut other.steps {
        step.action.set_keep(None);
    }
    other
}

/// How much a step's `keep` list adds to the plan's size, which shrinking minimises.
pub(super) fn weight(action: &Action) -> u64 {
    action.keep().map_or(0, |keep| keep.units().count() as u64)
}
