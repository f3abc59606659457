//! Paths that other crates of the workspace still import.

pub use crate::execute::{Runner, SeedRun};
pub use crate::plan::seed_file::line_of;
pub use crate::plan::{Action, ClusterSource, Plan, Side, Step, Target};
pub use crate::report::{Finding, Refusal, RunReport as Outcome};
pub use crate::user_files::{atomic, encoding};
pub use crate::verdict::RuleId;

pub mod external;

pub mod script {
    pub use crate::generate::FaultClass;
    pub use crate::generate::script::{
        IDS_PER_EPISODE, JUMP_MS_MAX, OUTAGE_MS_MAX, Script, Slowdown, apart, sends, side_of,
    };
}
