//! Stories: well-known problems of consensus, such as figure 8 of the Raft paper. Each is a plan
//! for a cluster, written by hand, that can be run by name.
//!
//! A story has the same course with any seed: the seed only decides the latencies and what the
//! clients do. The tests check this. A skipped step means that the story did not go as planned.

use crate::plan::{NamedPlan, named_plans};

pub const STORIES: &[NamedPlan] = named_plans![in ".":
    "figure-8",
    "deposed-leader",
    "missed-purge",
    "leader-crash-before-sync",
    "save-during-transfer",
    "crash-in-install",
    "leader-disk-full",
    "corrupt-follower",
    "late-answer",
];

/// The story with this name.
pub fn find(name: &str) -> Option<&'static NamedPlan> {
    STORIES.iter().find(|story| story.name == name)
}
