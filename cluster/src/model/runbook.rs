//! What the operator of a cluster of real programs may do: the actions, upgrades and spares of its file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use afterimage_host::NodeId;
use afterimage_sim::plan::ActionName;
use serde::Deserialize;

/// A *program* is an index into the runbook's commands, which the cluster file has.
#[derive(Debug, Default)]
pub struct Runbook {
    pub actions: Vec<Arc<RunbookAction>>,
    /// The second program of each node that has one.
    pub upgrades: BTreeMap<NodeId, usize>,
    /// The program for only the first start, of each node that has one.
    pub first_programs: BTreeMap<NodeId, usize>,
    /// The nodes that begin switched off.
    pub spares: BTreeSet<NodeId>,
}

impl Runbook {
    pub fn action(&self, name: &ActionName) -> Option<&Arc<RunbookAction>> {
        self.actions.iter().find(|action| action.name == *name)
    }
}

#[derive(Debug)]
pub struct RunbookAction {
    pub name: ActionName,
    pub target: ActionTarget,
    /// For one attempt of a command.
    pub timeout_ms: u64,
    pub steps: Vec<ActionStep>,
}

impl RunbookAction {
    pub fn needs_spare(&self) -> bool {
        self.target == ActionTarget::Spare
    }

    pub fn stops_target(&self) -> bool {
        self.steps.contains(&ActionStep::Stop)
    }

    /// By how much it changes the number of nodes that are switched on.
    pub fn growth(&self) -> i32 {
        let change = |step: &ActionStep| match step {
            ActionStep::Start => 1,
            ActionStep::Stop => -1,
            ActionStep::Wipe | ActionStep::Run { .. } => 0,
        };
        self.steps.iter().map(change).sum()
    }
}

/// The nodes among which a plan's `any` chooses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActionTarget {
    /// Any node that is switched on.
    #[default]
    Any,
    Leader,
    Follower,
    /// Any node that is switched off.
    Spare,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ActionStep {
    Stop,
    Wipe,
    Start,
    /// Repeats a command until it exits with 0.
    Run {
        /// Its program for each target.
        programs: BTreeMap<NodeId, usize>,
        /// It runs on the target's machine and disk, and not on the operator's.
        is_on_target: bool,
        /// The command may make the target exit.
        may_exit: bool,
    },
}
