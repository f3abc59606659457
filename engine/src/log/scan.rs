//! Parses the records of a segment (one file of the log) in order, and checks that each continues
//! the one before it (the *chain*). There is no I/O here: when `step` returns `Need`, the caller
//! reads the file into `space`, calls `filled`, and steps again.

use std::ops::Range;

use super::record::{self, HEADER, Parsed, RecordHeader, Seed};
use super::segment::{Mark, SegmentHeader, start_mark};
use crate::entry::EntryRef;
use crate::ids::{Index, Term};
use crate::rule::rule;

/// A position in a segment, and the bytes that were read from there on.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The CRC seed, from the segment's nonce. It makes records of other segments invalid here.
    seed: Seed,
    /// Where the next record is expected.
    pub next: Mark,
    /// Whether the CRC and the term of the previous record are known.
    knows_previous: bool,
    /// Never shrinks: growing it again would fill it with zeros, which costs as much as a read.
    buf: Vec<u8>,
    /// How many bytes at the start of `buf` were read.
    filled: usize,
    /// The file offset at which `buf` begins.
    buf_offset: u64,
    /// The last record found, as a range in `buf`.
    found: Range<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Scanned {
    Record(RecordHeader),
    /// Call `space` and `filled` with this many bytes or more, if the file has them.
    Need(usize),
    /// There is no record here that continues the chain.
    End,
}

impl Scan {
    pub fn new(header: &SegmentHeader) -> Self {
        Scan::at_mark(start_mark(header), header.nonce)
    }

    pub fn at_mark(next: Mark, nonce: u64) -> Self {
        Scan {
            seed: Seed::new(nonce),
            next,
            knows_previous: true,
            buf: Vec::new(),
            filled: 0,
            buf_offset: next.offset,
            found: 0..0,
        }
    }

    /// Begins at a record with a known offset. Its link to the previous record is not checked.
    pub fn at_place(index: Index, offset: u64, nonce: u64) -> Self {
        let next = Mark {
            index,
            offset,
            prev_crc: 0,
            prev_term: Term(0),
        };
        Scan {
            knows_previous: false,
            ..Scan::at_mark(next, nonce)
        }
    }

    /// Reads into the buffer of an earlier scan, which saves filling a new one with zeros.
    pub fn use_buffer(&mut self, buf: Vec<u8>) {
        assert_eq!(self.filled, 0, "the scan has read nothing yet");
        self.buf = buf;
    }

    pub fn into_buffer(self) -> Vec<u8> {
        self.buf
    }

    /// Looks for the next record. `file_end` is the file's length, as far as it is known.
    pub fn step(&mut self, file_end: u64) -> Scanned {
        let (bytes, available) = self.unparsed(file_end);
        // The expected index only speeds up the parser. `follow` checks it.
        match record::parse_guessing(bytes, available, &self.seed, self.next.index) {
            Parsed::Record { header, crc } => self.follow(header, crc),
            Parsed::Need(n) => Scanned::Need(n),
            Parsed::Bad if rule!(RecordsAreChecked) => Scanned::End,
            Parsed::Bad => self.step_unchecked(file_end),
        }
    }

    /// Only for planted bugs (`rule.rs`): like [`Scan::step`], but skips the data's checksum.
    pub fn step_unchecked(&mut self, file_end: u64) -> Scanned {
        let (bytes, available) = self.unparsed(file_end);
        let unchecked = || {
            let header = RecordHeader::decode_seeded(bytes.first_chunk()?, &self.seed)?;
            let frame = bytes.get(..header.frame_len())?;
            let (_, crc) = frame.split_last_chunk::<4>()?;
            (header.frame_len() as u64 <= available).then_some((header, u32::from_le_bytes(*crc)))
        };
        match unchecked() {
            Some((header, crc)) => self.follow(header, crc),
            None => Scanned::End,
        }
    }

    /// The bytes that were read after the last record, and how many the file has there.
    fn unparsed(&self, file_end: u64) -> (&[u8], u64) {
        let at = usize::try_from(self.next.offset - self.buf_offset).expect("within the buffer");
        let bytes = &self.buf[at.min(self.filled)..self.filled];
        (bytes, file_end.saturating_sub(self.next.offset))
    }

    /// A valid record was found. Checks whether it is the next one of the chain.
    fn follow(&mut self, header: RecordHeader, crc: u32) -> Scanned {
        let follows = header.prev_crc == self.next.prev_crc && header.term >= self.next.prev_term;
        if header.index != self.next.index || (self.knows_previous && !follows) {
            return Scanned::End;
        }
        let len = header.frame_len();
        let at = (self.next.offset - self.buf_offset) as usize;
        self.found = at..at + len;
        record::unmask(&mut self.buf[at..at + len], header.data_len, &self.seed);
        self.knows_previous = true;
        self.next = Mark {
            index: header.index.next(),
            offset: self.next.offset + len as u64,
            prev_crc: crc,
            prev_term: header.term,
        };
        Scanned::Record(header)
    }

    /// The entry of the last record found.
    pub fn entry(&self, header: &RecordHeader) -> EntryRef<'_> {
        header.entry(&self.buf[self.found.clone()])
    }

    /// Returns the file offset to read from, and the buffer to read into. Once that is full, at
    /// least `n` bytes from the next record on are buffered. Earlier records are dropped.
    pub fn space(&mut self, n: usize) -> (u64, &mut [u8]) {
        let at = usize::try_from(self.next.offset - self.buf_offset).expect("within the buffer");
        let parsed = at.min(self.filled);
        self.buf.copy_within(parsed..self.filled, 0);
        self.filled -= parsed;
        self.buf_offset = self.next.offset;
        let have = self.filled;
        let n = n.max(have + HEADER); // the space is never empty, so each read makes progress
        if self.buf.len() < n {
            self.buf.resize(n, 0);
        }
        (self.buf_offset + have as u64, &mut self.buf[have..n])
    }

    /// `got` bytes of the space were filled. If that is not all of it, the file ends there.
    pub fn filled(&mut self, got: usize) {
        self.filled += got;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;

    const NONCE: u64 = 9;

    fn scan() -> Scan {
        let next = Mark {
            index: Index(5),
            offset: 0,
            prev_crc: 77,
            prev_term: Term(3),
        };
        Scan::at_mark(next, NONCE)
    }

    fn record(index: u64, term: u64, prev_crc: u32) -> Vec<u8> {
        let entry = Entry::command(Index(index), Term(term), vec![1; 20]);
        let mut bytes = Vec::new();
        let seed = Seed::new(NONCE);
        record::encode(&entry, prev_crc, Index(1), &seed, false, &mut bytes);
        bytes
    }

    /// Whether `scan` accepts these bytes as the next record of the chain.
    fn accepts(mut scan: Scan, bytes: &[u8]) -> bool {
        let (offset, space) = scan.space(bytes.len());
        assert_eq!(offset, 0);
        space[..bytes.len()].copy_from_slice(bytes);
        scan.filled(bytes.len());
        match scan.step(bytes.len() as u64) {
            Scanned::Record(header) => header.index == scan.next.index.prev(),
            Scanned::Need(n) => panic!("{n} of {}", bytes.len()),
            Scanned::End => false,
        }
    }

    /// Each of these records is valid by itself.
    #[test]
    fn a_record_that_does_not_follow_ends_the_chain() {
        assert!(accepts(scan(), &record(5, 3, 77)));
        assert!(accepts(scan(), &record(5, 4, 77)), "of a later leader");
        assert!(!accepts(scan(), &record(5, 3, 78)), "after another record");
        assert!(!accepts(scan(), &record(5, 2, 77)), "the term goes back");
        assert!(!accepts(scan(), &record(6, 3, 77)), "one is missing");
        assert!(!accepts(scan(), &record(4, 3, 77)), "a repeated index");
    }

    #[test]
    fn a_scan_from_a_place_accepts_any_previous_record() {
        let from_place = || Scan::at_place(Index(5), 0, NONCE);
        assert!(accepts(from_place(), &record(5, 1, 123)));
        assert!(!accepts(from_place(), &record(6, 1, 123)));
    }
}
