//! Where each term of a log begins, and which leader wrote it. Unlike the log, this outlasts a purge.
//!
//! A term has one leader only as long as no disk forgets a vote. So a leader's blank entry has a
//! *nonce*, the random number of its incarnation. An index, a term and a nonce identify an entry and
//! all before it, whatever happens to the disks.

use std::ops::RangeInclusive;

use crate::entry::{Entry, EntryKind, EntryRef};
use crate::ids::{Index, Term};
use crate::repair::Position;
use crate::rule::rule;

/// An excerpt has this many terms from the wanted index on, and this many of the newest. With a gap
/// before each part, that fills a snapshot's header.
const WANTED_TERMS: usize = 5;
const NEWEST_TERMS: usize = 10;
pub(crate) const SUMMARY_MAX: usize = 1 + WANTED_TERMS + 1 + NEWEST_TERMS;
/// A running member remembers this many of the terms that its snapshot covers.
const COVERED_TERMS_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct TermStart {
    /// The first entry that is known to be of this term.
    pub first: Index,
    /// 0: a gap, whose terms are left out.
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

    fn gap(first: Index) -> Self {
        TermStart {
            first,
            term: Term(0),
            nonce: 0,
        }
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
                self.starts.truncate(self.count_upto(entry.index.prev()));
            }
            if self.starts.last().is_none_or(|it| it.term != entry.term) {
                let (first, term) = (entry.index, entry.term);
                let nonce = TermStart::of_blank(entry.into()).map_or(0, |it| it.nonce);
                self.starts.push(TermStart { first, term, nonce });
            }
            self.last = entry.index;
        }
    }

    pub fn snapshot_saved(&mut self, last: Index) {
        let surplus = self.count_upto(last).saturating_sub(COVERED_TERMS_MAX);
        self.starts
            .splice(..surplus, (surplus > 0).then_some(TermStart::gap(Index(1))));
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

    pub fn is_in_gap(&self, index: Index) -> bool {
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

    /// The terms of the `wanted` entries, a few after them, and the newest ones.
    pub fn excerpt(&self, wanted: RangeInclusive<Index>) -> History {
        let from = self.count_upto(*wanted.start()).saturating_sub(1);
        let count = self.count_upto(*wanted.end()).saturating_sub(from);
        History {
            starts: shortened(&self.starts[from..], count.max(WANTED_TERMS)),
            last: self.last,
        }
    }

    /// As much of the log up to `last` as a snapshot's header holds, with the terms from `wanted` on.
    pub fn summary(&self, wanted: Index, last: Index) -> History {
        let all = &self.starts[..self.count_upto(last)];
        let all_fit_from = all.len().saturating_sub(SUMMARY_MAX - 1);
        let from = self.count_upto(wanted).saturating_sub(1).min(all_fit_from);
        let mut starts = shortened(&all[from..], WANTED_TERMS);
        if from > 0 {
            starts.insert(0, TermStart::gap(Index(1)));
        }
        History { starts, last }
    }
}

/// The first `count` starts and the newest ones, with a gap between them.
fn shortened(starts: &[TermStart], count: usize) -> Vec<TermStart> {
    if starts.len() <= count + 1 + NEWEST_TERMS {
        return starts.to_vec();
    }
    let (gap, newest) = (
        TermStart::gap(starts[count].first),
        starts.len() - NEWEST_TERMS,
    );
    [&starts[..count], &[gap], &starts[newest..]].concat()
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
    fn a_summary_fits_a_header_and_names_no_wrong_term() {
        let all = with_terms(40);
        for last in 1..=80 {
            for wanted in 1..=last {
                let summary = all.summary(Index(wanted), Index(last));
                assert!(summary.starts.len() <= 17);
                for index in 1..=last {
                    let is_kept = (wanted..wanted + 9).contains(&index) || index + 19 > last;
                    match summary.term_at(Index(index)) {
                        Some(term) => assert_eq!(term.0, index.div_ceil(2)),
                        None => assert!(!is_kept && summary.is_in_gap(Index(index))),
                    }
                }
            }
        }
    }

    #[test]
    fn an_excerpt_has_all_wanted_terms() {
        let excerpt = with_terms(40).excerpt(Index(10)..=Index(40));
        assert!((10..=40).all(|it| excerpt.term_at(Index(it)) == Some(Term(it.div_ceil(2)))));
        assert_eq!(excerpt.term_at(Index(41)), None);
    }

    #[test]
    fn only_covered_terms_are_forgotten() {
        let mut history = with_terms(5000);
        history.snapshot_saved(Index(8192));
        assert_eq!(history, with_terms(5000));
        history.snapshot_saved(Index(8200));
        assert!(history.is_in_gap(Index(8)));
        assert_eq!(history.term_at(Index(9)), Some(Term(5)));
    }
}
