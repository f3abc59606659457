//! Where each term of a log begins, and which leader wrote it. Unlike the log, this outlasts a purge.
//!
//! A term has one leader only as long as no disk forgets a vote. So a leader's blank entry has a
//! *nonce*, the random number of its incarnation. An index, a term and a nonce identify an entry and
//! all before it, whatever happens to the disks.

use crate::entry::{Entry, EntryKind, EntryRef};
use crate::ids::{Index, Term};
use crate::repair::Position;
use crate::rule::rule;

/// A member keeps this many of the terms that its snapshot covers, so that the list fits in a message.
const COVERED_TERMS_MAX: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct TermStart {
    /// The first entry that is known to be of this term.
    pub first: Index,
    /// 0: the terms from `first` on are forgotten. See [`History::has_forgotten`].
    pub term: Term,
    /// 0: unknown, because an older version has written the blank entry or the snapshot.
    pub nonce: u64,
}

impl TermStart {
    /// `None` unless this is the first entry of its term, and has a nonce.
    pub fn of_blank(entry: EntryRef<'_>) -> Option<Self> {
        let (EntryKind::Blank, [prev_term, nonce, ..]) = (entry.kind, entry.data.as_chunks().0)
        else {
            return None;
        };
        let start = TermStart {
            first: entry.index,
            term: entry.term,
            nonce: u64::from_le_bytes(*nonce),
        };
        (u64::from_le_bytes(*prev_term) != entry.term.0).then_some(start)
    }
}

/// The data of a blank entry. `repair/survey.rs` reads the term.
pub(super) fn blank_data(prev_term: Term, nonce: u64) -> Vec<u8> {
    [prev_term.0.to_le_bytes(), nonce.to_le_bytes()].concat()
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// By index. Nothing is known before the first.
    pub starts: Vec<TermStart>,
    pub last: Index,
}

impl History {
    /// That of a snapshot that ends at `end`, and has stored `starts`.
    pub fn of_snapshot(end: Position, starts: &[TermStart]) -> Self {
        let Position { term, index: last } = end;
        let fits = starts
            .last()
            .is_some_and(|it| it.term == term && it.first <= last);
        let starts = if fits && rule!(SnapshotsKeepTheirTerms) {
            starts.to_vec()
        } else {
            Vec::from_iter((last > Index(0)).then_some(TermStart {
                first: last,
                term,
                nonce: 0,
            }))
        };
        History { starts, last }
    }

    /// Replaces the part that `covered` describes.
    pub fn begin_with(&mut self, covered: History) {
        self.starts
            .splice(..self.count_upto(covered.last), covered.starts);
    }

    /// The entries replace those from their first index on.
    pub fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            if entry.index <= self.last {
                self.truncate_suffix(entry.index);
            }
            if self.starts.last().is_none_or(|it| it.term != entry.term) {
                let (first, term) = (entry.index, entry.term);
                let nonce = TermStart::of_blank(entry.into()).map_or(0, |it| it.nonce);
                self.starts.push(TermStart { first, term, nonce });
            }
            self.last = entry.index;
        }
    }

    pub fn truncate_suffix(&mut self, from: Index) {
        self.starts.truncate(self.count_upto(from.prev()));
        self.last = from.prev();
    }

    pub fn snapshot_saved(&mut self, last: Index) {
        let surplus = self.count_upto(last).saturating_sub(COVERED_TERMS_MAX);
        let forgotten = (surplus > 0).then_some(TermStart {
            first: Index(1),
            term: Term(0),
            nonce: 0,
        });
        self.starts.splice(..surplus, forgotten);
    }

    /// The number of starts at or before `index`.
    pub fn count_upto(&self, index: Index) -> usize {
        self.starts.partition_point(|it| it.first <= index)
    }

    /// `None` if it is unknown.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        let start = self.starts[..self.count_upto(index)].last()?;
        (start.term > Term(0) && index <= self.last).then_some(start.term)
    }

    /// Whether the entry's term was dropped: beyond [`COVERED_TERMS_MAX`], or by release 0.1.3.
    pub fn has_forgotten(&self, index: Index) -> bool {
        self.starts[..self.count_upto(index)]
            .last()
            .is_some_and(|it| it.term == Term(0))
    }

    /// The start of the term, and its last index.
    pub fn find(&self, term: Term) -> Option<(TermStart, Index)> {
        let at = (self.starts.iter()).rposition(|it| (Term(1)..=term).contains(&it.term))?;
        let last = self
            .starts
            .get(at + 1)
            .map_or(self.last, |next| next.first.prev());
        (self.starts[at].term == term).then_some((self.starts[at], last))
    }

    /// Whether it has as many terms as a snapshot keeps.
    pub fn is_full(&self) -> bool {
        self.starts.len() > COVERED_TERMS_MAX
    }

    /// The terms of the entries from `first` to `last`.
    pub fn between(&self, first: Index, last: Index) -> History {
        let from = self.count_upto(first.min(last)).saturating_sub(1);
        let starts = self.starts[from..self.count_upto(last)].to_vec();
        History { starts, last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Term `n` has the entries `2n - 1` and `2n`.
    fn with_terms(count: u64) -> History {
        let entry = |index: u64| Entry::command(Index(index), Term(index.div_ceil(2)), []);
        let mut history = History::default();
        history.append(&Vec::from_iter((1..=2 * count).map(entry)));
        history
    }

    #[test]
    fn a_part_has_the_terms_of_its_entries() {
        let all = with_terms(20);
        for last in 1..=40 {
            for first in 0..=last {
                let part = all.between(Index(first), Index(last));
                for index in 1..=41_u64 {
                    let is_kept = index.div_ceil(2) >= first.div_ceil(2) && index <= last;
                    let term = is_kept.then_some(Term(index.div_ceil(2)));
                    assert_eq!(part.term_at(Index(index)), term);
                }
            }
        }
    }

    #[test]
    fn only_the_oldest_of_too_many_covered_terms_are_forgotten() {
        let mut history = with_terms(70_000);
        history.snapshot_saved(Index(2 * 65_536));
        assert_eq!(history, with_terms(70_000));
        history.snapshot_saved(Index(2 * 65_540));
        assert!(history.has_forgotten(Index(8)));
        assert_eq!(history.term_at(Index(9)), Some(Term(5)));
    }
}
