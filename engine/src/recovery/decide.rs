//! The middle step of recovery (scan, decide, apply): decides without I/O which segment files are
//! part of the log (*live*), and where the log ends. `inspect` uses the same decisions.
//!
//! A segment's *base* is the index of its first entry. Its *floor* is the index up to which the log
//! was durable when its header was written. So the log was durable up to the highest floor.
//!
//! `rule!(X)` is always true in production. The test harness breaks one rule at a time, and must
//! notice: see `rule.rs`.

use crate::ids::Index;
use crate::log::segment::{Mark, SegmentHeader};
use crate::rule::rule;

/// Live and obsolete segments, as positions in the given list of headers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    /// In the order of the log. Of each, only the records before the next one's base are valid.
    pub live: Vec<usize>,
    /// Dead or hidden segments.
    pub garbage: Vec<usize>,
}

/// Finds the segments that count. Each new segment has a higher generation than all before it. It
/// replaces the log from its base on, so it hides every record from there on in segments of lower
/// generations. Segments below `min_generation` are dead: a snapshot replaced the whole log.
pub(crate) fn find_live(headers: &[SegmentHeader], min_generation: u64) -> Selection {
    let mut newest_first: Vec<usize> = (0..headers.len()).collect();
    newest_first.sort_by_key(|&i| std::cmp::Reverse(headers[i].generation));
    let mut hidden_from = Index(u64::MAX);
    let mut selection = Selection {
        live: Vec::new(),
        garbage: Vec::new(),
    };
    for i in newest_first {
        let header = &headers[i];
        if header.generation < min_generation || header.base >= hidden_from {
            selection.garbage.push(i);
        } else {
            hidden_from = header.base;
            selection.live.push(i);
        }
    }
    selection.live.reverse();
    if !rule!(NewerSegmentsHideOlderOnes) {
        selection.live.append(&mut selection.garbage);
        selection.live.sort_by_key(|&i| headers[i].base);
    }
    selection
}

/// Whether a live segment continues the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Joint {
    /// It was begun where the previous segment ends, or where a truncation cut that one.
    Whole,
    /// It was begun after a record that is missing.
    Broken,
    /// Not checked, or one of the two headers is bad. This is no proof that records are missing.
    Unknown,
}

/// The facts about a live segment that the decisions here need.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Live {
    pub base: Index,
    /// `None`: the header is bad.
    pub floor: Option<Index>,
    pub joint: Joint,
}

/// The live segments that form an unbroken log: those from `first` up to, but not including,
/// `torn`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unbroken {
    /// The first segment of the log. Those before it lie below a gap that the snapshot covers.
    pub first: usize,
    /// The first segment that is torn off: the records before it are missing, and were not known
    /// to be synced. All later segments are torn off too.
    pub torn: usize,
    /// The highest index that any header states to be durable.
    pub floor: Index,
    /// The gaps in durable data, newest first. If there are any, the log is corrupt.
    pub missing: Vec<Missing>,
}

/// A part of the log that was durable, but was not found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The records right before the segment at this position.
    Records { before: usize },
    /// All entries before the first segment, except those that the snapshot covers.
    Entries { from: Index, to: Index },
}

/// Walks backwards from the newest live segment, and classifies each gap: covered by the snapshot,
/// torn (never known to be synced), or corruption.
pub(crate) fn find_unbroken(live: &[Live], snapshot_end: Index) -> Unbroken {
    let floors = live.iter().filter_map(|segment| segment.floor);
    let floor = floors.max().unwrap_or_default();
    let (mut first, mut torn) = (0, live.len());
    let mut missing = Vec::new();
    for at in (1..live.len()).rev() {
        if live[at].joint == Joint::Whole {
            continue;
        }
        // The gap, if any, is between the segments `at - 1` and `at`, and ends at this index.
        let prev_index = live[at].base.prev();
        if prev_index <= snapshot_end && rule!(SnapshotsBridgeGaps) {
            first = at;
            break;
        }
        if live[at].joint == Joint::Broken {
            // If no header says that the missing records were synced, they were never
            // acknowledged as durable. Otherwise this is corruption.
            if prev_index > floor.max(snapshot_end) {
                torn = at;
            } else {
                missing.push(Missing::Records { before: at });
            }
        }
    }
    // There may be one more gap: between the snapshot and the oldest remaining segment.
    if let Some(oldest) = live[first..torn].first()
        && oldest.base.prev() > snapshot_end
        && rule!(OtherGapsAreCorruption)
    {
        let to = oldest.base.prev();
        // As above: if no header says that the missing records were synced, what follows them is
        // torn off. A bad header might have said so, and then the gap counts as corruption.
        if oldest.floor.is_some() && to > floor {
            torn = first;
        } else {
            let from = snapshot_end.next();
            missing.push(Missing::Entries { from, to });
        }
    }
    Unbroken {
        first,
        torn,
        floor,
        missing,
    }
}

/// The first segment whose records must be read to find the end of the log. The segments before it
/// hold only records up to `durable`.
pub(crate) fn first_to_read(bases: &[Index], durable: Index) -> Option<usize> {
    let last = bases.len().checked_sub(1)?;
    if !rule!(RecoveryChecksWhatIsUnproven) {
        return Some(last);
    }
    let mut ends = bases[1..].iter().map(|next_base| next_base.prev());
    Some(ends.position(|end| end > durable).unwrap_or(last))
}

/// How far the log is known to be durable before any record is read. `durable` is the highest floor
/// or the snapshot's end, if later. With the rule broken, all segments but the last are trusted.
pub(crate) fn proven_before(bases: &[Index], durable: Index) -> Index {
    if rule!(RecoveryChecksWhatIsUnproven) {
        // The snapshot replaces the records before the first segment.
        durable.max(bases[0].prev())
    } else {
        bases[bases.len() - 1].prev()
    }
}

/// Whether a segment whose records end at `end` is continued by the next one.
pub(crate) fn is_continued(end: Mark, next: &SegmentHeader) -> bool {
    let link = next.prev;
    let found = (end.offset, end.prev_crc, end.prev_term);
    end.index == next.base && (link.end, link.crc, link.term) == found
}

/// What the bytes after the last good record mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// There is nothing after it.
    Clean,
    /// There are bytes that were never known to be durable: they are cut off.
    Torn,
    /// A later record or header states that the next record was durable.
    Corrupt,
}

/// Whether the log may end here. `next` is the first entry that was not found; everything up to
/// `known_durable` was durable once. `is_clean`: there is nothing after the log.
pub(crate) fn ending(next: Index, known_durable: Index, is_clean: bool) -> Ending {
    if known_durable >= next && rule!(DurableRecordsAreNeverCut) {
        Ending::Corrupt
    } else if is_clean {
        Ending::Clean
    } else if rule!(TornTailsAreCut) {
        Ending::Torn
    } else {
        Ending::Corrupt
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::Joint::{Broken, Whole};
    use super::*;
    use crate::log::segment::Link;

    /// Takes segments as (base, generation), and the live ones that are expected, oldest first.
    fn check(segments: &[(u64, u64)], min_generation: u64, live: &[(u64, u64)]) {
        let headers: Vec<_> = segments
            .iter()
            .map(|&(base, generation)| SegmentHeader {
                log_id: 1,
                base: Index(base),
                generation,
                nonce: 0,
                prev: Link::default(),
                floor: Index(base - 1),
                created_at_ms: 0,
            })
            .collect();
        let selection = find_live(&headers, min_generation);
        let found: Vec<_> = selection.live.iter().map(|&i| segments[i]).collect();
        assert_eq!(found, live, "of {segments:?}");
        assert_eq!(
            selection.live.len() + selection.garbage.len(),
            segments.len()
        );
    }

    #[test]
    fn a_segment_hides_what_it_replaces() {
        check(&[], 0, &[]);
        check(&[(1, 1), (10, 2), (20, 3)], 0, &[(1, 1), (10, 2), (20, 3)]);
        // A truncation inside the second, and one across both.
        check(&[(1, 1), (10, 2), (15, 3)], 0, &[(1, 1), (10, 2), (15, 3)]);
        check(&[(1, 1), (10, 2), (5, 3)], 0, &[(1, 1), (5, 3)]);
        // A truncation to the very start, that is, a rewrite with the same base.
        check(&[(1, 1), (10, 2), (1, 3)], 0, &[(1, 3)]);
        // Truncated, rolled, truncated again below: the roll is hidden as well.
        check(&[(1, 1), (6, 2), (12, 3), (4, 4)], 0, &[(1, 1), (4, 4)]);
        // The order of the directory listing does not matter.
        check(&[(4, 4), (12, 3), (1, 1), (6, 2)], 0, &[(1, 1), (4, 4)]);
    }

    #[test]
    fn a_snapshot_that_discards_the_log_makes_older_segments_dead() {
        check(&[(1, 1), (10, 2)], 3, &[]);
        check(&[(1, 1), (10, 2), (101, 4)], 3, &[(101, 4)]);
        check(&[(1, 1), (10, 2), (101, 3)], 3, &[(101, 3)]);
    }

    /// Takes segments as (base, floor, whether it continues the one before), and the expected
    /// range of those that can be followed. Nothing may be missing.
    #[track_caller]
    fn check_unbroken(live: &[(u64, u64, Joint)], snapshot_end: u64, range: Range<usize>) {
        let unbroken = unbroken(live, snapshot_end);
        assert_eq!(unbroken.missing, [], "of {live:?}");
        assert_eq!(unbroken.first..unbroken.torn, range, "of {live:?}");
    }

    fn unbroken(live: &[(u64, u64, Joint)], snapshot_end: u64) -> Unbroken {
        let live: Vec<_> = live
            .iter()
            .map(|&(base, floor, joint)| Live {
                base: Index(base),
                floor: Some(Index(floor)),
                joint,
            })
            .collect();
        find_unbroken(&live, Index(snapshot_end))
    }

    #[test]
    fn a_segment_after_missing_records_is_torn_off_unless_they_were_durable() {
        check_unbroken(&[], 0, 0..0);
        check_unbroken(&[(1, 0, Broken), (10, 9, Whole), (20, 19, Whole)], 0, 0..3);
        // The second segment never reached the disk, and no header says that it was synced.
        check_unbroken(&[(1, 0, Broken), (20, 5, Broken), (30, 5, Whole)], 0, 0..1);
        check_unbroken(&[(20, 5, Broken), (30, 5, Whole)], 6, 0..0);
        // The third segment's header states that the second one was durable.
        let missing = unbroken(&[(1, 0, Broken), (20, 5, Broken), (30, 29, Whole)], 0).missing;
        assert_eq!(missing, [Missing::Records { before: 1 }]);
        let missing = unbroken(&[(20, 5, Broken), (30, 29, Whole)], 6).missing;
        let (from, to) = (Index(7), Index(19));
        assert_eq!(missing, [Missing::Entries { from, to }]);
    }

    #[test]
    fn a_snapshot_covers_a_gap() {
        check_unbroken(
            &[(1, 0, Broken), (20, 19, Broken), (30, 29, Whole)],
            19,
            1..3,
        );
        check_unbroken(&[(20, 19, Broken)], 25, 0..1);
    }

    #[test]
    fn only_segments_that_are_not_proven_durable_are_read() {
        let bases = [1, 10, 20, 30].map(Index);
        assert_eq!(first_to_read(&[], Index(0)), None);
        assert_eq!(first_to_read(&bases, Index(29)), Some(3));
        assert_eq!(first_to_read(&bases, Index(28)), Some(2));
        assert_eq!(first_to_read(&bases, Index(0)), Some(0));
    }

    #[test]
    fn a_bad_record_is_corruption_if_it_was_durable() {
        let ending_at_8 = |durable, is_clean| ending(Index(8), Index(durable), is_clean);
        assert_eq!(ending_at_8(7, true), Ending::Clean);
        assert_eq!(ending_at_8(7, false), Ending::Torn);
        assert_eq!(ending_at_8(8, false), Ending::Corrupt);
    }
}
