//! Decides whether a cluster must recover although no majority of its members is sound. It must if
//! the faults have left a copy of each entry, and a majority knows which entries it has lost.

use std::collections::BTreeSet;

use afterimage_engine::repair::Position;
use afterimage_engine::{Index, NodeId};

use crate::check::ClusterModel;

/// What all disks together have intact.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// The end of the newest snapshot.
    pub covered: Index,
    pub entries: BTreeSet<Position>,
}

#[derive(Debug, Default)]
pub(crate) struct Survivors {
    has_lost_entries: bool,
    /// Some entries are left only in the state machine of a running member.
    needs_memory: bool,
    /// The members that can't be expected to know where their logs ended.
    without_identities: BTreeSet<NodeId>,
    /// Snapshots that are damaged or gone, by their member and their end.
    pub bad_snapshots: BTreeSet<(NodeId, Index)>,
}

impl Survivors {
    /// Takes the state before and after a fault. The member that it has hit has applied up to
    /// `in_memory`.
    pub fn compare(&mut self, before: &Held, after: &Held, in_memory: Index) {
        let gone = before.entries.difference(&after.entries).map(|at| at.index);
        let indexes = BTreeSet::from_iter(after.entries.iter().map(|at| at.index));
        let uncovered = (after.covered.0 + 1..=before.covered.0).map(Index);
        let last = gone
            .chain(uncovered.filter(|it| !indexes.contains(it)))
            .max();
        if let Some(last) = last.filter(|last| *last > after.covered) {
            self.has_lost_entries |= last > in_memory;
            self.needs_memory = true;
        }
    }

    pub fn lose_identities(&mut self, id: NodeId) {
        self.without_identities.insert(id);
    }

    pub(super) fn lose_unknown_entries(&mut self) {
        self.has_lost_entries = true;
    }

    pub(super) fn lose_memory(&mut self) {
        self.has_lost_entries |= self.needs_memory;
    }

    pub fn are_enough(&self, model: &ClusterModel) -> bool {
        !self.has_lost_entries && model.is_quorum(|id| !self.without_identities.contains(&id))
    }
}
