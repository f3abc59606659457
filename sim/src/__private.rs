//! What the command line needs from this crate. It is not part of the API.

pub use crate::abort::{note_failure, set_program_name};
pub use crate::campaign::chance::{FALSE_ALARM_MAX, ShareLimit};
pub use crate::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};
pub use crate::linear::collection::{Collection, CollectionHistory, CollectionVerdict};
pub use crate::linear::live::DataModel;
pub use crate::memory::{RunMemory, TooLarge};
pub use crate::model::*;
use crate::mutants::MutantInfo;
pub use crate::mutants::masked::why_masked;
pub use crate::outcome::Refusal;
pub use crate::plan::fault_names::FAULT_NAMES;
pub use crate::plan::stored::{StoredCluster, line_of};
use crate::plan::{UnknownScenario, generate};
pub use crate::programs::*;
pub use crate::runner::seeds::Source;
pub use crate::scenario::SHARES;
pub use crate::search::{Progress as SearchProgress, SEARCH, Search, near};
pub use crate::user_files::{FileError, atomic, encoding, plans};

/// The plan with the nodes that it has with `bug`, to be run without the bug. They differ from its
/// own only before version 3 of the text.
pub fn on_nodes_of(plan: &Plan, bug: &MutantInfo) -> Plan {
    let mut plan = plan.clone();
    plan.node = plan.node.for_run(&plan.scenario, Some(bug));
    plan
}

/// The plan of `seed`. With `unbounded`, any number of disks may go bad.
pub fn plan_of_seed(scenario: &str, seed: u64, unbounded: bool) -> Result<Plan, UnknownScenario> {
    generate::plan_of_seed(scenario, seed, unbounded)
}

/// Whether the run breaks a rule of its seeded bug, and its plan breaks none without the bug.
pub fn is_caught(bug: &MutantInfo, run: &Outcome) -> bool {
    crate::mutants::is_caught(bug, run)
}
