//! The file of the hard state: the term and the vote, which a Raft node must never forget. It has
//! two sectors (*slots*), written in turn. The valid one with the higher sequence is *current*.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | magic `AFTIM-HS` |
//! | 8 | 4 | format version |
//! | 12 | 4 | flags: 1 if there is a vote, 2 if doubtful |
//! | 16 | 8 | log id: the same in every file of the directory |
//! | 24 | 8 | sequence: the slot with the higher one is current |
//! | 32 | 8 | term |
//! | 40 | 8 | vote |
//! | 48 | 4 | CRC of the other slot when this one was written |
//! | 508 | 4 | CRC |
//!
//! A write never touches the current slot. So if a crash interrupts a write, the last acknowledged
//! state is still there.
//!
//! A slot can be bad for two reasons: a write stopped in the middle and then the power failed, or
//! bit rot. Only bit rot can destroy an acknowledged state. The CRC at the end distinguishes them:
//! after an unfinished write it is still the CRC of the slot's previous content, which the current
//! slot has recorded (offset 48).
//!
//! A recovery that accepts bit rot in a slot overwrites it, and may crash before it has reported
//! that. So it marks the new slot *doubtful*, and each open reports it until the next `write`.

use crate::bytes::{Put, SECTOR, Sector, fields, seal};
use crate::dir::{Dir, Handle};
use crate::entry::HardState;
use crate::error::{Corruption, Result};
use crate::fs::SyncMode;
use crate::ids::{NUMBER_MAX, NodeId, Term};
use crate::rule::rule;
use crate::sometimes::sometimes;

pub(crate) const NAME: &str = "hardstate";
const MAGIC: &[u8; 8] = b"AFTIM-HS";
/// The version that is written. All versions of the format can be read.
const VERSION: u32 = 1;
/// The sequence of the current slot in a new file.
const FIRST_SEQUENCE: u64 = 1;

/// The content of one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    pub log_id: u64,
    pub sequence: u64,
    pub hard_state: HardState,
    pub doubtful: bool,
    /// The CRC of the other slot when this one was written.
    pub other_crc: u32,
}

const VOTE: u32 = 1;
const DOUBTFUL: u32 = 2;

impl Slot {
    pub fn encode(&self) -> Sector {
        let vote = self.hard_state.vote.map_or(0, |_| VOTE);
        let doubtful = if self.doubtful { DOUBTFUL } else { 0 };
        let mut sector = [0; SECTOR];
        Put::new(&mut sector)
            .bytes(MAGIC)
            .u32(VERSION)
            .u32(vote | doubtful)
            .u64(self.log_id)
            .u64(self.sequence)
            .u64(self.hard_state.term.0)
            .u64(self.hard_state.vote.map_or(0, |id| id.0))
            .u32(self.other_crc);
        seal(&mut sector);
        sector
    }

    /// `Ok(None)`: a bad magic, CRC or sequence. `Err(version)`: a slot of this newer version.
    pub fn decode(sector: &Sector) -> std::result::Result<Option<Self>, u32> {
        let Some(mut get) = fields(sector, MAGIC)? else {
            return Ok(None);
        };
        let flags = get.u32();
        let log_id = get.u64();
        let sequence = get.u64();
        let term = Term(get.u64());
        let vote = NodeId(get.u64());
        let other_crc = get.u32();
        if sequence > NUMBER_MAX {
            return Ok(None);
        }
        Ok(Some(Slot {
            log_id,
            sequence,
            hard_state: HardState {
                term,
                vote: (flags & VOTE != 0).then_some(vote),
            },
            doubtful: flags & DOUBTFUL != 0,
            other_crc,
        }))
    }

    fn crc(&self) -> u32 {
        stored_crc(&self.encode())
    }

    /// Whether the bad slot `other` can't have held a newer acknowledged state. That is so if its
    /// CRC field is unchanged since this slot was written: no later write to it was completed.
    ///
    /// An interrupted write leaves the whole CRC unchanged: disks write in units of eight bytes or
    /// more, and the CRC is in the last four. If a write could stop within the CRC, bit rot there
    /// could not always be distinguished from it.
    pub fn is_newer_than(&self, other: &Sector) -> bool {
        stored_crc(other) == self.other_crc
    }
}

fn stored_crc(sector: &Sector) -> u32 {
    let (_, crc) = sector.split_at(SECTOR - 4);
    u32::from_le_bytes([crc[0], crc[1], crc[2], crc[3]])
}

#[derive(Debug, Clone)]
pub(crate) struct HardStateFile {
    file: Handle,
    pub current: Slot,
    /// The other slot is bad, but is known to be the older one.
    pub has_bad_older_slot: bool,
}

impl HardStateFile {
    /// Creates the file. Its content and its name are durable on return. The caller must make the
    /// name of the directory itself durable.
    pub async fn create(dir: &Dir, log_id: u64, tmp: &str) -> Result<Self> {
        Self::publish(
            dir,
            log_id,
            FIRST_SEQUENCE,
            HardState::default(),
            /* doubtful */ false,
            tmp,
        )
        .await
    }

    /// Replaces a damaged file, in one step, by one with the current state.
    pub async fn recreate(&self, dir: &Dir, tmp: &str) -> Result<Self> {
        let Slot {
            log_id,
            sequence,
            hard_state,
            ..
        } = self.current;
        Self::publish(
            dir,
            log_id,
            sequence | 1,
            hard_state,
            self.current.doubtful,
            tmp,
        )
        .await
    }

    /// Replaces a damaged or missing file, in one step, by one that does not count as new.
    pub async fn replace(dir: &Dir, log_id: u64, hard_state: HardState, tmp: &str) -> Result<Self> {
        Self::publish(
            dir,
            log_id,
            FIRST_SEQUENCE + 2,
            hard_state,
            /* doubtful */ false,
            tmp,
        )
        .await
    }

    /// `sequence` is that of the second slot, and so is odd.
    async fn publish(
        dir: &Dir,
        log_id: u64,
        sequence: u64,
        hard_state: HardState,
        doubtful: bool,
        tmp: &str,
    ) -> Result<Self> {
        let slot = |sequence, other_crc| Slot {
            log_id,
            sequence,
            hard_state,
            doubtful,
            other_crc,
        };
        let older = slot(sequence - 1, 0);
        let current = slot(sequence, older.crc());
        let file = dir.create_new(tmp).await?;
        let mut both = older.encode().to_vec();
        both.extend(current.encode());
        file.write_all(&both, 0).await?;
        // Sync before rename: a file under this name must have two valid slots.
        file.sync(SyncMode::All).await?;
        dir.rename(tmp, NAME).await?;
        dir.sync().await?;
        Ok(HardStateFile {
            file: file.renamed(dir.join(NAME)),
            current,
            has_bad_older_slot: false,
        })
    }

    /// Reads both slots. Also returns the offset of a bad slot that may have held a newer
    /// acknowledged state: see `Slot::is_newer_than`.
    pub async fn open(dir: &Dir) -> Result<(Self, Option<u64>)> {
        let file = dir.open(NAME).await?;
        let mut sectors = [[0; SECTOR]; 2];
        let bytes = sectors.as_flattened_mut();
        let got = file.read(bytes, 0).await?;
        bytes[got..].fill(0);
        let mut slots = Vec::new();
        let mut bad = None;
        for (sector, offset) in sectors.iter_mut().zip([0, SECTOR as u64]) {
            if !rule!(SlotsAreChecked) {
                // Only as a planted bug: a fresh CRC makes a damaged slot look valid.
                seal(sector);
            }
            match Slot::decode(sector).map_err(|found| file.too_new(found))? {
                Some(slot) => slots.push(slot),
                None => bad = Some((offset, *sector)),
            }
        }
        let Some(current) = slots.into_iter().max_by_key(|slot| slot.sequence) else {
            return Err(file.corrupt(0, Corruption::HardState));
        };
        let rotten = bad.filter(|(_, sector)| !current.is_newer_than(sector));
        let has_bad_older_slot = bad.is_some() && rotten.is_none();
        sometimes!(HardStateTorn, has_bad_older_slot);
        let rotten_at = rotten.map(|(offset, _)| offset);
        Ok((
            HardStateFile {
                file,
                current,
                has_bad_older_slot,
            },
            rotten_at,
        ))
    }

    /// Whether nothing was written since the file was created. Then no open of this store has
    /// been completed yet.
    pub fn is_new(&self) -> bool {
        self.current.sequence == FIRST_SEQUENCE
    }

    /// Writes the older slot. Durable on return. After an error, an open may find either state.
    pub async fn write(&mut self, hard_state: HardState) -> Result<()> {
        self.write_slot(hard_state, /* doubtful */ false).await
    }

    /// Writes the current state again, because what recovery read may be only in the page cache.
    /// `doubtful`: a bad slot may have been newer.
    pub async fn recover(&mut self, doubtful: bool) -> Result<()> {
        self.write_slot(self.current.hard_state, doubtful).await
    }

    async fn write_slot(&mut self, hard_state: HardState, doubtful: bool) -> Result<()> {
        let next = Slot {
            sequence: self.current.sequence + 1,
            hard_state,
            doubtful,
            other_crc: self.current.crc(),
            ..self.current
        };
        let offset = (next.sequence % 2) * SECTOR as u64;
        self.file.write_all(&next.encode(), offset).await?;
        self.file.sync(SyncMode::Data).await?;
        self.current = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn slot(sequence: u64, term: u64, other_crc: u32) -> Slot {
        Slot {
            log_id: 1,
            sequence,
            hard_state: HardState {
                term: Term(term),
                vote: None,
            },
            doubtful: false,
            other_crc,
        }
    }

    /// The first of these states is overwritten by the third.
    fn three_in_a_row() -> [Slot; 3] {
        let first = slot(4, 7, 0);
        let second = slot(5, 8, first.crc());
        let third = slot(6, 9, second.crc());
        [first, second, third]
    }

    #[test]
    fn an_interrupted_write_is_recognized() {
        let [first, second, third] = three_in_a_row();
        for k in (0..SECTOR).step_by(8) {
            let mut torn = first.encode();
            torn[..k].copy_from_slice(&third.encode()[..k]);
            let decoded = Slot::decode(&torn);
            let harmless = matches!(decoded, Ok(Some(_))) || second.is_newer_than(&torn);
            assert!(harmless, "stopped after {k}");
        }
    }

    proptest! {
        #[test]
        fn bit_rot_is_not_taken_for_an_interrupted_write(
            at in 0..SECTOR, bit in 0u8..8, terms: [u64; 3],
        ) {
            let first = slot(4, terms[0], 0);
            let second = slot(5, terms[1], first.crc());
            let third = slot(6, terms[2], second.crc());
            let mut rotten = third.encode();
            rotten[at] ^= 1 << bit;
            prop_assert!(!second.is_newer_than(&rotten));
        }

        #[test]
        fn slots_survive_the_round_trip(
            log_id: u64, sequence in 0..=NUMBER_MAX, term: u64, vote: Option<u64>,
            doubtful: bool, other_crc: u32,
        ) {
            let slot = Slot {
                log_id,
                sequence,
                hard_state: HardState { term: Term(term), vote: vote.map(NodeId) },
                doubtful,
                other_crc,
            };
            prop_assert_eq!(Slot::decode(&slot.encode()), Ok(Some(slot)));
        }

        #[test]
        fn a_flipped_bit_is_seen(at in 0..SECTOR, bit in 0u8..8) {
            let mut sector = slot(2, 0, 0).encode();
            sector[at] ^= 1 << bit;
            prop_assert_eq!(Slot::decode(&sector), Ok(None));
        }
    }
}
