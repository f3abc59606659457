//! Encodes and parses one record of a segment (log file): an entry, the CRC of the record before
//! it, and its own CRC. A *frame* is all bytes of a record. The *nonce* is random for each segment.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | `len`: header, data and CRC without the padding, in bytes; never 0 |
//! | 4 | 1 | `kind` |
//! | 5 | 1 | `flags`: 1 if the data is masked, see [`is_sparse`] |
//! | 6 | 2 | `header_crc`: guards `len` before anything is allocated |
//! | 8 | 8 | `index` |
//! | 16 | 8 | `term` |
//! | 24 | 8 | `timestamp`: ms since the epoch |
//! | 32 | 4 | `prev_crc`: the CRC of the record before |
//! | 36 | 4 | `sync_floor_delta`: `index` minus the highest index known durable at the write |
//! | 40 | n | data |
//! | 40 + n | 0..7 | zeros, so that the frame's length is a multiple of 8 |
//! | | 4 | `crc` over all before, seeded with the segment's nonce |
//!
//! All numbers are little-endian. The CRC covers the nonce and the CRC of the previous record, so
//! the records form a *chain*: neither a stale record of the same file nor a record in a block of
//! another file can be mistaken for the next one. A record can also be checked by itself. Recovery
//! needs that to tell a torn tail from bit rot.

use crate::bytes::{CRC_BYTES, Get, Put, SECTOR};
use crate::entry::{Entry, EntryKind, EntryRef};
use crate::ids::{Index, NUMBER_MAX, Term};

pub(crate) const HEADER: usize = 40;
/// Every record begins at a multiple of this.
pub(crate) const ALIGN: u64 = 8;
const FLAGS_AT: usize = 5;
const MASKED: u8 = 1;
/// The size of the smallest frame, which has no data.
pub(crate) const FRAME_MIN: usize = frame_len(0);

/// The size of the whole frame for this much data, in bytes.
pub(crate) const fn frame_len(data: usize) -> usize {
    (HEADER + data + CRC_BYTES).next_multiple_of(ALIGN as usize)
}

/// The header in front of a record's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHeader {
    pub data_len: usize,
    pub kind: EntryKind,
    pub index: Index,
    pub term: Term,
    pub timestamp_ms: i64,
    pub prev_crc: u32,
    /// The highest index known to be durable when this was written.
    pub sync_floor: Index,
}

impl RecordHeader {
    pub fn frame_len(&self) -> usize {
        frame_len(self.data_len)
    }

    /// The entry in the frame that begins with this header. The frame must have been verified.
    pub(crate) fn entry<'a>(&self, frame: &'a [u8]) -> EntryRef<'a> {
        EntryRef {
            index: self.index,
            term: self.term,
            kind: self.kind,
            timestamp_ms: self.timestamp_ms,
            data: &frame[HEADER..HEADER + self.data_len],
        }
    }

    /// `None` if these bytes are not a record's header in the segment with this nonce.
    pub fn decode(bytes: &[u8; HEADER], nonce: u64) -> Option<Self> {
        Self::decode_seeded(bytes, &Seed::new(nonce))
    }

    pub(crate) fn decode_seeded(bytes: &[u8; HEADER], seed: &Seed) -> Option<Self> {
        let header_crc = u16::from_le_bytes([bytes[6], bytes[7]]);
        if header_crc != seed.header_crc(bytes) {
            return None;
        }
        Self::decode_fields(bytes)
    }

    /// Does not check the header's own CRC: the caller checks a CRC that covers these bytes.
    fn decode_fields(bytes: &[u8; HEADER]) -> Option<Self> {
        let mut get = Get::new(bytes);
        let len = get.u32();
        let [kind, flags] = get.array();
        let _header_crc: [u8; 2] = get.array();
        if len == 0 || flags > MASKED {
            return None;
        }
        let index = Index(get.u64());
        if index.0 > NUMBER_MAX {
            return None;
        }
        let term = Term(get.u64());
        let timestamp_ms = get.i64();
        let prev_crc = get.u32();
        let sync_floor_delta = u64::from(get.u32());
        Some(RecordHeader {
            data_len: (len as usize).checked_sub(HEADER + CRC_BYTES)?,
            kind: EntryKind::from_u8(kind)?,
            index,
            term,
            timestamp_ms,
            prev_crc,
            sync_floor: Index(index.0.checked_sub(sync_floor_delta)?),
        })
    }
}

/// The initial state of all CRCs in a segment. It has already hashed the segment's nonce.
#[derive(Debug, Clone)]
pub(crate) struct Seed(crc32fast::Hasher);

impl Seed {
    pub fn new(nonce: u64) -> Self {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&nonce.to_le_bytes());
        Seed(crc)
    }

    fn header_crc(&self, header: &[u8; HEADER]) -> u16 {
        // The field itself is left out, but the rest is hashed in one piece: for such a short
        // input most of the cost is the call.
        let mut rest = [0; HEADER - 2];
        rest[..6].copy_from_slice(&header[..6]);
        rest[6..].copy_from_slice(&header[8..]);
        let mut crc = self.0.clone();
        crc.update(&rest);
        crc.finalize() as u16
    }

    /// Masks the data, or unmasks it. The key is random, and has no zero byte.
    fn toggle_mask(&self, data: &mut [u8]) {
        let random = u64::from(self.0.clone().finalize()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let key = (random | 0x0101_0101_0101_0101).to_le_bytes();
        let (words, rest) = data.as_chunks_mut::<8>();
        for word in words {
            *word = (u64::from_le_bytes(*word) ^ u64::from_le_bytes(key)).to_le_bytes();
        }
        for (byte, key) in rest.iter_mut().zip(key) {
            *byte ^= key;
        }
    }

    /// The CRC over a frame without its CRC field.
    pub(super) fn frame_crc(&self, body: &[u8]) -> u32 {
        let mut crc = self.0.clone();
        crc.update(body);
        crc.finalize()
    }
}

/// Whether the data may fill a sector with zeros, or nearly so. If a bit flipped in such a record,
/// `torn.rs` would take it for one that was never written.
fn is_sparse(data: &[u8]) -> bool {
    // Each sector that has nothing but data and padding contains one of these chunks.
    const CHUNK: usize = SECTOR / 2 - ALIGN as usize;
    let is_sparse = |chunk: &[u8; CHUNK]| chunk.iter().filter(|byte| **byte != 0).nth(7).is_none();
    data.len() >= 2 * CHUNK && data.as_chunks::<CHUNK>().0.iter().any(is_sparse)
}

/// Restores the data of a frame that was verified. It can't be verified again after that.
#[inline]
pub(crate) fn unmask(frame: &mut [u8], data_len: usize, seed: &Seed) {
    if frame[FLAGS_AT] == MASKED {
        seed.toggle_mask(&mut frame[HEADER..HEADER + data_len]);
    }
}

/// Appends the frame of `entry` to `out`. Returns the frame's CRC, which the next record needs.
/// `may_mask`: the segment has version 3.
pub(crate) fn encode(
    entry: &Entry,
    prev_crc: u32,
    sync_floor: Index,
    seed: &Seed,
    may_mask: bool,
    out: &mut Vec<u8>,
) -> u32 {
    assert!(
        sync_floor < entry.index,
        "an entry cannot be durable before it is written"
    );
    let start = out.len();
    let len = HEADER + entry.data.len() + CRC_BYTES;
    let len_field = u32::try_from(len).expect("the store refuses entries of 4 GiB");
    let is_masked = may_mask && is_sparse(&entry.data);
    let mut header = [0; HEADER];
    Put::new(&mut header)
        .u32(len_field)
        .bytes(&[entry.kind as u8, is_masked.into(), 0, 0]) // kind, flags, room for `header_crc`
        .u64(entry.index.0)
        .u64(entry.term.0)
        .i64(entry.timestamp_ms)
        .u32(prev_crc)
        .u32(u32::try_from(entry.index - sync_floor).expect("unsynced records are limited"));
    let header_crc = seed.header_crc(&header);
    header[6..8].copy_from_slice(&header_crc.to_le_bytes());
    out.extend_from_slice(&header);
    out.extend_from_slice(&entry.data);
    if is_masked {
        seed.toggle_mask(&mut out[start + HEADER..]);
    }
    out.resize(start + frame_len(entry.data.len()) - CRC_BYTES, 0);
    let crc = seed.frame_crc(&out[start..]);
    out.extend_from_slice(&crc.to_le_bytes());
    crc
}

/// The CRC of this complete frame; `None` if it is wrong.
pub(crate) fn verify(frame: &[u8], seed: &Seed) -> Option<u32> {
    let (body, found) = frame.split_last_chunk::<CRC_BYTES>()?;
    let crc = seed.frame_crc(body);
    (*found == crc.to_le_bytes()).then_some(crc)
}

/// What was found at the start of some bytes.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A record that is valid by itself.
    Record {
        header: RecordHeader,
        crc: u32,
    },
    /// More bytes are needed to decide: this many in total.
    Need(usize),
    Bad,
}

/// Parses the start of `bytes`. `available` is the number of bytes that the file has from there
/// on. Never reads past `bytes`, never allocates.
pub fn parse(bytes: &[u8], available: u64, nonce: u64) -> Parsed {
    parse_seeded(bytes, available, &Seed::new(nonce))
}

pub(crate) fn parse_seeded(bytes: &[u8], available: u64, seed: &Seed) -> Parsed {
    if available < FRAME_MIN as u64 {
        return Parsed::Bad;
    }
    let Some(first) = bytes.first_chunk::<HEADER>() else {
        return Parsed::Need(HEADER);
    };
    let Some(header) = RecordHeader::decode_seeded(first, seed) else {
        return Parsed::Bad;
    };
    let len = header.frame_len();
    if len as u64 > available {
        return Parsed::Bad;
    }
    let Some(frame) = bytes.get(..len) else {
        return Parsed::Need(len);
    };
    match verify(frame, seed) {
        Some(crc) => Parsed::Record { header, crc },
        None => Parsed::Bad,
    }
}

/// Like [`parse`], but faster if the record there has the index `guess`.
pub(crate) fn parse_guessing(bytes: &[u8], available: u64, seed: &Seed, guess: Index) -> Parsed {
    match try_guess(bytes, available, seed, guess) {
        Some((header, crc)) => Parsed::Record { header, crc },
        None => parse_seeded(bytes, available, seed),
    }
}

/// The record at the start of `bytes`, if it is complete and has this index. Its CRC covers the
/// header too, so the header's own CRC need not be checked.
fn try_guess(
    bytes: &[u8],
    available: u64,
    seed: &Seed,
    index: Index,
) -> Option<(RecordHeader, u32)> {
    let header = RecordHeader::decode_fields(bytes.first_chunk()?)?;
    if header.index != index || header.frame_len() as u64 > available {
        return None;
    }
    let crc = verify(bytes.get(..header.frame_len())?, seed)?;
    Some((header, crc))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn entry_of(data: Vec<u8>, index: u64, term: u64) -> Entry {
        Entry {
            timestamp_ms: 7,
            ..Entry::command(Index(index), Term(term), data)
        }
    }

    proptest! {
        #[test]
        fn what_was_encoded_is_decoded(
            data in proptest::collection::vec(any::<u8>(), 0..2000),
            index in 1..=NUMBER_MAX, term in any::<u64>(), prev in any::<u32>(),
            nonce in any::<u64>(), back in 1u64..100,
        ) {
            let e = entry_of(data, index, term);
            let floor = Index(index.saturating_sub(back));
            let mut buf = Vec::new();
            let crc = encode(&e, prev, floor, &Seed::new(nonce), false, &mut buf);
            let Parsed::Record { header, crc: found } = parse(&buf, buf.len() as u64, nonce) else {
                panic!("not a record");
            };
            prop_assert_eq!(found, crc);
            prop_assert_eq!(header.prev_crc, prev);
            prop_assert_eq!(header.sync_floor, floor);
            let expected = parse_guessing(&buf, buf.len() as u64, &Seed::new(nonce), e.index);
            prop_assert_eq!(expected, Parsed::Record { header, crc });
            prop_assert_eq!(header.entry(&buf).to_entry(), e);
            // It is not valid in another segment, nor when it is cut short.
            prop_assert_eq!(parse(&buf, buf.len() as u64, nonce ^ 1), Parsed::Bad);
            prop_assert_eq!(parse(&buf, buf.len() as u64 - 8, nonce), Parsed::Bad);
        }

        #[test]
        fn a_flipped_bit_is_seen(
            data in proptest::collection::vec(any::<u8>(), 0..300),
            at in any::<proptest::sample::Index>(), bit in 0u8..8,
        ) {
            let mut buf = Vec::new();
            encode(&entry_of(data, 9, 3), 1, Index(8), &Seed::new(5), false, &mut buf);
            let at = at.index(buf.len());
            buf[at] ^= 1 << bit;
            let len = buf.len() as u64;
            for found in [parse(&buf, len, 5), parse_guessing(&buf, len, &Seed::new(5), Index(9))] {
                prop_assert!(!matches!(found, Parsed::Record { .. }), "still a record");
            }
        }

        #[test]
        fn arbitrary_lengths_allocate_nothing(len in any::<u32>(), nonce in any::<u64>()) {
            // A header with a valid CRC and any length. If the length exceeds the file, the
            // record is bad.
            let mut buf = Vec::new();
            encode(&entry_of(Vec::new(), 1, 1), 0, Index(0), &Seed::new(nonce), false, &mut buf);
            buf[..4].copy_from_slice(&len.to_le_bytes());
            let header: &[u8; HEADER] = buf[..HEADER].try_into().unwrap();
            let crc = Seed::new(nonce).header_crc(header).to_le_bytes();
            buf[6..8].copy_from_slice(&crc);
            let available = buf.len() as u64;
            prop_assert!(!matches!(parse(&buf, available, nonce), Parsed::Need(n) if n as u64 > available));
        }
    }

    /// The header's CRC is right, but one field has a value that no build writes.
    #[test]
    fn a_header_with_an_invalid_field_is_rejected() {
        let decode = |at: usize, field: &[u8]| {
            let mut buf = Vec::new();
            let seed = Seed::new(5);
            encode(
                &entry_of(vec![1; 9], 3, 1),
                0,
                Index(2),
                &seed,
                false,
                &mut buf,
            );
            buf[at..at + field.len()].copy_from_slice(field);
            let mut header: [u8; HEADER] = buf[..HEADER].try_into().unwrap();
            let crc = seed.header_crc(&header).to_le_bytes();
            header[6..8].copy_from_slice(&crc);
            RecordHeader::decode(&header, 5)
        };
        let (len, flags, index) = (0, 5, 8); // offsets in the header
        assert!(decode(index, &NUMBER_MAX.to_le_bytes()).is_some());
        assert!(decode(index, &(NUMBER_MAX + 1).to_le_bytes()).is_none());
        assert!(decode(index, &u64::MAX.to_le_bytes()).is_none());
        assert!(decode(flags, &[MASKED]).is_some() && decode(flags, &[2]).is_none());
        assert!(decode(len, &0u32.to_le_bytes()).is_none());
        assert!(decode(len, &44u32.to_le_bytes()).is_some());
        assert!(
            decode(len, &43u32.to_le_bytes()).is_none(),
            "less than an empty one"
        );
    }
}
