//! The header and the name of a *segment*, one of the log's files. The header takes one sector.
//! Records, one for each entry, follow up to the end of the file or to preallocated zeros.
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
//! | 76 | 4 | unproven: how many records before the base were not yet known to be durable |
//! | 80 | 8 | created at: ms since the epoch |
//! | 508 | 4 | CRC |
//!
//! A segment's header completes the segment before it: it states where that one ends, and the CRC
//! of its last record. So starting a new segment, also for a truncation, never writes to the old
//! one. The header also states how far the log was durable at that time: normally up to its end.
//! If a caller had appended without a sync, `unproven` is not 0, and the version is 2.

pub use afterimage_host::store::parse_segment_name as parse_name;

use crate::bytes::{Put, SECTOR, Sector, VERSION_MEMBER, fields, seal};
use crate::dir::Dir;
use crate::fs::SyncMode;
use crate::ids::{Index, NUMBER_MAX, Term};

const MAGIC: &[u8; 8] = b"AFTIMSEG";
/// The version of a segment that begins after durable records.
const VERSION: u32 = 1;
/// The version of a segment that begins after records that may not be durable. Builds that know
/// only the first version would treat those records as durable.
const VERSION_UNPROVEN: u32 = 2;
/// The version of a strict store's segment. It is written as a member's, but has no file `member` beside it.
const VERSION_STRICT: u32 = 5;
pub(crate) const FIRST_RECORD_AT: u64 = SECTOR as u64;
/// The offset of the generation, for error messages.
pub(crate) const GENERATION_AT: u64 = 32;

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
    /// Recovery cut the log after this record as a torn write, but can't rule out that the data
    /// was once durable. If it crashes before it has reported that, the next recovery reports it
    /// from this flag, because the discarded bytes are never read again.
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
        self.encode_for(/* is_member */ false)
    }

    /// Stands in for a bad header. The role of a segment depends only on its base and generation.
    pub(crate) fn of_name(base: Index, generation: u64) -> Self {
        SegmentHeader {
            log_id: 0,
            base,
            generation,
            nonce: 0,
            prev: Link::default(),
            floor: base.prev(),
            created_at_ms: 0,
        }
    }

    /// Older builds must not open a member's segment: they know neither its masks nor its doubts.
    pub(crate) fn encode_for(&self, is_member: bool) -> Sector {
        self.encode_as(is_member.then_some(VERSION_MEMBER))
    }

    pub(crate) fn encode_strict(&self) -> Sector {
        self.encode_as(Some(VERSION_STRICT))
    }

    /// Without a `version`, it takes the lowest that can represent it.
    fn encode_as(&self, version: Option<u32>) -> Sector {
        let unproven = u32::try_from(self.base.prev() - self.floor)
            .expect("the number of unsynced records is limited");
        let version = match unproven {
            _ if let Some(version) = version => version,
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

    /// `log-{base:020}-{generation:016x}.seg`. An open needs it for every segment, and `format!`
    /// pads one character at a time.
    pub fn file_name(&self) -> String {
        let mut name = *b"log-00000000000000000000-0000000000000000.seg";
        put_digits(&mut name[4..24], self.base.0, 10);
        put_digits(&mut name[25..41], self.generation, 16);
        str::from_utf8(&name).expect("digits are ASCII").to_owned()
    }
}

/// Whether this valid header is that of a member that repairs itself.
pub(crate) fn is_of_member(sector: &Sector) -> bool {
    sector[MAGIC.len()..].starts_with(&VERSION_MEMBER.to_le_bytes())
}

/// Whether this valid header is that of a strict store.
pub(crate) fn is_strict(sector: &Sector) -> bool {
    sector[MAGIC.len()..].starts_with(&VERSION_STRICT.to_le_bytes())
}

/// Ends the log before the header's base, by a segment that hides all older records from there on.
/// It is durable on return, so files whose records only it hides can then be removed.
pub(crate) async fn create_empty(
    dir: &Dir,
    header: &SegmentHeader,
    is_member: bool,
    random: u64,
) -> crate::Result<()> {
    let tmp = format!("segment-{random:016x}.tmp");
    let file = dir.create_new(&tmp).await?;
    file.write_all(&header.encode_for(is_member), 0).await?;
    // Sync before the rename: a segment with its final name must have a header.
    file.sync(SyncMode::All).await?;
    dir.rename(&tmp, &header.file_name()).await?;
    dir.sync().await
}

/// Writes `number` at the end of `field`.
fn put_digits(field: &mut [u8], mut number: u64, radix: u64) {
    for digit in field.iter_mut().rev() {
        if number == 0 {
            break;
        }
        *digit = b"0123456789abcdef"[(number % radix) as usize];
        number /= radix;
    }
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

pub(crate) fn start_mark(header: &SegmentHeader) -> Mark {
    Mark {
        index: header.base,
        offset: FIRST_RECORD_AT,
        prev_crc: header.prev.crc,
        prev_term: header.prev.term,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_padded_numbers() {
        for (base, generation) in [(0, 0), (7, 0xfe), (1000, 0x100), (u64::MAX, u64::MAX)] {
            let header = SegmentHeader {
                log_id: 0,
                base: Index(base),
                generation,
                nonce: 0,
                prev: Link::default(),
                floor: Index(0),
                created_at_ms: 0,
            };
            let expected = format!("log-{base:020}-{generation:016x}.seg");
            assert_eq!(header.file_name(), expected);
        }
    }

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
