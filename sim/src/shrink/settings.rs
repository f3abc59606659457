//! Two of the shrinker's strategies (`WAYS` in `reduce.rs`): default settings, and fewer clients. Each
//! returns simpler *candidates* for the plan of a failed run, which the shrinker then runs.

use super::candidate::{edited, lower_values};
use crate::model::{Plan, RunReport};

/// Candidates that reset all settings, then one section, then one setting. Other strategies lower
/// the `COUNTED` ones, such as `nodes`. The disk's profile stays: the user chose that filesystem.
pub(super) fn default_settings(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut except = super::size::COUNTED.to_vec();
    except.push("profile");
    let settings = plan.settings(&except);
    let sections = settings.chunk_by(|a, b| a.section == b.section);
    let groups = std::iter::once(&settings[..]).chain(sections);
    groups
        .chain(settings.chunks(1))
        .map(|group| edited(plan, |simpler| simpler.reset(group)))
        .collect()
}

/// Candidates with no clients, half of them, and one fewer; then the same for the readers.
pub(super) fn fewer_clients(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let (clients, readers) = (plan.workload.clients, plan.workload.readers);
    let mut candidates = Vec::new();
    if plan.is_for_a_store() {
        return candidates;
    }
    for n in lower_values(clients.into(), 0) {
        candidates.push(edited(plan, |fewer| fewer.workload.clients = n as u32));
    }
    for n in lower_values(readers.into(), 0) {
        candidates.push(edited(plan, |fewer| fewer.workload.readers = n as u32));
    }
    candidates
}
