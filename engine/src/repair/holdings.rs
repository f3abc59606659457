//! Which entries each member has, and from that which ones a member can add to its log. There is no
//! I/O here; `node/gather.rs` fetches them.
//!
//! All logs of a cluster form a tree: the entries of one term are one branch, which begins after one
//! entry of an earlier term. So a position has only one log that ends there.

use std::collections::BTreeMap;
use std::fmt;

use super::{Doubt, Position};
use crate::ids::{Index, NodeId, Term};

/// A member reports at most this many spans. Later ones follow as its log grows.
pub(crate) const SPANS_MAX: usize = 512;

/// Successive entries of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Span {
    pub term: Term,
    pub first: Index,
    pub last: Index,
    /// Otherwise only their indexes and their term have survived.
    pub is_intact: bool,
    /// That of the entry before `first`, if it is known.
    pub(crate) prev_term: Option<Term>,
}

impl Span {
    pub(crate) fn has(&self, at: Position) -> bool {
        self.is_intact && self.term == at.term && (self.first..=self.last).contains(&at.index)
    }

    pub(crate) fn end(&self) -> Position {
        Position::new(self.term, self.last)
    }

    /// Takes in the span, if that continues this one.
    pub(crate) fn absorb(&mut self, next: &Span) -> bool {
        let continues = (self.term, self.is_intact, self.last.next())
            == (next.term, next.is_intact, next.first);
        if continues {
            self.last = next.last;
        }
        continues
    }
}

/// What one member has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Holdings {
    pub doubt: Option<Doubt>,
    /// The end of its snapshot.
    pub snapshot_index: Index,
    /// The end of its log.
    pub last_index: Index,
    /// The entries of its log after the snapshot, and then those in the files set aside.
    pub spans: Vec<Span>,
}

impl fmt::Display for Holdings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(doubt) = self.doubt {
            write!(f, "{doubt}, and ")?;
        }
        write!(f, "has a log up to {}", self.last_index)?;
        let is_beyond = |span: &&Span| span.is_intact && span.last > self.last_index;
        for (n, span) in self.spans.iter().filter(is_beyond).enumerate() {
            let word = if n == 0 { " and the entries" } else { "," };
            write!(f, "{word} {}..{}", span.first, span.last)?;
        }
        Ok(())
    }
}

/// The next entries to fetch: those of one term, from `first` up to the index `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub first: Position,
    pub last: Index,
}

/// The first step towards the highest position that the log can reach with the entries in `spans`.
/// `ends` has the last index of each term in the log, and begins with the snapshot's end.
pub(crate) fn next_wanted(ends: &BTreeMap<Term, Index>, spans: &[Span]) -> Option<Wanted> {
    let (&last_term, &last_index) = ends.last_key_value()?;
    let last = Position::new(last_term, last_index);
    let mut targets: Vec<Position> = spans.iter().map(Span::end).collect();
    targets.sort_unstable_by(|a, b| b.cmp(a));
    targets.dedup();
    targets.into_iter().find_map(|target| {
        let route = route(ends, spans, target)?;
        // The position must rise with each step: the member's votes rely on what it has now.
        let first = *route.last().filter(|step| step.first > last)?;
        let is_possible = route.iter().all(|step| is_held(step, spans));
        is_possible.then_some(first)
    })
}

/// What the log lacks to end at `target`, newest first. `None` if that is not known.
fn route(
    ends: &BTreeMap<Term, Index>,
    spans: &[Span],
    mut target: Position,
) -> Option<Vec<Wanted>> {
    let mut route = Vec::new();
    loop {
        let Position { term, index: last } = target;
        let prev = match ends.get(&term) {
            Some(&end) if end >= last => return Some(route),
            Some(&end) => Position::new(term, end),
            None => spans.iter().find_map(|span| {
                let prev_term = span.prev_term.filter(|prev| *prev < term)?;
                (span.term == term && span.first <= last)
                    .then(|| Position::new(prev_term, span.first.prev()))
            })?,
        };
        route.push(Wanted {
            first: Position::new(term, prev.index.next()),
            last,
        });
        target = prev;
    }
}

fn is_held(wanted: &Wanted, spans: &[Span]) -> bool {
    let mut next = wanted.first;
    while let Some(span) = spans.iter().find(|span| span.has(next)) {
        if span.last >= wanted.last {
            return true;
        }
        next.index = span.last.next();
    }
    false
}

/// The ranges of indexes that a member is known to have lost, and that no member has.
pub(crate) fn missing(all: &BTreeMap<NodeId, Holdings>) -> Vec<(Index, Index)> {
    let lost_upto = |holdings: &Holdings| match holdings.doubt? {
        Doubt::Entries(bound) if !bound.is_open_ended() => Some(bound.index),
        _ => holdings.spans.iter().map(|span| span.last).max(),
    };
    let end = all.values().filter_map(lost_upto).max().unwrap_or_default();
    let logs = all.values().map(|holdings| holdings.last_index);
    let mut next = logs.max().unwrap_or_default().next();
    let spans = all.values().flat_map(|holdings| &holdings.spans);
    let mut intact: Vec<&Span> = spans.filter(|span| span.is_intact).collect();
    intact.sort_unstable_by_key(|span| span.first);
    let mut missing = Vec::new();
    for span in intact {
        if next < span.first && next <= end {
            missing.push((next, span.first.prev().min(end)));
        }
        next = next.max(span.last.next());
    }
    missing.extend((next <= end).then_some((next, end)));
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(term: u64, first: u64, last: u64, prev_term: Option<u64>) -> Span {
        Span {
            term: Term(term),
            first: Index(first),
            last: Index(last),
            is_intact: true,
            prev_term: prev_term.map(Term),
        }
    }

    /// For a log of the entries 1 to 10 of term 1: the term and the index that are fetched first.
    fn wanted(spans: &[Span]) -> Option<(u64, u64)> {
        let ends = BTreeMap::from([(Term(0), Index(0)), (Term(1), Index(10))]);
        next_wanted(&ends, spans).map(|w| (w.first.term.0, w.first.index.0))
    }

    #[test]
    fn the_log_follows_the_branch_that_leads_highest() {
        let (stale, low, high) = (
            span(3, 11, 20, Some(1)),
            span(2, 9, 11, Some(1)),
            span(4, 12, 12, Some(2)),
        );
        assert_eq!(wanted(&[stale, low]), Some((3, 11)));
        assert_eq!(wanted(&[stale, low, high]), Some((2, 9)));
        assert_eq!(wanted(&[stale, high]), Some((3, 11)));
    }

    #[test]
    fn nothing_is_fetched_across_a_gap_or_an_unknown_link() {
        assert_eq!(wanted(&[span(1, 11, 12, None)]), Some((1, 11)));
        assert_eq!(wanted(&[span(1, 12, 13, None)]), None);
        assert_eq!(wanted(&[span(2, 11, 12, None)]), None);
        assert_eq!(wanted(&[span(1, 3, 10, None)]), None);
        let damaged = Span {
            is_intact: false,
            ..span(2, 11, 11, Some(1))
        };
        assert_eq!(wanted(&[damaged]), None);
        assert_eq!(wanted(&[damaged, span(2, 11, 12, None)]), Some((2, 11)));
    }
}
