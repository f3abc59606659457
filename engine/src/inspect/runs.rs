//! Finds the part of a damaged log that `repair.rs` can keep. `chain.rs` has read the segments.
//!
//! The live segments are a chain: each begins where the one before it ends. A bad record, a
//! missing segment or a wrong link breaks the chain into unbroken runs. A log may begin anywhere
//! up to the snapshot's end + 1, and must not have a gap from there on. So what can be kept is
//! the last run that begins in that range, up to its end.

use crate::ids::Index;

/// A live segment (one that is still part of the log), with the entries `base..end`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part {
    /// Its position among all segments.
    pub segment: usize,
    pub base: Index,
    /// The index after the last readable record that the next segment does not replace.
    pub end: Index,
    /// Whether this segment continues the one before it.
    pub is_linked: bool,
    /// `None`: it can't be read.
    pub read: Option<Read>,
}

/// What was found in a segment. Only `verify.rs` and `repair.rs` need it, not the runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    /// The size of its records, in bytes.
    pub bytes: u64,
    /// It is the last segment, and there is nothing after its records.
    pub is_clean: bool,
}

/// Consecutive segments without a break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    /// Positions of the first and the last segment in the list of `Part`s.
    pub first: usize,
    pub last: usize,
    pub from: Index,
    /// The index after its last record.
    pub to: Index,
}

/// Splits the log at its breaks.
pub(super) fn runs(parts: &[Part]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        match runs.last_mut() {
            Some(run) if run.to == part.base && part.is_linked => {
                run.last = at;
                run.to = part.end;
            }
            _ => runs.push(Run {
                first: at,
                last: at,
                from: part.base,
                to: part.end,
            }),
        }
    }
    runs
}

/// The run that can be kept, if the snapshot ends at `snapshot_end`.
pub(super) fn run_to_keep(runs: &[Run], snapshot_end: Index) -> Option<Run> {
    let reachable = |run: &&Run| run.from <= snapshot_end.next();
    runs.iter().rev().find(reachable).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINKED: bool = true;
    const APART: bool = false;

    /// Takes segments as (base, end, is_linked), and the expected result: the first and the last
    /// segment kept, and the index after the last record kept.
    #[track_caller]
    fn check(parts: &[(u64, u64, bool)], snapshot_end: u64, expected: Option<(usize, usize, u64)>) {
        let parts: Vec<_> = parts
            .iter()
            .map(|&(base, end, is_linked)| Part {
                segment: 0,
                base: Index(base),
                end: Index(end),
                is_linked,
                read: None,
            })
            .collect();
        let kept = run_to_keep(&runs(&parts), Index(snapshot_end));
        let kept = kept.map(|run| (run.first, run.last, run.to.0));
        assert_eq!(kept, expected, "of {parts:?}");
    }

    #[test]
    fn the_kept_log_ends_at_the_first_break_after_the_snapshot() {
        let whole = [(1, 10, APART), (10, 20, LINKED), (20, 25, LINKED)];
        check(&[], 0, None);
        check(&whole, 0, Some((0, 2, 25)));
        check(&whole, 12, Some((0, 2, 25)));
        // A bad record in the second segment: the next one can't be reached, unless the snapshot
        // covers the break.
        let bad = [(1, 10, APART), (10, 15, LINKED), (20, 25, LINKED)];
        check(&bad, 0, Some((0, 1, 15)));
        check(&bad, 18, Some((0, 1, 15)));
        check(&bad, 19, Some((2, 2, 25)));
        // The same with a missing segment.
        let gap = [(1, 10, APART), (20, 25, APART)];
        check(&gap, 0, Some((0, 0, 10)));
        check(&gap, 19, Some((1, 1, 25)));
        // The same with a segment that cannot be read: it holds nothing.
        let unreadable = [(1, 10, APART), (10, 10, APART), (20, 25, APART)];
        check(&unreadable, 0, Some((0, 0, 10)));
        // The first segment is missing.
        check(&[(5, 10, APART)], 0, None);
        check(&[(5, 10, APART)], 3, None);
        check(&[(5, 10, APART)], 4, Some((0, 0, 10)));
        // The first segment ends where the next one begins, but that one continues another
        // segment.
        check(&[(1, 10, APART), (10, 20, APART)], 0, Some((0, 0, 10)));
        check(&[(1, 10, APART), (10, 20, APART)], 9, Some((1, 1, 20)));
    }
}
