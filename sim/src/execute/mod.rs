//! Carries out plans. A [`Runner`] hands each to its [`Subject`]. The members of a cluster are in
//! [`protocol`], and all else is in [`world`].

pub(crate) mod abort;
mod ambient;
pub(crate) mod caught;

pub mod env;

pub mod pool;
pub mod protocol;
pub(crate) mod recorder;
pub mod recovery_probe;
mod runner;
mod scope;
mod seed_run;

pub(crate) mod states;
pub(crate) mod subject;
pub(crate) mod watchdog;
pub mod world;

pub use self::abort::{note_failure, set_program_name};

pub use self::recorder::Recorder;
pub use self::runner::Runner;
pub use self::scope::DiskScope;
pub use self::seed_run::{Difference, SeedRun, fingerprint};
pub use self::subject::{Budgets, CoarseWay, Strategies, Subject};
pub use self::watchdog::{report_progress, reported_progress};
