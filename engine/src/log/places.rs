//! A sparse in-memory index of one segment (log file), so that `open_segment.rs` finds a record
//! without scanning the file. A *place* is the offset at which a record begins.

use std::ops::Range;

use super::record::ALIGN;
use super::segment::Mark;
use crate::ids::Index;
use crate::knob::{Knob, Limit};

/// On average, at most one place (4 bytes) is kept per this many bytes: 0.4 % of the log's size.
/// Records of 300 bytes end up with a stride of 4. A read fetches all between two known places.
const BYTES_PER_PLACE: u64 = 1 << 10;
/// Allows 64 places more, so that a few short records at a segment's start don't raise the stride.
const SLACK: Limit<u64> = Limit(64 << 10, Knob::IndexSlack);

/// The offset of every record, or of every second, fourth, ... one if the records are short.
#[derive(Debug)]
pub(crate) struct Places {
    base: Index,
    /// The offsets of the records `base`, `base + stride`, ..., divided by [`ALIGN`].
    known: Vec<u32>,
    /// The number of records from one known place to the next.
    stride: u64,
    end: Mark,
}

impl Places {
    pub fn new(start: Mark) -> Self {
        Places {
            base: start.index,
            known: vec![u32::try_from(start.offset / ALIGN).expect("a header is small")],
            stride: 1,
            end: start,
        }
    }

    /// The position after all known records.
    pub fn end(&self) -> Mark {
        self.end
    }

    /// Notes that a complete record ends at `mark`, where the record `mark.index` will begin.
    pub fn push(&mut self, mark: Mark) {
        if mark.index != self.end.index.next() {
            return; // already known, or not the next one
        }
        self.end = mark;
        let number = mark.index - self.base;
        let next_to_keep = self.known.len() as u64 * self.stride;
        if number != next_to_keep {
            return;
        }
        // An offset that is too large is left out: that record is found from the last known
        // place, in more steps.
        self.known.extend(u32::try_from(mark.offset / ALIGN));
        if self.known.len() as u64 * BYTES_PER_PLACE > mark.offset + SLACK.get() {
            // Too many places for these bytes: keep every second one, beginning with the first.
            let mut is_kept = false;
            self.known.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
            self.stride *= 2;
        }
    }

    /// The nearest record at or before `index` whose place is known, and the byte range from there
    /// to the next known place. The range contains the record `index`, which must be before `end`.
    pub fn around(&self, index: Index) -> (Index, Range<u64>) {
        assert!(self.base <= index && index < self.end.index);
        let offset = |place: &u32| u64::from(*place) * ALIGN;
        let last = self.known.len() as u64 - 1;
        let place = ((index - self.base) / self.stride).min(last);
        let from = offset(&self.known[place as usize]);
        let to = self.known.get(place as usize + 1).map(offset);
        (
            self.base + place * self.stride,
            from..to.unwrap_or(self.end.offset),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(index: u64, offset: u64) -> Mark {
        Mark {
            index: Index(index),
            offset,
            ..Mark::default()
        }
    }

    /// Pushes records of these lengths, from index 7 at offset 512, and checks that each is found.
    fn check(lengths: impl Iterator<Item = u64>) -> Places {
        let mut places = Places::new(mark(7, 512));
        let mut ends = vec![512];
        for length in lengths {
            ends.push(ends.last().unwrap() + length);
            let next = 6 + ends.len() as u64;
            places.push(mark(next, *ends.last().unwrap()));
            places.push(mark(next - 1, 1)); // already known
            places.push(mark(next + 2, 1)); // a gap
        }
        for (index, record) in (7..).zip(ends.windows(2)) {
            let (from, bytes) = places.around(Index(index));
            assert!(from <= Index(index) && Index(index) < from + places.stride);
            assert_eq!(bytes.start, ends[(from.0 - 7) as usize]);
            assert!(record[1] <= bytes.end);
        }
        let covered = places.known.len() as u64 * BYTES_PER_PLACE;
        assert!(covered <= ends.last().unwrap() + SLACK.get() + BYTES_PER_PLACE);
        places
    }

    #[test]
    fn every_record_is_found() {
        assert_eq!(check(std::iter::repeat_n(1072, 1000)).stride, 1);
        assert_eq!(check(std::iter::repeat_n(304, 10_000)).stride, 4);
        check(std::iter::repeat_n(48, 50_000));
        check((1..2000).map(|n| n * 40));
        check((1..2000).map(|n| (2000 - n) * 40));
    }

    #[test]
    fn a_record_without_a_place_is_found_from_the_last_one() {
        let mut places = Places::new(mark(1, 512));
        places.push(mark(2, 4096));
        let far = u64::from(u32::MAX) * ALIGN + 4096;
        places.push(mark(3, far));
        places.push(mark(4, far + 4096));
        assert_eq!(places.around(Index(2)), (Index(2), 4096..far + 4096));
        assert_eq!(places.around(Index(3)), (Index(2), 4096..far + 4096));
    }
}
