//! Stories: well-known problems of consensus, such as figure 8 of the Raft paper. Each is a
//! hand-written fault plan for a cluster, in a file of this folder, and can be run by name.
//!
//! A story takes the same course with any seed, which decides only the latencies and the clients'
//! requests. `sim/tests/stories.rs` checks this. If a step is skipped, the story went off course.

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
