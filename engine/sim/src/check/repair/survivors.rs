//! Decides whether a cluster must recover although no majority of its members is sound. It must if
//! the faults have left a copy of each entry, and a majority knows which entries it has lost.
//!
//! Only what a fault destroys counts as lost, never what a member deletes.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::repair::Position;
use afterimage_engine::{Index, NodeId, Term};
use afterimage_sim::check::ClusterModel;
use afterimage_sim::check::model::is_majority;

/// What the members' disks together have intact.
#[derive(Debug, Clone, Default)]
pub(crate) struct Held {
    /// The end of the newest snapshot.
    pub covered: Position,
    pub entries: BTreeSet<Position>,
    /// The newest term that any of them has stored.
    pub term: Term,
}

impl Held {
    /// After an unnoticed loss, a snapshot of an older term can pass the index of an entry. That
    /// entry is still missed, unless no member knows of its term.
    fn has(&self, entry: &Position) -> bool {
        let is_later = self.covered.term < entry.term && entry.term <= self.term;
        (entry.index <= self.covered.index && !is_later) || self.entries.contains(entry)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Survivors {
    /// For each term, the entry before its first one. So all logs form a tree.
    forks: BTreeMap<Term, Position>,
    /// The entries whose last copy a fault has destroyed.
    lost: BTreeSet<Position>,
    /// Those that are left only in the state machine of a running member, by that member.
    in_memory: BTreeMap<NodeId, BTreeSet<Position>>,
    /// The members that can't be expected to know where their logs ended.
    pub without_identities: BTreeSet<NodeId>,
    /// Snapshots that are damaged or gone, by their member and their end.
    pub bad_snapshots: BTreeSet<(NodeId, Index)>,
}

impl Survivors {
    pub(super) fn appends(&mut self, term: Term, before: Position) {
        if before.term < term {
            self.forks.entry(term).or_insert(before);
        }
    }

    /// The log that ends at `last`, from its end to its start.
    fn log_up_to(&self, last: Position) -> impl Iterator<Item = Position> {
        let before = |entry: &Position| match self.forks.get(&entry.term) {
            Some(fork) if fork.index.next() == entry.index => Some(*fork),
            _ => Some(Position::new(
                entry.term,
                Index(entry.index.0.checked_sub(1)?),
            )),
        };
        std::iter::successors(Some(last), before).take_while(|entry| entry.index > Index(0))
    }

    /// Takes the state before and after a fault. The member that it has hit has applied up to
    /// `applied`.
    pub fn compare(&mut self, before: &Held, after: &Held, (id, applied): (NodeId, Index)) {
        self.lost.retain(|entry| !before.has(entry));
        let had = self
            .log_up_to(before.covered)
            .chain(before.entries.iter().copied());
        let (in_memory, lost): (Vec<_>, Vec<_>) = had
            .filter(|entry| !after.has(entry))
            .partition(|entry| entry.index <= applied);
        self.lost.extend(lost);
        self.in_memory.entry(id).or_default().extend(in_memory);
    }

    /// A disk has dropped writes, and its log should reach `had`. These entries were never on it, so
    /// `compare` has not missed them.
    pub(super) fn lose_unwritten(&mut self, had: Position, held: &Held) {
        let lost = Vec::from_iter(self.log_up_to(had).filter(|entry| !held.has(entry)));
        self.lost.extend(lost);
    }

    pub(super) fn saves_snapshot(&mut self, id: NodeId, last: Index) {
        self.bad_snapshots.remove(&(id, last));
        for entries in self.in_memory.values_mut() {
            entries.retain(|entry| entry.index > last);
        }
    }

    pub(super) fn lose_memory(&mut self, id: NodeId) {
        self.lost
            .extend(self.in_memory.remove(&id).unwrap_or_default());
    }

    /// For a committed log. Every snapshot is of that log, so its index says what it covers.
    pub(super) fn first_missing(&self, last: Position, held: &Held) -> Option<Index> {
        let missing = (self.log_up_to(last))
            .filter(|entry| entry.index > held.covered.index && !held.entries.contains(entry));
        missing.last().map(|entry| entry.index)
    }

    /// Whether the highest log lacks an entry. A lost entry of a lower branch blocks no election.
    pub fn lack_an_entry(&self, held: &Held) -> bool {
        self.first_lacked(held).is_some()
    }

    /// The first such entry, committed or not.
    pub fn first_lacked(&self, held: &Held) -> Option<Index> {
        let is_lacked = |entry: &Position| self.lost.contains(entry) && !held.has(entry);
        let lacked = self.highest_log(held).filter(is_lacked);
        lacked.last().map(|entry| entry.index)
    }

    /// Whether these members are a quorum for the highest log, which the others must fetch. Its last
    /// change of members may be known only to damaged ones.
    pub fn can_elect(
        &self,
        held: &Held,
        model: &ClusterModel,
        belongs: impl Fn(NodeId) -> bool,
    ) -> bool {
        let committed_at = model.members.as_ref().map(|(at, _)| *at);
        let mut pending = model.nodes.values().filter_map(|node| {
            let (at, members) = node.membership.as_ref()?;
            let change = Position::new(node.store.term(*at)?, *at);
            (Some(*at) > committed_at && self.highest_log(held).any(|it| it == change))
                .then_some(members)
        });
        model.is_quorum(&belongs) && pending.all(|members| is_majority(members, &belongs))
    }

    fn highest_log(&self, held: &Held) -> impl Iterator<Item = Position> {
        let ends = [
            self.lost.iter().rfind(|entry| !held.has(entry)),
            held.entries.last(),
        ];
        let highest = ends
            .into_iter()
            .flatten()
            .fold(held.covered, |a, b| a.max(*b));
        self.log_up_to(highest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at((term, index): (u64, u64)) -> Position {
        Position::new(Term(term), Index(index))
    }

    fn held(covered: (u64, u64), entries: &[(u64, u64)]) -> Held {
        Held {
            covered: at(covered),
            entries: entries.iter().copied().map(at).collect(),
            term: Term(3),
        }
    }

    /// Term 2 begins after 1/2, so 1/3 is a dead tail, unless term 3 continues it.
    fn after_fault(after: &Held, applied: u64) -> Survivors {
        let mut survivors = Survivors::default();
        survivors.appends(Term(1), at((0, 0)));
        survivors.appends(Term(2), at((1, 2)));
        survivors.appends(Term(3), at((1, 4)));
        let before = held((1, 2), &[(1, 3), (2, 3), (2, 4)]);
        survivors.compare(&before, after, (NodeId(1), Index(applied)));
        survivors
    }

    #[test]
    fn only_an_entry_of_the_highest_log_can_be_missing() {
        for (after, is_missing) in [
            (held((1, 2), &[(2, 3), (2, 4)]), false),
            (held((1, 2), &[(1, 3), (2, 4)]), true),
            (held((1, 2), &[(1, 3), (2, 3)]), true),
            (held((1, 4), &[]), true),
            (held((2, 4), &[]), false),
            (held((1, 4), &[(3, 5)]), false),
            (held((0, 0), &[(1, 2), (2, 3), (2, 4)]), true),
            (held((0, 0), &[(1, 1), (1, 2), (2, 3), (2, 4)]), false),
        ] {
            assert_eq!(
                after_fault(&after, 0).lack_an_entry(&after),
                is_missing,
                "{after:?}"
            );
        }
    }

    #[test]
    fn only_a_fault_explains_a_shorter_log() {
        let (whole, short) = (held((1, 2), &[(2, 3), (2, 4)]), held((1, 2), &[]));
        assert_eq!(after_fault(&short, 0).first_lacked(&short), Some(Index(3)));
        assert_eq!(
            after_fault(&whole, 0).first_lacked(&held((1, 2), &[(2, 3)])),
            None
        );
    }

    #[test]
    fn an_older_snapshot_replaces_only_the_entries_of_a_forgotten_term() {
        let survivors = after_fault(&held((1, 2), &[]), 0);
        let mut later = held((1, 4), &[]);
        for (term, is_missing) in [(1, false), (2, true)] {
            later.term = Term(term);
            assert_eq!(survivors.lack_an_entry(&later), is_missing);
        }
    }

    #[test]
    fn an_applied_entry_is_lost_with_the_process_that_has_applied_it() {
        let after = held((0, 0), &[(2, 3), (2, 4)]);
        let mut survivors = after_fault(&after, 2);
        survivors.lose_memory(NodeId(2));
        assert!(!survivors.lack_an_entry(&after));
        survivors.lose_memory(NodeId(1));
        assert!(survivors.lack_an_entry(&after));
        assert!(!survivors.lack_an_entry(&held((2, 3), &[(2, 4)])));
    }
}
