//! Encodes the header of the snapshot file, and computes the offsets in it. After the header come
//! the membership and the data, in chunks with a CRC each. `snapshot/mod.rs` has the byte table.

use crate::bytes::{CRC_BYTES, Get, Put, SECTOR, Sector, fields, seal};
use crate::ids::{Index, NUMBER_MAX, Term};
use crate::membership::{Membership, decode_membership};
use crate::raft::history::TermStart;
use crate::repair::wire::Wire;

const MAGIC: &[u8; 8] = b"AFTIMSNP";
/// The versions that are written. Every one up to `bytes::VERSION` can be read.
const VERSION: u32 = 1;
const VERSION_WITH_TRAILER: u32 = 4;
/// A membership's encoding is at most this long, in bytes.
pub(crate) const MEMBERSHIP_BYTES_MAX: usize = 1 << 20;

/// The offset of the terms in the first sector. Older versions leave zeros there, and ignore them.
const TERMS_AT: usize = 80;
/// So many of the newest terms fit there. The earlier terms follow the chunks, as the *trailer*.
pub(crate) const HEADER_TERMS_MAX: usize = 17;
const TRAILER_LEN_AT: usize = 68;

/// The first sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub chunk_bytes: u32,
    pub log_id: u64,
    pub last_index: Index,
    pub last_term: Term,
    /// Log segments with a lower generation (their serial number) are no longer part of the log.
    pub min_generation: u64,
    pub data_len: u64,
    /// The CRC over the chunks' CRCs, not over the data itself. Only `inspect` checks it.
    pub data_crc: u32,
    pub membership_len: u32,
    pub membership_crc: u32,
    /// Random, and part of each chunk's CRC, so that a chunk of another snapshot is not accepted.
    pub nonce: u64,
}

impl Header {
    pub fn encode(&self) -> Sector {
        self.encode_with(&[]).0
    }

    pub(crate) fn terms_in(sector: &Sector) -> Vec<TermStart> {
        Wire::take(&mut &sector[TERMS_AT..]).unwrap_or_default()
    }

    pub(crate) fn trailer_len_in(sector: &Sector) -> u64 {
        Get::new(&sector[TRAILER_LEN_AT..]).u32().into()
    }

    /// `None` if the bytes are bad.
    pub(crate) fn terms_in_trailer(&self, trailer: &[u8]) -> Option<Vec<TermStart>> {
        let (terms, crc) = trailer.split_last_chunk()?;
        (self.trailer_crc(terms) == *crc).then(|| Wire::from_all(terms))?
    }

    /// The trailer counts as the chunk after the last one.
    fn trailer_crc(&self, terms: &[u8]) -> [u8; CRC_BYTES] {
        self.chunks().crc(self.chunk_count(), terms).to_le_bytes()
    }

    /// The header, and the trailer, which is empty if the header has all terms.
    pub(crate) fn encode_with(&self, terms: &[TermStart]) -> (Sector, Vec<u8>) {
        let (earlier, newest) = terms.split_at(terms.len().saturating_sub(HEADER_TERMS_MAX));
        let mut trailer = Vec::new();
        let mut version = VERSION;
        if !earlier.is_empty() {
            earlier.to_vec().put(&mut trailer);
            trailer.extend(self.trailer_crc(&trailer));
            version = VERSION_WITH_TRAILER;
        }
        let (mut sector, mut encoded_terms) = ([0; SECTOR], Vec::new());
        newest.to_vec().put(&mut encoded_terms);
        Put::new(&mut sector)
            .bytes(MAGIC)
            .u32(version)
            .u32(self.chunk_bytes)
            .u64(self.log_id)
            .u64(self.last_index.0)
            .u64(self.last_term.0)
            .u64(self.min_generation)
            .u64(self.data_len)
            .u32(self.data_crc)
            .u32(self.membership_len)
            .u32(self.membership_crc)
            .u32(trailer.len() as u32)
            .u64(self.nonce)
            .bytes(&encoded_terms);
        seal(&mut sector);
        (sector, trailer)
    }

    /// `Ok(None)`: not a header. `Err(version)`: a header of a newer version, which this build
    /// can't read.
    pub fn decode(sector: &Sector) -> Result<Option<Self>, u32> {
        let Some(mut get) = fields(sector, MAGIC)? else {
            return Ok(None);
        };
        let header = Header {
            chunk_bytes: get.u32(),
            log_id: get.u64(),
            last_index: Index(get.u64()),
            last_term: Term(get.u64()),
            min_generation: get.u64(),
            data_len: get.u64(),
            data_crc: get.u32(),
            membership_len: get.u32(),
            membership_crc: get.u32(),
            nonce: {
                get.u32(); // the length of the trailer
                get.u64()
            },
        };
        let is_valid = header.chunk_bytes > 0
            && header.last_index.0 <= NUMBER_MAX
            && header.min_generation <= NUMBER_MAX
            && header.membership_len as usize <= MEMBERSHIP_BYTES_MAX;
        Ok(is_valid.then_some(header))
    }

    /// Decodes the bytes after the header. `None` if they are bad.
    pub(crate) fn membership(&self, bytes: &[u8]) -> Option<Membership> {
        if crc32fast::hash(bytes) != self.membership_crc {
            return None;
        }
        decode_membership(bytes)
    }

    pub(crate) fn chunk_count(&self) -> u64 {
        self.data_len.div_ceil(u64::from(self.chunk_bytes))
    }

    /// Where the trailer begins, or else the file ends. `None`: no file can be that long.
    pub(crate) fn chunks_end(&self) -> Option<u64> {
        let crcs = self.chunk_count().checked_mul(CRC_BYTES as u64)?;
        crcs.checked_add(self.data_len)?
            .checked_add(chunks_start(self.membership_len as usize))
    }

    pub(crate) fn chunks(&self) -> ChunkLayout {
        ChunkLayout {
            start: chunks_start(self.membership_len as usize),
            chunk_bytes: u64::from(self.chunk_bytes),
            nonce: self.nonce,
        }
    }
}

pub(crate) fn chunks_start(membership_len: usize) -> u64 {
    (SECTOR + membership_len.next_multiple_of(SECTOR)) as u64
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ChunkLayout {
    pub start: u64,
    pub chunk_bytes: u64,
    pub nonce: u64,
}

impl ChunkLayout {
    /// The offset of chunk `number` in the file; `None` if it is past what a file can hold.
    pub fn offset(&self, number: u64) -> Option<u64> {
        number
            .checked_mul(self.chunk_bytes + CRC_BYTES as u64)?
            .checked_add(self.start)
    }

    /// The CRC of chunk `number`. It covers the nonce and the number, so that a chunk in the
    /// wrong place is not accepted.
    pub fn crc(&self, number: u64, data: &[u8]) -> u32 {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&self.nonce.to_le_bytes());
        crc.update(&number.to_le_bytes());
        crc.update(data);
        crc.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(sector in proptest::collection::vec(any::<u8>(), SECTOR)) {
            let mut sector: Sector = sector.try_into().unwrap();
            sector[..8].copy_from_slice(MAGIC);
            sector[8..12].copy_from_slice(&VERSION.to_le_bytes());
            seal(&mut sector);
            if let Ok(Some(header)) = Header::decode(&sector) {
                let _ = header.chunks().offset(u64::MAX / 2);
                // The first 72 bytes survive a round trip, except for the length of the trailer.
                sector[68..72].fill(0);
                prop_assert_eq!(header.encode()[..72].to_vec(), sector[..72].to_vec());
            }
        }
    }
}
