//! Which entries each member has, and from that which ones a member can add to its log. There is no
//! I/O here; `protocol/gather.rs` fetches them.
//!
//! All logs of a cluster form a tree: the entries of one term are one branch, which begins after one
//! entry of an earlier term. So a position has only one log that ends there.

use std::collections::BTreeMap;
use std::fmt;

use super::{Doubt, Position};
use crate::error::Result;
use crate::ids::{Index, NUMBER_MAX, NodeId, Term};
use crate::raft::LogView;
use crate::rule::rule;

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
    /// `None` without a snapshot.
    pub(crate) snapshot_term: Option<Term>,
    pub(crate) offers_snapshot: bool,
}

impl Holdings {
    pub(crate) fn new(
        doubt: Option<Doubt>,
        ends: &Ends,
        aside: Vec<Span>,
        offers_snapshot: bool,
    ) -> Self {
        let snapshot = ends.snapshot;
        let (mut prev, mut spans) = (snapshot, Vec::new());
        for (&term, &last) in ends.terms.iter().filter(|(_, it)| **it > snapshot.index) {
            spans.push(Span {
                term,
                first: prev.index.next(),
                last,
                is_intact: true,
                prev_term: Some(prev.term),
            });
            prev = Position::new(term, last);
        }
        let is_new = |span: &Span| span.last > snapshot.index && !ends.has(span.end());
        for span in aside.into_iter().filter(is_new) {
            if !spans.last_mut().is_some_and(|last| last.absorb(&span)) {
                spans.push(span);
            }
        }
        let has_snapshot = snapshot.index > Index(0);
        Holdings {
            doubt,
            snapshot_index: snapshot.index,
            last_index: prev.index,
            spans,
            snapshot_term: has_snapshot.then_some(snapshot.term),
            offers_snapshot: has_snapshot && offers_snapshot,
        }
    }

    pub(crate) fn is_possible(&self) -> bool {
        let is_index = |index: Index| index.0 <= NUMBER_MAX;
        let is_span = |it: &Span| Index(0) < it.first && it.first <= it.last && is_index(it.last);
        is_index(self.last_index.max(self.snapshot_index))
            && self.snapshot().is_some()
            && self.spans.iter().all(is_span)
    }

    /// The end of its snapshot, or the start of the log. `None` if its term is not known.
    pub(crate) fn snapshot(&self) -> Option<Position> {
        let of_none = (self.snapshot_index == Index(0)).then_some(Term(0));
        Some(Position::new(
            self.snapshot_term.or(of_none)?,
            self.snapshot_index,
        ))
    }

    /// Its log's entry at `index`, or the snapshot's end if that is later.
    pub(crate) fn position_at(&self, index: Index) -> Option<Position> {
        if index <= self.snapshot_index {
            return self.snapshot();
        }
        let has_it = |span: &&Span| (span.first..=span.last).contains(&index);
        Some(Position::new(self.spans.iter().find(has_it)?.term, index))
    }

    pub(crate) fn end(&self) -> Option<Position> {
        self.position_at(self.last_index)
    }
}

impl fmt::Display for Holdings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(doubt) = self.doubt {
            write!(f, "{doubt}, and ")?;
        }
        f.write_str("has ")?;
        if self.snapshot_index > Index(0) {
            write!(f, "a snapshot up to {}, ", self.snapshot_index)?;
        }
        write!(f, "a log up to {}", self.last_index)?;
        let is_beyond = |span: &&Span| span.is_intact && span.last > self.last_index;
        for (n, span) in self.spans.iter().filter(is_beyond).enumerate() {
            let word = if n == 0 { " and the entries" } else { "," };
            write!(f, "{word} {}..{}", span.first, span.last)?;
        }
        Ok(())
    }
}

/// The shape of one member's log.
#[derive(Debug, Clone)]
pub(crate) struct Ends {
    snapshot: Position,
    /// The last index of each term, from the snapshot's end on.
    terms: BTreeMap<Term, Index>,
}

impl Ends {
    fn of_snapshot(snapshot: Position) -> Self {
        let terms = BTreeMap::from([(snapshot.term, snapshot.index)]);
        Ends { snapshot, terms }
    }

    pub fn read(snapshot: Position, log: &dyn LogView) -> Result<Self> {
        let mut ends = Ends::of_snapshot(snapshot);
        let (mut first, last) = (snapshot.index.next(), log.last_index());
        while first <= last {
            let term = log.term(first)?;
            let (mut low, mut high) = (first, last);
            while low < high {
                let middle = low + (high - low).div_ceil(2);
                if log.term(middle)? == term {
                    low = middle;
                } else {
                    high = middle.prev();
                }
            }
            ends.terms.insert(term, low);
            first = low.next();
        }
        Ok(ends)
    }

    fn has(&self, at: Position) -> bool {
        self.terms.get(&at.term) >= Some(&at.index)
    }

    fn last(&self) -> Position {
        let last = self.terms.last_key_value();
        last.map_or(self.snapshot, |(term, index)| Position::new(*term, *index))
    }
}

/// The next entries to fetch: those of one term, from `first` up to the index `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub first: Position,
    pub last: Index,
    /// They lead to an entry of this term, so its leader had them.
    pub target_term: Term,
}

/// The first step towards the highest position that the log can reach with the entries in `spans`.
/// It keeps the entries up to `settled`, and all others too unless it gets as far as `worth`.
///
/// That step may replace a dead tail by entries of an older term. The leader of `target_term` would
/// do the same: it lacks the tail, which was therefore not committed in the tail's own term.
pub(crate) fn next_wanted(
    ends: &Ends,
    settled: Index,
    worth: Option<Position>,
    spans: &[Span],
) -> Option<Wanted> {
    best_route(ends, settled, worth, spans).pop()
}

/// Newest first, and empty if the log can get no higher.
fn best_route(ends: &Ends, settled: Index, worth: Option<Position>, spans: &[Span]) -> Vec<Wanted> {
    let last = ends.last();
    let mut targets = Vec::from_iter(spans.iter().map(Span::end).filter(|end| *end > last));
    targets.sort_unstable_by(|a, b| b.cmp(a));
    targets.dedup();
    let mut by_first = spans.to_vec();
    by_first.sort_unstable_by_key(|span| span.first);
    let possible_route = |target: Position| {
        let may_replace = worth.is_some_and(|it| target >= it) || !rule!(FetchesKeepLastCopies);
        let kept = if may_replace { settled } else { last.index };
        let is_possible = |step: &Wanted| {
            step.first.index > kept
                && is_held(step, &by_first)
                && (step.first > last || rule!(DeadTailsAreGivenUp))
        };
        route(ends, spans, target).filter(|route| route.iter().all(is_possible))
    };
    (targets.into_iter().find_map(possible_route)).unwrap_or_default()
}

/// What the log lacks to end at `target`, newest first. `None` if that is not known.
fn route(ends: &Ends, spans: &[Span], mut target: Position) -> Option<Vec<Wanted>> {
    let (mut route, target_term) = (Vec::new(), target.term);
    loop {
        let Position { term, index: last } = target;
        let prev = match ends.terms.get(&term) {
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
            target_term,
        });
        target = prev;
    }
}

/// The newest of these snapshots, unless the log has its entries.
pub(crate) fn wanted_snapshot(
    ends: &Ends,
    settled: Index,
    snapshots: impl Iterator<Item = Position>,
) -> Option<Position> {
    let newest = snapshots.max_by_key(|end| end.index);
    newest.filter(|end| end.index > settled && !ends.has(*end))
}

/// The best log that the members can put together: the newest snapshot, and what continues it.
#[derive(Debug)]
pub(crate) struct Salvage {
    pub end: Position,
    snapshot: Position,
    route: Vec<Wanted>,
}

impl Salvage {
    /// `None` without any holdings.
    pub fn of(all: &BTreeMap<NodeId, Holdings>) -> Option<Self> {
        let newest = all
            .values()
            .max_by_key(|it| (it.snapshot_index, it.snapshot_term));
        let snapshot = newest?.snapshot()?;
        let spans = Vec::from_iter(all.values().flat_map(|held| &held.spans).copied());
        let route = best_route(&Ends::of_snapshot(snapshot), snapshot.index, None, &spans);
        let end = route
            .first()
            .map(|it| Position::new(it.first.term, it.last));
        Some(Salvage {
            end: end.unwrap_or(snapshot),
            snapshot,
            route,
        })
    }

    /// `at` must be committed, so that the snapshot has it if it has its index.
    pub fn has(&self, at: Position) -> bool {
        let has_it =
            |step: &Wanted| step.first <= at && at <= Position::new(step.first.term, step.last);
        at.index <= self.snapshot.index || self.route.iter().any(has_it)
    }
}

fn is_held(wanted: &Wanted, by_first: &[Span]) -> bool {
    let mut next = wanted.first;
    for span in by_first {
        if span.has(next) {
            next.index = span.last.next();
        }
    }
    next.index > wanted.last
}

/// The last positions that members are known to have had beyond `end`.
fn lost_ends(all: &BTreeMap<NodeId, Holdings>, end: Position) -> impl Iterator<Item = Position> {
    let lost_upto = |holdings: &Holdings| match holdings.doubt? {
        Doubt::Entries(bound) if !bound.is_open_ended() => Some(bound),
        _ => holdings.spans.iter().map(Span::end).max(),
    };
    let lost = all.values().filter_map(lost_upto);
    lost.filter(move |lost| *lost > end)
}

/// The last index of which the members have any trace, if the best log ends at `end`.
pub(crate) fn known_upto(all: &BTreeMap<NodeId, Holdings>, end: Position) -> Index {
    let lost = lost_ends(all, end).map(|lost| lost.index);
    lost.fold(end.index, Index::max)
}

/// The ranges of indexes that a member is known to have lost, and that no member has.
pub(crate) fn missing(all: &BTreeMap<NodeId, Holdings>) -> Vec<(Index, Index)> {
    let longest = all.values().map(|held| held.last_index).max();
    let longest = Position::new(Term(0), longest.unwrap_or_default());
    let best = Salvage::of(all).map_or(longest, |best| best.end);
    let lost = || lost_ends(all, best).map(|lost| lost.index);
    let Some(end) = lost().max() else {
        return Vec::new();
    };
    let spans = all.values().flat_map(|held| &held.spans);
    let mut beyond = Vec::from_iter(spans.filter(|span| span.end() > best));
    beyond.sort_unstable_by_key(|span| span.first);
    // The best log may end in a dead tail, which has other entries at the lost indexes.
    let of_later_terms = beyond
        .iter()
        .filter(|span| best.term > Term(0) && span.term > best.term);
    let firsts = of_later_terms.map(|span| span.first).chain(lost());
    let (mut next, mut missing) = (firsts.fold(best.index.next(), Index::min), Vec::new());
    for span in beyond.into_iter().filter(|span| span.is_intact) {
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

    fn log(terms: &[(u64, u64)]) -> Ends {
        let mut ends = Ends::of_snapshot(Position::default());
        (ends.terms).extend(terms.iter().map(|(term, last)| (Term(*term), Index(*last))));
        ends
    }

    #[test]
    fn many_terms_hide_neither_the_end_of_the_log_nor_what_is_set_aside() {
        let ends = log(&Vec::from_iter((1..=600).map(|n| (n, n))));
        let aside = Vec::from_iter((301..900).map(|n| span(600, 2 * n, 2 * n, None)));
        let held = Holdings::new(None, &ends, aside.clone(), false);
        assert_eq!(held.end(), Some(at(600, 600)));
        assert!(held.spans.ends_with(&aside) && held.is_possible());
    }

    /// The term and the index that are fetched first.
    fn first_step(log: &Ends, settled: u64, spans: &[Span]) -> Option<(u64, u64)> {
        next_wanted(log, Index(settled), Some(at(0, 0)), spans)
            .map(|w| (w.first.term.0, w.first.index.0))
    }

    /// For a log of the entries 1 to 10 of term 1.
    fn wanted(spans: &[Span]) -> Option<(u64, u64)> {
        first_step(&log(&[(1, 10)]), 0, spans)
    }

    fn at(term: u64, index: u64) -> Position {
        Position::new(Term(term), Index(index))
    }

    fn cluster(members: &[(Option<Doubt>, &Ends, &[Span])]) -> BTreeMap<NodeId, Holdings> {
        let held = |(doubt, ends, aside): &(_, &Ends, &[Span])| {
            Holdings::new(*doubt, ends, aside.to_vec(), true)
        };
        (1..).map(NodeId).zip(members.iter().map(held)).collect()
    }

    #[test]
    fn a_dead_tail_gives_way_only_to_a_branch_that_ends_higher() {
        let dead = log(&[(1, 10), (3, 20)]);
        let (low, high) = (span(2, 9, 11, Some(1)), span(4, 12, 12, Some(2)));
        assert_eq!(first_step(&dead, 0, &[low]), None);
        assert_eq!(first_step(&dead, 0, &[low, high]), Some((2, 9)));
        let step = next_wanted(&dead, Index(0), Some(at(4, 12)), &[low, high]);
        assert_eq!(step.map(|step| step.target_term), Some(Term(4)));
    }

    #[test]
    fn no_entry_is_replaced_for_less_than_it_is_worth() {
        let (dead, next) = (span(2, 9, 9, Some(1)), span(1, 11, 11, None));
        for (worth, first) in [
            (None, at(1, 11)),
            (Some(at(3, 12)), at(1, 11)),
            (Some(at(2, 9)), at(2, 9)),
        ] {
            let step = next_wanted(&log(&[(1, 10)]), Index(0), worth, &[dead, next]);
            assert_eq!(step.map(|step| step.first), Some(first), "{worth:?}");
        }
    }

    #[test]
    fn a_branch_that_contradicts_what_is_settled_hides_no_other() {
        let (dead, next) = (span(3, 8, 20, Some(1)), span(1, 11, 12, None));
        assert_eq!(first_step(&log(&[(1, 10)]), 7, &[dead, next]), Some((3, 8)));
        assert_eq!(
            first_step(&log(&[(1, 10)]), 8, &[dead, next]),
            Some((1, 11))
        );
    }

    #[test]
    fn a_snapshot_is_wanted_unless_the_log_has_its_last_entry() {
        let all = [at(2, 12), at(1, 5)];
        for (terms, settled, is_wanted) in [
            (&[(1, 10)][..], 10, true),
            (&[(1, 10), (3, 20)], 10, true),
            (&[(1, 10), (2, 12)], 0, false),
            (&[(3, 20)], 20, false),
        ] {
            let wanted = wanted_snapshot(&log(terms), Index(settled), all.into_iter());
            assert_eq!(wanted, is_wanted.then_some(at(2, 12)), "{terms:?}");
        }
    }

    #[test]
    fn the_best_log_continues_the_newest_snapshot() {
        let all = cluster(&[
            (None, &Ends::of_snapshot(at(2, 12)), &[]),
            (None, &log(&[(1, 10), (3, 20)]), &[]),
            (
                None,
                &log(&[]),
                &[span(2, 11, 14, None), span(2, 16, 17, None)],
            ),
        ]);
        let best = Salvage::of(&all).unwrap();
        assert_eq!(best.end, at(2, 14));
        assert!(best.has(at(1, 10)) && best.has(at(2, 14)) && !best.has(at(3, 14)));
    }

    #[test]
    fn a_dead_tail_does_not_stand_in_for_lost_entries() {
        let lost = Some(Doubt::Entries(at(3, 14)));
        let all = cluster(&[
            (None, &log(&[(1, 10), (2, 50)]), &[]),
            (lost, &log(&[(1, 10)]), &[span(3, 12, 13, None)]),
        ]);
        assert_eq!(missing(&all), [(Index(14), Index(14))]);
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
