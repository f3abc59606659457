//! The public modules that gather the items of several stages.

pub mod run;

/// Runs a plan on the members of one protocol.
pub mod world {
    pub use crate::compat::run::run_members as run;
}

/// Draws the plan of a seed.
pub mod generate {
    pub use crate::compat::plan::{generate, generate_for, generate_full, generate_unbounded};
    pub use crate::generate::{Fault, STORM, SWARM, UnknownScenario};
}

/// The one runner behind [`Campaign`](crate::Campaign) and the command line: it runs seeds on
/// several threads, repeats some to check determinism, shrinks a failure and explains it.
pub mod runner {
    pub use crate::compat::runner::{Explained, Runner, SeedRun, fingerprint};
    pub use crate::execute::{Difference, pool};
    pub use crate::explain::page;
}

/// The events of a run, and the few that explain its failure.
pub mod walkthrough {
    pub use crate::explain::{About, Note, PassingRun, Story, Tone, TraceLine, Walkthrough};
}
