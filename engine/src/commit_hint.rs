//! The commit hint: a file of one sector that says how far the log was known to
//! be committed, so that a restarted replica can apply that much at once.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | magic `AFTIM-CI` |
//! | 8 | 4 | format version |
//! | 12 | 4 | 0 |
//! | 16 | 8 | log id: the same in every file of the directory |
//! | 24 | 8 | commit index |
//! | 508 | 4 | CRC |
//!
//! It is only written if [`Options::commit_hint_every`](crate::store::Options) is set: in place,
//! from time to time, and never synced. It states what was committed *and* durable in this log
//! when it was written. Both stay true. So if a crash leaves an old hint, or none, that is as
//! correct as the newest one. A torn hint has a bad CRC and is ignored. Recovery never needs a
//! hint.
//!
//! But a valid hint is proof. If the log ends before the hint's index, even cleanly, it has lost
//! durable entries, and the store refuses to open.

use crate::bytes::{Put, SECTOR, Sector, fields, seal};
use crate::dir::{Dir, Handle};
use crate::error::Result;
use crate::ids::{Index, NUMBER_MAX};

pub(crate) const NAME: &str = "commit";
const MAGIC: &[u8; 8] = b"AFTIM-CI";
/// The version that is written. Any version up to `bytes::VERSION` can be read.
const VERSION: u32 = 1;
/// The offset of the commit index.
pub(crate) const INDEX_AT: u64 = 24;

/// The content of the sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitHint {
    pub log_id: u64,
    pub index: Index,
}

impl CommitHint {
    pub fn encode(&self) -> Sector {
        let mut sector = [0; SECTOR];
        Put::new(&mut sector)
            .bytes(MAGIC)
            .u32(VERSION)
            .u32(0)
            .u64(self.log_id)
            .u64(self.index.0);
        seal(&mut sector);
        sector
    }

    /// `Ok(None)`: not a hint. `Err(version)`: a hint of this newer version.
    pub fn decode(sector: &Sector) -> std::result::Result<Option<Self>, u32> {
        let Some(mut get) = fields(sector, MAGIC)? else {
            return Ok(None);
        };
        let _always_zero = get.u32();
        let hint = CommitHint {
            log_id: get.u64(),
            index: Index(get.u64()),
        };
        Ok((hint.index.0 <= NUMBER_MAX).then_some(hint))
    }
}

/// The open hint file, and the commit index in it.
pub(crate) struct HintFile {
    pub file: Handle,
    /// `None`: the hint is torn, or belongs to another log. It will be overwritten.
    pub hint: Option<Index>,
}

/// Reads the file, which must exist.
pub(crate) async fn read(dir: &Dir, log_id: u64) -> Result<HintFile> {
    let file = dir.open(NAME).await?;
    let mut sector = [0; SECTOR];
    file.read(&mut sector, 0).await?;
    let hint = CommitHint::decode(&sector).map_err(|found| file.too_new(found))?;
    let hint = hint.filter(|hint| hint.log_id == log_id);
    Ok(HintFile {
        file,
        hint: hint.map(|hint| hint.index),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_was_written_is_read(log_id: u64, index in 0..=NUMBER_MAX, bit in 0..SECTOR * 8) {
            let hint = CommitHint { log_id, index: Index(index) };
            let mut sector = hint.encode();
            prop_assert_eq!(CommitHint::decode(&sector), Ok(Some(hint)));
            sector[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(CommitHint::decode(&sector), Ok(None));
        }
    }

    #[test]
    fn a_newer_version_is_told_from_a_bad_one() {
        let mut sector = CommitHint {
            log_id: 1,
            index: Index(2),
        }
        .encode();
        sector[8] = 9;
        seal(&mut sector);
        assert_eq!(CommitHint::decode(&sector), Err(9));
    }
}
