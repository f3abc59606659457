//! Carries out plans: on a cluster, whose members are in `protocol` and all else in `world`,
//! or on one store in `single`. The runner chooses.

pub(crate) mod abort;
mod ambient;
pub(crate) mod caught;
pub mod driver;
pub(crate) mod engine;
mod env;
pub mod explore;
pub mod pool;
mod protocol;
pub(crate) mod recorder;
mod recovery_probe;
mod runner;
mod scope;
mod seed_run;
pub mod single;
pub(crate) mod states;
pub(crate) mod subject;
pub(crate) mod watchdog;
pub mod world;

pub use self::abort::{note_failure, set_program_name};
pub use self::caught::is_caught;
pub use self::recorder::Recorder;
pub use self::runner::Runner;
pub use self::seed_run::{Difference, SeedRun, fingerprint};
pub use self::subject::{Budgets, CoarseWay, ExternalSubject, Strategies};
pub use self::watchdog::report_progress;
