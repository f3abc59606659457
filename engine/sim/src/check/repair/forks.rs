//! Outside the fault model, members can commit different entries at one index. One promise remains:
//! no member joins two such histories, or gives up the one that it has applied.
//!
//! The checker builds the tree of all entries from their contents, as their leaders append them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use afterimage_engine::repair::Position;
use afterimage_engine::{EntryId, Event, Index, NodeId, SnapshotMeta, Term};
use afterimage_sim::trace::Contents;

use super::witness::SAVES_UNTIL_DURABLE;

/// An entry's position and fingerprint.
pub(super) type Key = (Position, u32);

fn key(entry: &EntryId) -> Key {
    (Position::new(entry.term, entry.index), entry.fingerprint)
}

fn only(mut entries: impl Iterator<Item = Key>) -> Option<Key> {
    entries.next().filter(|_| entries.next().is_none())
}

#[derive(Clone, Default)]
pub(crate) struct Forks {
    /// Each entry, and the one before it in its leader's log, if that is known.
    parents: BTreeMap<Key, Option<Key>>,
    members: BTreeMap<NodeId, Branch>,
    /// The entries that any member has committed.
    commits: BTreeSet<Key>,
    /// The run has left the fault model. Until then, the other checkers demand more.
    pub is_watched: bool,
    /// The first member that has broken the promise, and what it has done.
    pub offence: Option<(NodeId, String)>,
}

/// Each part is `None` if it is unknown.
#[derive(Clone, Default)]
struct Branch {
    log_end: Option<Key>,
    /// The ends of the other logs that the member may have had, each with the incarnation.
    other_ends: Vec<(u64, Key)>,
    incarnation: u64,
    applied: Option<Key>,
    /// The end of the log of the member whose piece of a snapshot it has taken last.
    snapshot_source: Option<Key>,
    /// The last entry that the member knows to be committed: now, and at each of its last saves.
    committed: [Option<Key>; 1 + SAVES_UNTIL_DURABLE as usize],
}

impl Branch {
    fn may_have_had(&mut self, ends: impl IntoIterator<Item = Key>) {
        let incarnation = self.incarnation;
        self.other_ends
            .extend(ends.into_iter().map(|end| (incarnation, end)));
    }
}

impl Forks {
    pub(super) fn was_appended(&self, entry: &EntryId) -> bool {
        self.parents.contains_key(&key(entry))
    }

    fn entries_at(&self, term: Term, index: Index) -> impl Iterator<Item = Key> {
        let at = Position::new(term, index);
        self.parents
            .range((at, 0)..=(at, u32::MAX))
            .map(|(key, _)| *key)
    }

    /// A snapshot names only the position of its last entry.
    fn only_entry_at(&self, term: Term, index: Index) -> Option<Key> {
        only(self.entries_at(term, index))
    }

    /// The entries at this position that can end the snapshot which the member has received.
    fn received_at(&self, id: NodeId, meta: &SnapshotMeta) -> impl Iterator<Item = Key> {
        let source = self.members.get(&id).and_then(|it| it.snapshot_source);
        let is_clear = self
            .only_entry_at(meta.last_term, meta.last_index)
            .is_some();
        (self.entries_at(meta.last_term, meta.last_index))
            .filter(move |end| is_clear || !source.is_some_and(|it| self.are_apart(*end, it)))
    }

    pub(super) fn takes_piece(&mut self, id: NodeId, from: NodeId) {
        let source = self.members.get(&from).and_then(|it| it.log_end);
        self.members.entry(id).or_default().snapshot_source = source;
    }

    /// The end of each log that the member may have had in one of these incarnations.
    pub(super) fn ends_of(&self, id: NodeId, incarnations: RangeInclusive<u64>) -> BTreeSet<Key> {
        let Some(branch) = self.members.get(&id) else {
            return BTreeSet::new();
        };
        let present = branch.log_end.map(|end| (branch.incarnation, end));
        (branch.other_ends.iter().chain(&present))
            .filter(|(incarnation, _)| incarnations.contains(incarnation))
            .map(|(_, end)| *end)
            .collect()
    }

    /// Whether Raft can't have produced both logs: a term has two first entries, or one log lacks a
    /// committed entry of the other and is no dead tail. It may be so if a part of a log is unknown.
    pub(super) fn may_contradict(&self, one: Key, other: Key) -> bool {
        let extends = |end, start| self.log_up_to(end).any(|entry| entry == start);
        if extends(one, other) || extends(other, one) {
            return false;
        }
        let [one, other] = [one, other].map(|end| {
            let mut log = Vec::from_iter(self.log_up_to(end));
            log.reverse();
            log
        });
        if one[0].0.index > Index(1) || other[0].0.index > Index(1) {
            return true;
        }
        let shared = one.iter().zip(&other).take_while(|(a, b)| a == b).count();
        let (one, other) = (&one[shared..], &other[shared..]);
        let lacks_commit = |log: &[Key], entry: &Key| {
            let is_dead_tail =
                !self.commits.contains(&log[0]) && log[log.len() - 1].0.term < entry.0.term;
            self.commits.contains(entry) && !is_dead_tail
        };
        let terms = BTreeSet::from_iter(one.iter().map(|entry| entry.0.term));
        other.iter().any(|entry| terms.contains(&entry.0.term))
            || lacks_commit(one, &other[0])
            || lacks_commit(other, &one[0])
    }

    /// From the last entry to the first that is known.
    fn log_up_to(&self, end: Key) -> impl Iterator<Item = Key> {
        std::iter::successors(Some(end), |entry| *self.parents.get(entry)?)
    }

    /// Whether no log can have both entries.
    fn are_apart(&self, one: Key, other: Key) -> bool {
        let (earlier, later) = if one.0.index < other.0.index {
            (one, other)
        } else {
            (other, one)
        };
        self.log_up_to(later)
            .find(|it| it.0.index <= earlier.0.index)
            .is_some_and(|it| it != earlier)
    }

    /// Whether the two members know different entries of one index to be committed.
    pub fn have_forked(&self, one: NodeId, other: NodeId) -> bool {
        let committed = |id| self.members.get(&id)?.committed[0];
        (committed(one).zip(committed(other))).is_some_and(|(a, b)| self.are_apart(a, b))
    }

    pub(super) fn saves(&mut self, id: NodeId) {
        let committed = &mut self.members.entry(id).or_default().committed;
        committed.rotate_right(1);
        committed[0] = committed[1];
    }

    pub(super) fn boots(&mut self, id: NodeId, incarnation: u64) {
        let branch = self.members.entry(id).or_default();
        branch.may_have_had(branch.log_end);
        branch.incarnation = incarnation;
        let [newer @ .., durable] = &mut branch.committed;
        newer.fill(*durable);
        branch.applied = None;
    }

    /// `may_forget`: a fault may have taken its file `member`, or the last saves of it.
    pub(super) fn opens(&mut self, id: NodeId, contents: &Contents, may_forget: bool) {
        let covered =
            (contents.snapshot).and_then(|(index, term, _)| self.only_entry_at(term, index));
        let last = contents
            .entries
            .last()
            .filter(|it| it.index >= contents.snapshot_index());
        let end = last.map(key).or(covered);
        let before = self.members.entry(id).or_default().committed[0].filter(|_| !may_forget);
        // Damage excuses only the entries that it has taken.
        let left = before
            .zip(end)
            .filter(|(before, end)| !self.are_apart(*before, *end));
        let unclear = contents.snapshot.filter(|_| end.is_none());
        let candidates = Vec::from_iter(
            unclear
                .into_iter()
                .flat_map(|(index, term, _)| self.entries_at(term, index)),
        );
        let branch = self.members.entry(id).or_default();
        branch.may_have_had(candidates);
        branch
            .committed
            .fill(left.map(|(before, end)| before.min(end)));
        branch.log_end = end;
    }

    pub(super) fn observe(&mut self, id: NodeId, event: &Event) {
        if self.is_watched && self.offence.is_none() {
            self.offence = self.offence_in(id, event).map(|does| (id, does));
        }
        match event {
            Event::Appended { entries } => {
                let branch = self.members.entry(id).or_default();
                for entry in entries.iter().map(key) {
                    let before = branch.log_end.replace(entry);
                    if *self.parents.entry(entry).or_insert(before) != before {
                        branch.may_have_had(before);
                    }
                }
            }
            Event::SnapshotInstalled {
                meta,
                kept_suffix: false,
            } => {
                let candidates = Vec::from_iter(self.received_at(id, meta));
                let branch = self.members.entry(id).or_default();
                branch.may_have_had(branch.log_end);
                branch.log_end = only(candidates.iter().copied());
                branch.may_have_had(candidates);
            }
            Event::Restored {
                last_index,
                last_term,
            } => {
                self.applies(id, self.only_entry_at(*last_term, *last_index));
            }
            Event::Committed { index, .. } => {
                let mut next = self.members.get(&id).and_then(|branch| branch.log_end);
                while let Some(entry) = next
                    && (entry.0.index > *index || self.commits.insert(entry))
                {
                    next = self.parents.get(&entry).copied().flatten();
                }
            }
            Event::Applied { entry } => self.applies(id, Some(key(entry))),
            _ => {}
        }
    }

    fn applies(&mut self, id: NodeId, entry: Option<Key>) {
        let branch = self.members.entry(id).or_default();
        branch.applied = entry;
        branch.committed[0] = branch.committed[0].max(entry);
    }

    fn offence_in(&self, id: NodeId, event: &Event) -> Option<String> {
        let branch = self.members.get(&id)?;
        if let Event::Applied { entry } = event {
            let (entry, before) = (key(entry), branch.applied?);
            let does = || format!("applies {} after {} of another history", entry.0, before.0);
            return self.are_apart(entry, before).then(does);
        }
        let committed = branch.committed[0]?;
        let is_given_up = match event {
            Event::Appended { entries } => self.are_apart(key(entries.last()?), committed),
            Event::SnapshotInstalled { meta, .. } => self
                .received_at(id, meta)
                .all(|end| self.are_apart(end, committed)),
            _ => false,
        };
        is_given_up.then(|| format!("takes a log without {}, which it has applied", committed.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The member's log begins with an entry of this term.
    fn begin(forks: &mut Forks, id: u64, term: u64, fingerprint: u32, is_committed: bool) {
        let (id, index, term) = (NodeId(id), Index(1), Term(term));
        let entry = EntryId {
            index,
            term,
            fingerprint,
        };
        forks.observe(
            id,
            &Event::Appended {
                entries: vec![entry],
            },
        );
        if is_committed {
            forks.observe(id, &Event::Committed { index, term });
            forks.observe(id, &Event::Applied { entry });
        }
    }

    #[test]
    fn a_dead_tail_is_no_fork() {
        for (term, is_committed, is_fork) in [(2, false, false), (2, true, true), (1, false, true)]
        {
            let mut forks = Forks::default();
            begin(&mut forks, 1, 1, 10, is_committed);
            begin(&mut forks, 2, term, 20, false);
            let end = |id| forks.members[&NodeId(id)].log_end.unwrap();
            assert_eq!(forks.may_contradict(end(1), end(2)), is_fork);
            assert!(!forks.may_contradict(end(2), end(2)));
        }
    }

    #[test]
    fn a_fork_must_be_noticed_once_both_members_have_run_for_four_timeouts() {
        use crate::check::repair::RepairCheck;
        use crate::check::repair::aftermath::{ForkView, MetPeer};

        for (own, other, is_due) in [(5, 5, true), (4, 5, false), (5, 4, false)] {
            let mut check = RepairCheck::new(/* timeout_ticks */ 1);
            for (id, ticks) in [(1, own), (2, other)] {
                begin(&mut check.forks, id, 1, id as u32, true);
                check.member(NodeId(id)).telling.ticks = ticks;
            }
            let peer = MetPeer {
                incarnation: 1,
                is_active: true,
            };
            let view = ForkView {
                id: NodeId(1),
                voters: 3,
                named: Vec::new(),
                met: [(NodeId(2), peer)].into(),
            };
            assert_eq!(check.ignored_fork(&view).is_some(), is_due);
        }
    }

    #[test]
    fn a_log_of_unknown_origin_may_contradict_any_but_its_own_prefix() {
        let at = |term, index| (Position::new(Term(term), Index(index)), 0);
        let forks = Forks {
            parents: [
                (at(1, 5), None),
                (at(1, 6), Some(at(1, 5))),
                (at(2, 6), None),
            ]
            .into(),
            ..Forks::default()
        };
        assert!(!forks.may_contradict(at(1, 5), at(1, 6)));
        assert!(!forks.may_contradict(at(1, 6), at(1, 5)));
        assert!(forks.may_contradict(at(1, 6), at(2, 6)));
    }

    #[test]
    fn a_snapshot_is_of_its_senders_history() {
        for (sender, is_offence) in [(2, false), (3, true)] {
            let mut forks = Forks::default();
            for (id, fingerprint) in [(1, 10), (2, 10), (3, 30)] {
                begin(&mut forks, id, 1, fingerprint, true);
            }
            forks.takes_piece(NodeId(1), NodeId(sender));
            let meta = SnapshotMeta {
                last_index: Index(1),
                last_term: Term(1),
                membership: Default::default(),
            };
            let install = Event::SnapshotInstalled {
                meta,
                kept_suffix: false,
            };
            assert_eq!(forks.offence_in(NodeId(1), &install).is_some(), is_offence);
        }
    }
}
