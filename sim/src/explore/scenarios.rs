//! The workloads that `afterimage explore` crashes at every file operation. Each is a plan for one
//! store. To add one, put its file into the folder `scenarios` and its name into the list below.

use super::Level;
use crate::plan::{NamedPlan, named_plans};

pub type Scenario = NamedPlan;

/// In the order in which they are explored when none is named.
pub const SCENARIOS: &[Scenario] = named_plans![in "scenarios":
    "append",
    "group",
    "roll",
    "direct",
    "unsynced",
    "unsynced-cut",
    "truncate",
    "truncate-across",
    "snapshot",
    "install-gap",
    "install-keep",
    "save-meets-install",
    "purge-reader",
    "purge-truncated",
    "hard-state",
    "commit-hint",
    "prepared",
    "disk-full",
    "failed-sync",
    "reuse",
    "standard",
    "replica-life",
];

/// The scenario with this name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// The most thorough level (the most disk states per power cut) to use for this workload.
    pub fn level_max(&self) -> Level {
        match self.name {
            // Higher levels would take too long, because too many writes are pending.
            "replica-life" => Level::TwoFlips,
            _ => Level::All,
        }
    }
}
