//! The released exploration of the engine's store.

use std::io;

use super::plan::Plan;
use super::report::Violation;
use crate::execute::explore::{
    Bounds, Counts, CrashKind, Explored, Level, Place, explain_workload, explore_store,
};
use crate::model::mutants::MutantInfo;
use crate::model::verdict::Verdict;
use crate::recording::Recording;
use afterimage_disk::explain::Explained;

/// A broken rule, and the plan that shows it.
#[derive(Debug)]
pub struct Counterexample {
    pub violation: Violation,
    /// Where each crash came and whether it was a power cut or a kill, in order.
    pub crashes: Vec<(Place, CrashKind)>,
    pub plan: Plan,
    /// The verdict of a replay of `plan`. It should name the same invariant as `violation`.
    pub replayed: Verdict,
    /// The plan without its last crash, to be [`explained`]. `None` if the power was also cut
    /// before that crash, or the disk is damaged: a recording does not contain what those leave.
    pub plan_before_crash: Option<Plan>,
}

/// Tries every crash point of a workload, until `watch` returns false.
///
/// # Panics
///
/// If `workload` is not a plan for one store.
pub fn explore(
    workload: &Plan,
    mutant: Option<&'static MutantInfo>,
    bounds: Bounds,
    watch: &mut dyn FnMut(&Counts) -> bool,
) -> Explored {
    explore_store(&workload.clone().into(), mutant, bounds, watch)
}

/// Records the workload, and explains the failures that a single crash in it can cause.
///
/// # Errors
///
/// If the recorded file operations can't be repeated.
pub fn explained(
    workload: &Plan,
    mutant: Option<&'static MutantInfo>,
    level: Level,
    jobs: usize,
) -> io::Result<(Recording, Explained)> {
    explain_workload(&workload.clone().into(), mutant, level, jobs)
}
