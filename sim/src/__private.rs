//! What the command line and `afterimage-cluster` need from this crate. It is not part of the API.

pub use crate::campaign::chance::{FALSE_ALARM_MAX, ShareLimit};
pub use crate::campaign::scenario::SHARES;
pub use crate::campaign::seeds::Source;
pub use crate::execute::abort::{note_failure, set_program_name};
pub use crate::execute::caught::is_caught;
pub use crate::execute::{Budgets, Runner, SeedRun, fingerprint};
pub use crate::explain::Explained;
use crate::generate::{self, UnknownScenario};
pub use crate::model::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};
pub use crate::model::memory::{RunMemory, TooLarge};
pub use crate::model::mutants::masked::why_masked;
pub use crate::model::outcome::Refusal;
pub use crate::model::plan::fault_names::FAULT_NAMES;
pub use crate::model::plan::stored::{StoredCluster, line_of};
pub use crate::model::protocol::exemption_of_protocol;
pub use crate::model::user_files::{FileError, atomic, encoding, plans};
pub use crate::model::{
    Action, ClusterSource, Finding, Outcome, Plan, RuleId, Side, Step, StoredPlan, Target,
};
pub use crate::search::{Progress as SearchProgress, SEARCH, Search, near};
pub use crate::shrink::reduce::Shrunk;

pub mod external;

/// What another crate needs to draw plans that have bursts.
pub mod script {
    pub use crate::generate::fault_class::FaultClass;
    pub use crate::generate::script::{
        IDS_PER_EPISODE, JUMP_MS_MAX, OUTAGE_MS_MAX, Script, Slowdown, apart, sends, side_of,
    };
}

/// The plan of `seed`. With `unbounded`, any number of disks may go bad.
pub fn plan_of_seed(scenario: &str, seed: u64, unbounded: bool) -> Result<Plan, UnknownScenario> {
    generate::plan_of_seed(scenario, seed, unbounded)
}
