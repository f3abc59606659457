//! Tells a record that was never completely written from one that was synced and damaged later.
//!
//! A cluster's member appends only into allocated space, so what a crash has left unwritten is
//! missing or reads as zeros. No flipped bit turns any of the following into zeros:
//!
//! | the header | the record is unwritten if these are zeros | because an intact record has there |
//! |---|---|---|
//! | is bad | its part in the first sector | a length, a kind and a CRC |
//! | is bad | all after it, to the end of the next whole sector | data, or else its CRC |
//! | any | a whole sector that the record reaches into | data, which is masked if it is sparse |
//! | is good | the record's CRC | a CRC |
//! | is good | the last bytes of a CRC that is otherwise right | two set bits or more, as computed from the record |
//!
//! A short write can end anywhere, but no data follows it until its sector is complete and synced.
//!
//! Anything else may be damage. Only the first bad record decides: a later one may belong to a later
//! batch.

use super::record::{HEADER, RecordHeader, Seed};
use crate::bytes::{CRC_BYTES, SECTOR, first_nonzero};
use crate::dir::Handle;
use crate::error::Result;
use crate::rule::rule;

/// `bytes` begin with a bad record at `offset`, and end with the file or two sectors after the
/// record.
pub(crate) fn is_unwritten(bytes: &[u8], offset: u64, seed: &Seed) -> bool {
    let Some(header) = bytes.first_chunk() else {
        return true;
    };
    let header = RecordHeader::decode_seeded(header, seed);
    let len = header.map_or(HEADER, |header| header.frame_len());
    if len > bytes.len() || !rule!(DamagedTailsAreNotTorn) {
        return true;
    }
    let are_zeros =
        |from: usize, to: usize| first_nonzero(&bytes[from..to.min(bytes.len())]).is_none();
    let first_sector = SECTOR - (offset % SECTOR as u64) as usize;
    let mut later_sectors = (first_sector..len).step_by(SECTOR);
    let has_zero_sector = later_sectors.any(|at| are_zeros(at, at + SECTOR));
    let is_unwritten = has_zero_sector
        || match header {
            Some(_) => are_zeros(len - CRC_BYTES, len) || ends_inside_crc(&bytes[..len], seed),
            None => {
                are_zeros(0, first_sector.min(HEADER)) || are_zeros(HEADER, HEADER + 2 * SECTOR)
            }
        };
    is_unwritten && (rule!(TornTailsCauseNoDoubt) || are_zeros(0, HEADER))
}

/// Whether a short write has stopped inside the CRC. One missing bit may also be a flipped one.
fn ends_inside_crc(frame: &[u8], seed: &Seed) -> bool {
    let (body, stored) = frame.split_last_chunk().expect("a frame has a CRC");
    let stored = u32::from_le_bytes(*stored);
    let missing = seed.frame_crc(body) ^ stored;
    let written_bits = (u32::BITS - stored.leading_zeros()).next_multiple_of(8);
    missing.trailing_zeros() >= written_bits && missing.count_ones() > 1
}

/// [`is_unwritten`], for the record at `offset` in a file of `len` bytes.
pub(crate) async fn is_unwritten_in(
    file: &Handle,
    offset: u64,
    len: u64,
    nonce: u64,
) -> Result<bool> {
    let seed = Seed::new(nonce);
    let mut header = [0; HEADER];
    file.read(&mut header, offset).await?;
    let frame_len = RecordHeader::decode_seeded(&header, &seed).map_or(HEADER, |h| h.frame_len());
    let wanted = (frame_len + 2 * SECTOR) as u64;
    let mut bytes = vec![0; wanted.min(len.saturating_sub(offset)) as usize];
    file.read(&mut bytes, offset).await?;
    Ok(is_unwritten(&bytes, offset, &seed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;
    use crate::ids::{Index, Term};
    use crate::log::record::encode;

    /// Each record, in a file with zeros after it, with the record's offset and its length.
    fn for_each_record(check: impl Fn(&mut [u8], usize, usize, &Seed)) {
        let seed = Seed::new(7);
        for len in [0, 3, 460, 504, 508, 1100] {
            for fill in [0, 0xff] {
                for offset in [512, 520, 984, 1016] {
                    let entry = Entry::command(Index(5), Term(2), vec![fill; len]);
                    let mut bytes = Vec::new();
                    encode(&entry, 0x1234_5678, Index(4), &seed, true, &mut bytes);
                    let len = bytes.len();
                    bytes.resize(len + 3 * SECTOR, 0);
                    check(&mut bytes, offset, len, &seed);
                }
            }
        }
    }

    #[test]
    fn no_flipped_bit_looks_like_a_torn_write() {
        for_each_record(|bytes, offset, len, seed| {
            for bit in 0..8 * len {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(
                    !is_unwritten(bytes, offset as u64, seed),
                    "{offset} {len} {bit}"
                );
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        });
    }

    #[test]
    fn a_short_write_looks_torn_unless_it_lacks_only_one_bit() {
        for_each_record(|bytes, offset, len, seed| {
            let mut missing_bits = 0;
            for end in (0..len).rev() {
                missing_bits += std::mem::take(&mut bytes[end]).count_ones();
                let is_torn = is_unwritten(bytes, offset as u64, seed);
                assert_eq!(is_torn, missing_bits > 1, "{offset} {len} {end}");
            }
        });
    }

    #[test]
    fn every_choice_of_lost_sectors_looks_like_a_torn_write() {
        for_each_record(|bytes, offset, len, seed| {
            let sector_of = |at: usize| (offset + at) / SECTOR - offset / SECTOR;
            for lost in 1..2 << sector_of(len - 1) {
                let mut torn = bytes.to_vec();
                for (at, byte) in torn.iter_mut().enumerate() {
                    *byte *= u8::from(lost >> sector_of(at) & 1 == 0);
                }
                assert!(
                    is_unwritten(&torn, offset as u64, seed),
                    "{offset} {len} {lost:b}"
                );
            }
        });
    }
}
