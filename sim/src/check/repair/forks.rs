//! Outside the fault model, members can commit different entries at one index. One promise remains:
//! no member joins two such histories, or gives up the one that it has applied.
//!
//! The checker builds the tree of all entries from their contents, as their leaders append them.

use std::collections::BTreeMap;

use afterimage_engine::repair::Position;
use afterimage_engine::{EntryId, Event, Index, NodeId, SnapshotMeta, Term};

use super::witness::SAVES_UNTIL_DURABLE;
use crate::trace::Contents;

/// An entry's position and fingerprint.
type Key = (Position, u32);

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
    /// The last entry of each term that any member has committed.
    commits: BTreeMap<Term, Index>,
    /// The run has left the fault model. Until then, the other checkers demand more.
    pub is_watched: bool,
    /// The first member that has broken the promise, and what it has done.
    pub offence: Option<(NodeId, String)>,
}

/// Each part is `None` if it is unknown.
#[derive(Clone, Default)]
struct Branch {
    log_end: Option<Key>,
    applied: Option<Key>,
    /// The end of the log of the member whose piece of a snapshot it has taken last.
    snapshot_source: Option<Key>,
    /// The last entry that the member knows to be committed: now, and at each of its last saves.
    committed: [Option<Key>; 1 + SAVES_UNTIL_DURABLE as usize],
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

    /// Whether a term has had two leaders, or a leader has lacked a committed entry.
    pub fn has_any(&self) -> bool {
        let all = self.parents.iter();
        let firsts = all.filter(|(it, parent)| parent.is_none_or(|p| p.0.term != it.0.term));
        let firsts = Vec::from_iter(firsts.map(|(it, _)| *it));
        let lacks_commit = |first: &Key| {
            let earlier = self.commits.range(..first.0.term);
            (earlier.flat_map(|(term, index)| self.entries_at(*term, *index)))
                .any(|it| self.are_apart(it, *first))
        };
        firsts.windows(2).any(|it| it[0].0.term == it[1].0.term) || firsts.iter().any(lacks_commit)
    }

    /// Whether no log can have both entries.
    fn are_apart(&self, one: Key, other: Key) -> bool {
        let (earlier, later) = if one.0.index < other.0.index {
            (one, other)
        } else {
            (other, one)
        };
        let mut log = std::iter::successors(Some(later), |it| *self.parents.get(it)?);
        log.find(|it| it.0.index <= earlier.0.index)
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

    pub(super) fn boots(&mut self, id: NodeId) {
        let branch = self.members.entry(id).or_default();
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
        let branch = self.members.entry(id).or_default();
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
                let end = &mut self.members.entry(id).or_default().log_end;
                for entry in entries.iter().map(key) {
                    self.parents.entry(entry).or_insert(end.replace(entry));
                }
            }
            Event::SnapshotInstalled {
                meta,
                kept_suffix: false,
            } => {
                let end = only(self.received_at(id, meta));
                self.members.entry(id).or_default().log_end = end;
            }
            Event::Restored {
                last_index,
                last_term,
            } => {
                self.applies(id, self.only_entry_at(*last_term, *last_index));
            }
            Event::Committed { index, term } => {
                let last = self.commits.entry(*term).or_default();
                *last = (*last).max(*index);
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
            assert_eq!(forks.has_any(), is_fork);
        }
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
