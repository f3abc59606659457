//! The data that all stages share: a plan, the records of its run, the rules, and the outcome.
//!
//! The types that this file lists are not part of the API, so they can change. The public modules
//! export released types of the same names, from `compat`.

pub(crate) mod blame;
mod contents;
pub mod fault_model;
pub(crate) mod idle_steps;
pub mod kv;
pub mod member;
pub(crate) mod memory;
pub mod mutants;
pub(crate) mod outcome;
pub mod plan;
pub(crate) mod protocol;
pub(crate) mod reached;
pub mod report;
pub(crate) mod rule;
pub(crate) mod run_options;
pub(crate) mod step_note;
pub(crate) mod story;
pub mod trace;
pub(crate) mod user_files;
pub mod verdict;
pub(crate) mod walkthrough;

pub use self::outcome::{Finding, Outcome};
pub use self::plan::action::{Action, Side, Target};
pub use self::plan::definition::{ClusterSource, Plan, Step};
pub use self::plan::stored::StoredPlan;
pub use self::rule::RuleId;
