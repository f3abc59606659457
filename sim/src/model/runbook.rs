//! What the operator of a cluster of real programs may do: the actions, upgrades and spares of its file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use afterimage_engine::NodeId;
use serde::Deserialize;

use crate::model::member::interned;

/// A *program* is a number that [`Guest::choose_program`](super::programs::Guest::choose_program) takes.
#[derive(Debug, Default)]
pub struct Runbook {
    pub actions: Vec<RunbookAction>,
    /// The second program of each node that has one.
    pub upgrades: BTreeMap<NodeId, usize>,
    /// The nodes that begin switched off.
    pub spares: BTreeSet<NodeId>,
}

impl Runbook {
    pub fn action(&self, name: &ActionName) -> Option<&RunbookAction> {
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

/// It is a word of a plan, and a part of a name in reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActionName(String);

impl ActionName {
    pub const ALLOWED: &str = "1 to 32 of a-z, 0-9, - and _";

    /// The kind of fault under which a run counts the action's successes.
    pub(crate) fn observed(&self) -> &'static str {
        interned(&format!("action-{self}"))
    }
}

impl FromStr for ActionName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
        let is_valid = (1..=32).contains(&text.len()) && text.chars().all(is_allowed);
        is_valid.then(|| ActionName(text.to_owned())).ok_or(())
    }
}

impl fmt::Display for ActionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
