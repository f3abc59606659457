//! The abstract states that a run has reached, from which a search goes on. `execute/states.rs` finds them.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::NodeId;

/// Two hashes: that of the kind of event, and that of everything.
pub(crate) type State = (u64, u64);

/// The kind of the states that stand for the engine's defensive branches.
pub(crate) const BRANCHES: u64 = 1;
/// The kind of the states that stand for two such branches that one member has taken in a row.
pub(crate) const BRANCH_PAIRS: u64 = 2;

/// What one run has reached.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reached {
    /// Each with the first time that it was.
    pub states: BTreeMap<State, Moment>,
    pub messages: BTreeSet<&'static str>,
}

/// A point of a run, from which another plan can go on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    /// The records up to here: what it costs to get here again.
    pub events: u64,
    /// The number of steps that led here, and the time as a step would give it.
    pub steps: usize,
    pub at_ms: u64,
    pub node: NodeId,
}
