//! The data that all stages share.

mod actors;
mod adapters;
mod facts;
mod findings;
mod gaps;
mod harm;
mod node_files;
mod per_node;
mod restart;
mod role;
mod runbook;
mod script;
mod settings;
mod text;
mod trace;

pub use afterimage_sim::generate::Fault;

pub(crate) use self::actors::{Actors, Contact};
pub use self::adapters::AdapterSetup;
pub use self::facts::{CoreFile, OldestLoss, ProgramFacts, ProgramOutcome};
pub use self::findings::{Exemption, ProgramFinding};
pub use self::gaps::{Gap, GapClass, GapKind, GapState, RunGaps};
pub use self::harm::{Harm, Headline};
pub use self::node_files::{Halt, NodeFiles, NodeTimes, Start, TellingTime};
pub(crate) use self::per_node::{PerNode, id_at, index_of};
pub use self::restart::RestartPolicy;
pub use self::role::GuestRole;
pub use self::runbook::{ActionStep, ActionTarget, Runbook, RunbookAction};
pub use self::script::{SCRIPT_VERB, ScriptOrder};
pub use self::settings::{Focus, ImageOptions, RunSettings};
pub(crate) use self::settings::{REGISTRY, image_key};
pub(crate) use self::text::excerpt;
pub use self::text::millis;
pub(crate) use self::trace::{
    CallPlace, Conflict, LineKind, LogFocus, ProgramLine, ProgramTrace, SendCall, UnsyncedCall,
};
