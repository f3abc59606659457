//! Shrinks power cuts: fewer of the unsynced writes and name changes survive them. Whether such a
//! change is kept or lost is its *fate*. A step's `keep` lists those that are kept.

use crate::plan::{Action, Plan};
use crate::report::RunReport;

/// For each power cut, candidates that keep nothing, all but one half, all but one quarter, and so
/// on down to all but one unit (the smallest change that a power cut can keep or lose).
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
            for (number, lost) in units.chunks(chunk).enumerate() {
                let (before, after) = (&units[..number * chunk], number * chunk + lost.len());
                let kept = before.iter().chain(&units[after..]).copied();
                let mut fewer = plan.clone();
                fewer.steps[position].action.set_keep(Some(kept.collect()));
                candidates.push(fewer);
            }
            chunk /= 2;
        }
    }
    candidates
}

/// The plan without the lists of what each power cut kept. The run then chooses again from what is
/// pending.
pub(super) fn without_fates(plan: &Plan) -> Plan {
    let mut other = plan.clone();
    for step in &mut other.steps {
        step.action.set_keep(None);
    }
    other
}

/// What the kept units add to the size of the plan.
pub(super) fn weight(action: &Action) -> u64 {
    action.keep().map_or(0, |keep| keep.units().count() as u64)
}
