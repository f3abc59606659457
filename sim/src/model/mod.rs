//! The data that all stages share: a plan, the records of its run, the rules, and the outcome.

pub mod fault_model;
pub(crate) mod idle_steps;
pub mod kv;
pub mod member;
pub(crate) mod memory;
pub mod mutants;

pub mod plan;
pub mod protocol;
pub(crate) mod reached;
pub mod report;
pub(crate) mod rule;
pub mod run;
pub(crate) mod step_note;
pub(crate) mod story;
pub mod trace;
pub mod user_files;
pub mod verdict;
pub mod walkthrough;

pub use self::plan::action::{Action, Side, Target};
pub use self::plan::definition::{Plan, Step};
pub use self::plan::seed_file::SeedFile;
pub use self::report::{Finding, RunReport};
pub use self::rule::RuleId;
