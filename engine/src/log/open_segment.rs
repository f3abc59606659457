//! Reads the records of an open segment (one file of the log): in order with a [`Cursor`], or one
//! by its index. A record's *place* is its offset in the file; places are remembered as records are
//! written or read. A `Mark` is a place with the CRC and term of the record before it, which the
//! next record must continue. The format is in `segment.rs`. `rule!` is always true in production.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::places::Places;
use super::record::{self, RecordHeader, Seed};
use super::scan::{Scan, Scanned};
use super::segment::{Mark, SegmentHeader, start_mark};
use crate::dir::Handle;
use crate::entry::{Entry, EntryRef};
use crate::error::{Corruption, Error, Result};
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::rule::rule;
use crate::sync::{Mutex, MutexGuard, lock};

/// The most bytes that `Segment::read` and `visit` read at once, except for a larger record.
pub(crate) const READ_BYTES: Limit<usize> = Limit(64 << 10, Knob::ReadBytes);
/// A cursor reads at least one page at once: a smaller read would cost as much.
const READ_MIN: Limit<usize> = Limit(4 << 10, Knob::ReadBytesMin);
const READ_MAX: Limit<usize> = Limit(1 << 20, Knob::ReadBytesMax);
/// Up to this many bytes are read without an allocation: usually enough for one record.
const STACK_BUFFER: usize = 2 << 10;

/// A segment of the log. It can be read while it is being written, because readers ask only for
/// records that the writer has finished.
#[derive(Debug)]
pub(crate) struct Segment {
    pub header: SegmentHeader,
    pub file: Handle,
    /// This process has created it with version 3 or 5.
    pub masks: bool,
    places: Mutex<Places>,
    bytes: AtomicU64,
}

pub(crate) type SharedSegment = Arc<Segment>;

/// A reader's position in a segment, and the data that it has read ahead.
#[derive(Debug)]
pub(crate) struct Cursor {
    scan: Scan,
    /// The file's length, once it is known.
    file_end: Option<u64>,
    /// How many bytes are read at once.
    read_bytes: usize,
    /// The places of all records before this one are already known.
    known: Index,
}

impl Cursor {
    /// The index of the next record.
    pub fn next(&self) -> Index {
        self.scan.next.index
    }

    /// The entry of the last record found.
    pub fn entry(&self, header: &RecordHeader) -> EntryRef<'_> {
        self.scan.entry(header)
    }
}

impl Segment {
    pub fn new(header: SegmentHeader, file: Handle) -> Self {
        Segment::with_places(header, file, Places::new(start_mark(&header)))
    }

    pub fn with_places(header: SegmentHeader, file: Handle, places: Places) -> Self {
        Segment {
            header,
            file,
            masks: false,
            places: Mutex::new(places),
            bytes: AtomicU64::new(0),
        }
    }

    /// The space that the file takes, as far as [`Segment::grown_to`] was told.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn grown_to(&self, bytes: u64) {
        self.bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        lock(&self.places)
    }

    /// Remembers that records end at these positions, so that they are found faster later.
    pub fn remember_places(&self, found: &[Mark]) {
        let mut places = self.places();
        for &mark in found {
            places.push(mark);
        }
    }

    /// A cursor at the record `from`, or at an earlier one whose place is known. It reads about
    /// `read_bytes` at once.
    pub fn cursor(&self, from: Index, read_bytes: usize) -> Cursor {
        let places = self.places();
        let end = places.end();
        let scan = if from >= end.index {
            Scan::at_mark(end, self.header.nonce)
        } else {
            // Not every place is kept. `around` gives the nearest record at or before `from` that
            // has one, and the byte range from there to the next place. The header has the mark of
            // the first record. At any other place, the link to the record before is not checked.
            match places.around(from) {
                (first, _) if first == self.header.base => Scan::new(&self.header),
                (first, bytes) => Scan::at_place(first, bytes.start, self.header.nonce),
            }
        };
        Cursor {
            scan,
            file_end: None,
            read_bytes: read_bytes.max(READ_MIN.get()).min(READ_MAX.get()),
            known: end.index,
        }
    }

    /// The next record, which must exist. Checks it, and that it continues the one before it.
    pub fn advance(&self, cursor: &mut Cursor) -> Result<RecordHeader> {
        loop {
            let scan = &mut cursor.scan;
            let file_end = cursor.file_end.unwrap_or(u64::MAX);
            let found = match scan.step(file_end) {
                Scanned::End if !rule!(ReadersCheckRecords) => scan.step_unchecked(file_end),
                found => found,
            };
            match found {
                Scanned::Record(header) => {
                    if header.index >= cursor.known {
                        self.remember_places(&[scan.next]);
                    }
                    return Ok(header);
                }
                Scanned::Need(n) if n > cursor.read_bytes && cursor.file_end.is_none() => {
                    // The record's length may be corrupt. `step` must compare it with the file's
                    // length before a large buffer is allocated.
                    cursor.file_end = Some(self.file.len_now()?);
                }
                Scanned::Need(n) => {
                    let (offset, buf) = scan.space(n.max(cursor.read_bytes));
                    let asked = buf.len();
                    let got = self.file.read_now(buf, offset)?;
                    scan.filled(got);
                    if got < asked {
                        cursor.file_end = Some(offset + got as u64);
                    }
                }
                Scanned::End => return Err(self.corrupt(scan.next.offset)),
            }
        }
    }

    /// The records `from..=to`, which must have been written. Stops before their data exceeds
    /// `max_bytes`, but returns at least one. Checks every record on the way. `buf` is scratch
    /// space, which the caller may keep for the next read.
    pub fn read(
        &self,
        from: Index,
        to: Index,
        max_bytes: usize,
        buf: &mut Vec<u8>,
    ) -> Result<Vec<Entry>> {
        assert!(self.header.base <= from && from <= to);
        let read_bytes = max_bytes.min(READ_BYTES.get()).min(self.len_of(from, to));
        let mut cursor = self.cursor(from, read_bytes);
        cursor.scan.use_buffer(std::mem::take(buf));
        let mut entries = Vec::new();
        let mut bytes = 0;
        while cursor.next() <= to {
            let header = self.advance(&mut cursor)?;
            if header.index < from {
                continue;
            }
            bytes += header.data_len;
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(cursor.entry(&header).to_entry());
        }
        *buf = cursor.scan.into_buffer();
        Ok(entries)
    }

    /// An upper bound on the bytes that hold these records; `usize::MAX` if a place is unknown.
    fn len_of(&self, from: Index, to: Index) -> usize {
        let places = self.places();
        if to >= places.end().index {
            return usize::MAX;
        }
        let (_, first) = places.around(from);
        let (_, last) = places.around(to);
        usize::try_from(last.end - first.start).unwrap_or(usize::MAX)
    }

    /// Passes the record `index`, which must exist, to `visit`. If its place is known, this takes
    /// one read of little more than the record, and no other record's data is checked.
    pub fn visit<T>(&self, index: Index, visit: impl FnOnce(EntryRef<'_>) -> T) -> Result<T> {
        let around = {
            let places = self.places();
            (index < places.end().index).then(|| places.around(index))
        };
        let Some((first, bytes)) =
            around.filter(|(_, bytes)| bytes.end - bytes.start <= READ_BYTES.get() as u64)
        else {
            // The place is not known, or there is too much to read at once.
            let mut cursor = self.cursor(index, READ_MIN.get());
            loop {
                let header = self.advance(&mut cursor)?;
                if header.index == index {
                    return Ok(visit(cursor.entry(&header)));
                }
            }
        };
        let len = (bytes.end - bytes.start) as usize;
        let mut small = [0; STACK_BUFFER];
        let mut large = Vec::new();
        let buf = if let Some(buf) = small.get_mut(..len) {
            buf
        } else {
            large.resize(len, 0);
            &mut large
        };
        let got = self.file.read_now(buf, bytes.start)?;
        match self.find_record(&mut buf[..got], first, index) {
            Ok((header, frame)) => Ok(visit(header.entry(frame))),
            Err(offset) => Err(self.corrupt(bytes.start + offset)),
        }
    }

    /// Finds the record `index` in bytes that begin with the record `first`. The error is the
    /// offset of the bad record.
    fn find_record<'a>(
        &self,
        bytes: &'a mut [u8],
        first: Index,
        index: Index,
    ) -> std::result::Result<(RecordHeader, &'a [u8]), u64> {
        let crc_seed = Seed::new(self.header.nonce);
        let mut at = 0;
        let mut expected = first;
        loop {
            let rest = &bytes[at..];
            let header = rest
                .first_chunk()
                .and_then(|header| RecordHeader::decode_seeded(header, &crc_seed))
                .filter(|header| header.index == expected)
                .ok_or(at as u64)?;
            let frame = rest.get(..header.frame_len()).ok_or(at as u64)?;
            if expected == index {
                let checks = rule!(ReadersCheckRecords) && rule!(RecordsAreChecked);
                let is_good = !checks || record::verify(frame, &crc_seed).is_some();
                let frame = &mut bytes[at..at + header.frame_len()];
                record::unmask(frame, header.data_len, &crc_seed);
                return is_good.then_some((header, &*frame)).ok_or(at as u64);
            }
            at += frame.len();
            expected = expected.next();
        }
    }

    /// The position at which the record `index` begins, or would begin. All records before it
    /// must exist.
    pub fn locate(&self, index: Index) -> Result<Mark> {
        if index == self.header.base {
            return Ok(start_mark(&self.header));
        }
        // The record before `index` must be read, because the mark has its CRC and term.
        let mut cursor = self.cursor(index.prev(), READ_MIN.get());
        while cursor.next() < index {
            self.advance(&mut cursor)?;
        }
        Ok(cursor.scan.next)
    }

    pub fn corrupt(&self, offset: u64) -> Error {
        self.file.corrupt(offset, Corruption::DurableRecord)
    }
}
