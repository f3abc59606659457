//! A segment: one of the files that the log consists of. It has one header sector, then records up
//! to the end or to zeros.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | magic `AFTIMSEG` |
//! | 8 | 4 | format version |
//! | 12 | 4 | flags: 1 if the link is doubtful, see [`Link::doubtful`] |
//! | 16 | 8 | log id: the same in every file of the directory |
//! | 24 | 8 | base: index of the first record |
//! | 32 | 8 | generation: one above every generation before it |
//! | 40 | 8 | nonce: seeds the records' CRCs |
//! | 48 | 8 | term of the record before the base |
//! | 56 | 8 | generation of the segment that holds that record; 0: none |
//! | 64 | 8 | where that record ends in its file |
//! | 72 | 4 | CRC of that record |
//! | 76 | 4 | records before the base that were not known to be durable when this was written |
//! | 80 | 8 | created at: ms since the epoch |
//! | 508 | 4 | CRC |
//!
//! A segment's header completes the segment before it: it states where that one ends, and the CRC
//! of its last record. So neither a roll nor a truncation writes to the old segment again. The
//! header also states how far the log was durable at that time. That is all of it, unless a
//! caller appended without asking for a sync. Only in that case does the header have version 2.

use std::sync::Arc;

use super::places::Places;
use super::record::{self, RecordHeader, Seed};
use super::scan::{Scan, Scanned};
use crate::bytes::{Put, SECTOR, Sector, fields, seal};
use crate::dir::Handle;
use crate::entry::{Entry, EntryRef};
use crate::error::{Corruption, Error, Result};
use crate::ids::{Index, NUMBER_MAX, Term};
use crate::rule::rule;
use crate::sync::{Mutex, MutexGuard, lock};

const MAGIC: &[u8; 8] = b"AFTIMSEG";
/// The version of a segment that begins after durable records.
const VERSION: u32 = 1;
/// The version of a segment that begins after records that may not be durable. Builds that know
/// only the first version would treat those records as durable.
const VERSION_UNPROVEN: u32 = 2;
/// The offset of the first record.
pub(crate) const RECORDS: u64 = SECTOR as u64;
/// The most bytes that `Segment::read` and `visit` read at once, except for a larger record.
const READ: usize = 64 << 10;
/// A cursor reads at least one page at once: a smaller read would cost as much.
const READ_MIN: usize = 4 << 10;
const READ_MAX: usize = 1 << 20;
/// Up to this many bytes are read without an allocation: usually enough for one record.
const SMALL: usize = 2 << 10;

/// The record before a segment's first one, which is in an older segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Link {
    pub term: Term,
    /// The generation of the segment that holds it; 0 if there is none, because the log begins
    /// here or a snapshot replaces what came before.
    pub generation: u64,
    /// Where it ends in its file.
    pub end: u64,
    pub crc: u32,
    /// After this record there was data that a recovery treated as a torn tail, but that might
    /// once have been durable. This is stored because that recovery may have crashed before it
    /// reported the cut, and the next one does not look there.
    pub doubtful: bool,
}

const DOUBTFUL: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentHeader {
    pub log_id: u64,
    pub base: Index,
    pub generation: u64,
    pub nonce: u64,
    pub prev: Link,
    /// The highest index known to be durable when this was written. That is the one before the
    /// base, unless a caller appended without a sync.
    pub floor: Index,
    pub created_at_ms: i64,
}

impl SegmentHeader {
    pub fn encode(&self) -> Sector {
        let unproven = u32::try_from(self.base.prev() - self.floor)
            .expect("the writer syncs before so many records are not");
        let version = match unproven {
            0 => VERSION,
            _ => VERSION_UNPROVEN,
        };
        let mut sector = [0; SECTOR];
        Put::new(&mut sector)
            .bytes(MAGIC)
            .u32(version)
            .u32(if self.prev.doubtful { DOUBTFUL } else { 0 })
            .u64(self.log_id)
            .u64(self.base.0)
            .u64(self.generation)
            .u64(self.nonce)
            .u64(self.prev.term.0)
            .u64(self.prev.generation)
            .u64(self.prev.end)
            .u32(self.prev.crc)
            .u32(unproven)
            .i64(self.created_at_ms);
        seal(&mut sector);
        sector
    }

    /// `Ok(None)`: not a header. `Err(version)`: a header of this newer version.
    pub fn decode(sector: &Sector) -> std::result::Result<Option<Self>, u32> {
        let Some(mut get) = fields(sector, MAGIC)? else {
            return Ok(None);
        };
        let flags = get.u32();
        let log_id = get.u64();
        let base = Index(get.u64());
        let generation = get.u64();
        let nonce = get.u64();
        let term = Term(get.u64());
        let prev_generation = get.u64();
        let end = get.u64();
        let crc = get.u32();
        let unproven = u64::from(get.u32());
        let created_at_ms = get.i64();
        let valid = 1..=NUMBER_MAX;
        if !valid.contains(&base.0) || !valid.contains(&generation) || end > NUMBER_MAX {
            return Ok(None);
        }
        let Some(floor) = base.prev().0.checked_sub(unproven).map(Index) else {
            return Ok(None);
        };
        Ok(Some(SegmentHeader {
            log_id,
            base,
            generation,
            nonce,
            prev: Link {
                term,
                generation: prev_generation,
                end,
                crc,
                doubtful: flags & DOUBTFUL != 0,
            },
            floor,
            created_at_ms,
        }))
    }

    pub fn file_name(&self) -> String {
        format!("log-{:020}-{:016x}.seg", self.base.0, self.generation)
    }
}

/// The base and the generation in a segment's name. The name is only a hint: the header counts.
pub(crate) fn parse_name(name: &str) -> Option<(Index, u64)> {
    let (base, generation) = name
        .strip_prefix("log-")?
        .strip_suffix(".seg")?
        .split_once('-')?;
    if base.len() != 20 || generation.len() != 16 {
        return None;
    }
    Some((
        Index(base.parse().ok()?),
        u64::from_str_radix(generation, 16).ok()?,
    ))
}

/// A position between two records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The index of the record that begins here.
    pub index: Index,
    pub offset: u64,
    /// The CRC of the previous record.
    pub prev_crc: u32,
    /// The term of the previous record.
    pub prev_term: Term,
}

/// A live segment. It can be read while it is being written, because readers ask only for records
/// that the writer has finished.
#[derive(Debug)]
pub(crate) struct Segment {
    pub header: SegmentHeader,
    pub file: Handle,
    places: Mutex<Places>,
}

/// A reader's position in a segment, and the data that it has read ahead.
#[derive(Debug)]
pub(crate) struct Cursor {
    scan: Scan,
    /// The file's length; `u64::MAX` while it is not known.
    file_end: u64,
    /// How many bytes are read at once.
    read: usize,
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
            places: Mutex::new(places),
        }
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        lock(&self.places)
    }

    /// Remembers that records end at these positions, so that they are found faster later.
    pub fn learn(&self, found: &[Mark]) {
        let mut places = self.places();
        for &mark in found {
            places.push(mark);
        }
    }

    /// A cursor at the record `from`, or at an earlier one whose place is known. It reads about
    /// `read` bytes at once.
    pub fn cursor(&self, from: Index, read: usize) -> Cursor {
        let (scan, known) = {
            let places = self.places();
            let end = places.end();
            let scan = if from >= end.index {
                Scan::at_mark(end, self.header.nonce)
            } else {
                match places.around(from) {
                    (first, _) if first == self.header.base => Scan::new(&self.header),
                    (first, bytes) => Scan::at_place(first, bytes.start, self.header.nonce),
                }
            };
            (scan, end.index)
        };
        Cursor {
            scan,
            file_end: u64::MAX,
            read: read.clamp(READ_MIN, READ_MAX),
            known,
        }
    }

    /// The next record, which must exist. Checks it, and that it continues the one before it.
    pub fn advance(&self, cursor: &mut Cursor) -> Result<RecordHeader> {
        loop {
            let scan = &mut cursor.scan;
            let found = match scan.step(cursor.file_end) {
                Scanned::End if !rule!(ReadersCheckRecords) => scan.step_unchecked(cursor.file_end),
                found => found,
            };
            match found {
                Scanned::Record(header) => {
                    if header.index >= cursor.known {
                        self.learn(&[scan.next]);
                    }
                    return Ok(header);
                }
                Scanned::Need(n) if n > cursor.read && cursor.file_end == u64::MAX => {
                    // The length is checked before anything is allocated for a record whose
                    // length field may be corrupt.
                    cursor.file_end = self.file.len_now()?;
                }
                Scanned::Need(n) => {
                    let (offset, buf) = scan.space(n.max(cursor.read));
                    let asked = buf.len();
                    let got = self.file.read_now(buf, offset)?;
                    scan.filled(got);
                    if got < asked {
                        cursor.file_end = offset + got as u64;
                    }
                }
                Scanned::End => return Err(self.corrupt(scan.next.offset)),
            }
        }
    }

    /// The records `from..=to`, which must have been written. Stops before their data exceeds
    /// `max_bytes`, but returns at least one. Checks every record on the way.
    pub fn read(&self, from: Index, to: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        assert!(self.header.base <= from && from <= to);
        let read = max_bytes.min(READ).min(self.len_of(from, to));
        let mut cursor = self.cursor(from, read);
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
        Ok(entries)
    }

    /// An upper limit for the number of bytes that hold these records, if their places are known.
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
            around.filter(|(_, bytes)| bytes.end - bytes.start <= READ as u64)
        else {
            // The place is not known, or there is too much to read at once.
            let mut cursor = self.cursor(index, 0);
            loop {
                let header = self.advance(&mut cursor)?;
                if header.index == index {
                    return Ok(visit(cursor.entry(&header)));
                }
            }
        };
        let len = (bytes.end - bytes.start) as usize;
        let mut small = [0; SMALL];
        let mut large = Vec::new();
        let buf = if let Some(buf) = small.get_mut(..len) {
            buf
        } else {
            large.resize(len, 0);
            &mut large
        };
        let got = self.file.read_now(buf, bytes.start)?;
        match self.pick(&buf[..got], first, index) {
            Ok((header, frame)) => Ok(visit(header.entry(frame))),
            Err(offset) => Err(self.corrupt(bytes.start + offset)),
        }
    }

    /// Finds the record `index` in bytes that begin with the record `first`. The error is the
    /// offset of the bad record.
    fn pick<'a>(
        &self,
        bytes: &'a [u8],
        first: Index,
        index: Index,
    ) -> std::result::Result<(RecordHeader, &'a [u8]), u64> {
        let seed = Seed::new(self.header.nonce);
        let mut at = 0;
        let mut expected = first;
        loop {
            let rest = &bytes[at..];
            let header = (rest.first_chunk())
                .and_then(|header| RecordHeader::decode_seeded(header, &seed))
                .filter(|header| header.index == expected)
                .ok_or(at as u64)?;
            let frame = rest.get(..header.frame_len()).ok_or(at as u64)?;
            if expected == index {
                let checks = rule!(ReadersCheckRecords) && rule!(RecordsAreChecked);
                let is_good = !checks || record::verify(frame, &seed).is_some();
                return is_good.then_some((header, frame)).ok_or(at as u64);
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
        let mut cursor = self.cursor(index.prev(), 0);
        while cursor.next() < index {
            self.advance(&mut cursor)?;
        }
        Ok(cursor.scan.next)
    }

    pub fn corrupt(&self, offset: u64) -> Error {
        self.file.corrupt(offset, Corruption::DurableRecord)
    }
}

/// The position of a segment's first record.
pub(crate) fn start_mark(header: &SegmentHeader) -> Mark {
    Mark {
        index: header.base,
        offset: RECORDS,
        prev_crc: header.prev.crc,
        prev_term: header.prev.term,
    }
}

pub(crate) type SharedSegment = Arc<Segment>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_accepted_only_as_it_is_written() {
        let name = "log-00000000000000000007-00000000000000fe.seg";
        assert_eq!(parse_name(name), Some((Index(7), 0xfe)));
        for other in [
            "log-7-fe.seg",
            "log-00000000000000000007-fe.seg",
            "log-7-00000000000000fe.seg",
            "log-00000000000000000007-00000000000000fe.seg.bak",
            "log-000000000000000000x7-00000000000000fe.seg",
            "log-00000000000000000007.seg",
            "snapshot",
        ] {
            assert_eq!(parse_name(other), None, "{other}");
        }
    }
}
