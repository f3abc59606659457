//! Plans that are written by hand, built into the program, and run by name. To add one, put its
//! file into `engine/sim/plans/stories` or `engine/sim/plans/workloads`, and its name into the list here.

use afterimage_disk::explore::Level;
use afterimage_sim::plan::{Plan, STORE};

#[derive(Debug, Clone, Copy)]
pub struct NamedPlan {
    pub name: &'static str,
    text: &'static str,
}

/// The plans in the files `engine/sim/plans/FOLDER/NAME.plan`.
macro_rules! named_plans {
    (in $folder:literal: $($name:literal,)*) => {
        &[$(NamedPlan {
            name: $name,
            text: include_str!(concat!("../plans/", $folder, "/", $name, ".plan")),
        }),*]
    };
}

/// Well-known problems of consensus, such as figure 8 of the Raft paper, as faults of a cluster.
///
/// A story takes the same course with any seed, which decides only the latencies and the clients'
/// requests. `sim/tests/stories.rs` checks this. If a step is skipped, the story went off course.
pub const STORIES: &[NamedPlan] = named_plans![in "stories":
    "figure-8",
    "deposed-leader",
    "missed-purge",
    "leader-crash-before-sync",
    "save-during-transfer",
    "crash-in-install",
    "leader-disk-full",
    "corrupt-follower",
    "late-answer",
    "abandoned-snapshot",
    "stale-read",
    "missed-repair",
    "dropped-piece",
    "failed-install",
    "failed-save",
    "second-sender",
    "late-read",
];

/// The plans for one store that `afterimage explore` crashes at every file operation, in the order
/// in which it takes them.
pub const WORKLOADS: &[NamedPlan] = named_plans![in "workloads":
    "append",
    "group",
    "roll",
    "direct",
    "unsynced",
    "unsynced-cut",
    "unsynced-group",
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
    "salvage",
    "salvage-snapshot",
    "salvage-votes",
];

impl NamedPlan {
    pub fn story(name: &str) -> Option<&'static NamedPlan> {
        STORIES.iter().find(|story| story.name == name)
    }

    pub fn workload(name: &str) -> Option<&'static NamedPlan> {
        WORKLOADS.iter().find(|workload| workload.name == name)
    }

    /// Parses the text. It is built in, so a syntax error is a bug and panics.
    pub fn plan(&self) -> Plan {
        match self.text.parse() {
            Ok(plan) => plan,
            Err(e) => unreachable!("{}: {e}", self.name),
        }
    }

    /// A workload's plan for the store of `Store::open`. `None` if it damages the disk, after which
    /// only a member's store opens.
    pub fn plain_plan(&self) -> Option<Plan> {
        let plan = self.plan();
        (!plan.damages_its_store()).then(|| Plan {
            scenario: STORE.to_owned(),
            ..plan
        })
    }

    /// What it is about: the comment at the beginning of its text.
    pub fn about(&self) -> String {
        let lines = self.text.lines().map_while(|line| line.strip_prefix("# "));
        lines.collect::<Vec<_>>().join(" ")
    }

    /// The most thorough level (the most disk states per power cut) to use for this workload.
    pub fn level_max(&self) -> Level {
        match self.name {
            // Higher levels would take too long, because too many writes are pending.
            "replica-life" => Level::TwoFlips,
            _ => Level::All,
        }
    }
}
