//! Walks the contents of a store's directory for `afterimage log dump`, which prints them. Damaged
//! parts are items like the others; `verify.rs` decides what they mean for the store.

use super::walk::{Piece, Walk};
use super::{Decoded, Inspector, SegmentFile, holds_state};
use crate::error::{Error, Result};
use crate::format::{Slot, SnapshotHeader};
use crate::job::run_now;
use crate::membership::Membership;
use crate::recovery::LOCK;

/// One thing that was found. The items come in this order: the hard state's slots, the snapshot
/// and its chunks, each segment and its pieces, the other files.
#[derive(Debug)]
pub enum Item<'a> {
    /// A slot of the hard state, 0 or 1. `counts`: it is the newest valid slot, the one in effect.
    Slot {
        number: usize,
        slot: &'a Decoded<Slot>,
        counts: bool,
    },
    /// `membership`: `None` if its bytes are bad.
    Snapshot {
        len: u64,
        header: &'a SnapshotHeader,
        membership: Option<&'a Membership>,
    },
    /// A snapshot whose header cannot be read.
    BadSnapshot(Decoded<()>),
    /// A chunk of the snapshot. `is_good`: its CRC is right.
    Chunk {
        number: u64,
        offset: u64,
        len: usize,
        is_good: bool,
    },
    Segment {
        len: u64,
        segment: &'a SegmentFile,
    },
    /// A record or another part of the preceding `Segment`.
    Piece(&'a Piece),
    /// The rest of the preceding snapshot or segment cannot be read.
    Unreadable(Error),
    /// A file that is none of the above.
    Other {
        name: &'a str,
    },
}

impl Inspector {
    /// Calls `visit` for each item, and stops at its first error.
    ///
    /// # Errors
    ///
    /// The error that `visit` returned. A file of the directory that cannot be read is not an
    /// error, but an item too.
    pub fn dump<E: From<Error>>(
        &self,
        mut visit: impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.dump_slots(&mut visit)?;
        let min_generation = self.dump_snapshot(&mut visit)?;
        for segment in &self.segments(min_generation)? {
            self.dump_segment(segment, &mut visit)?;
        }
        for name in &self.names {
            if name != LOCK && !holds_state(name) {
                visit(Item::Other { name })?;
            }
        }
        Ok(())
    }

    fn dump_slots<E: From<Error>>(
        &self,
        visit: &mut impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(slots) = self.slots()? else {
            return Ok(());
        };
        let sequence = |slot: &Decoded<Slot>| slot.good().map(|slot| slot.sequence);
        let newest = slots.iter().filter_map(sequence).max();
        for (number, slot) in slots.iter().enumerate() {
            visit(Item::Slot {
                number,
                slot,
                counts: sequence(slot).is_some() && sequence(slot) == newest,
            })?;
        }
        Ok(())
    }

    /// Returns the snapshot's `min_generation`, or 0: segments of lower generations are obsolete.
    fn dump_snapshot<E: From<Error>>(
        &self,
        visit: &mut impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<u64, E> {
        let snapshot = match self.snapshot()? {
            None => return Ok(0),
            Some(Decoded::Good(snapshot)) => snapshot,
            Some(bad) => {
                visit(Item::BadSnapshot(bad.map(|_| ())))?;
                return Ok(0);
            }
        };
        visit(Item::Snapshot {
            len: snapshot.len,
            header: &snapshot.header,
            membership: snapshot.membership.as_ref(),
        })?;
        for chunk in snapshot.read_chunks() {
            match chunk {
                Ok(chunk) => visit(Item::Chunk {
                    number: chunk.number,
                    offset: chunk.offset,
                    len: chunk.len,
                    is_good: chunk.crc.is_some(),
                })?,
                Err(e) => {
                    visit(Item::Unreadable(e))?;
                    break;
                }
            }
        }
        Ok(snapshot.header.min_generation)
    }

    fn dump_segment<E: From<Error>>(
        &self,
        segment: &SegmentFile,
        visit: &mut impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let file = run_now(self.dir.open(&segment.name));
        let len = file.as_ref().map_or(0, |file| file.len_now().unwrap_or(0));
        visit(Item::Segment { len, segment })?;
        let (Ok(file), Decoded::Good(header)) = (file, &segment.header) else {
            return Ok(()); // `segment.header` has reported the error.
        };
        let mut walk = match Walk::new(&file, header) {
            Ok(walk) => walk,
            Err(e) => return visit(Item::Unreadable(e)),
        };
        loop {
            match walk.step() {
                Ok(Some(piece)) => visit(Item::Piece(&piece))?,
                Ok(None) => return Ok(()),
                Err(e) => return visit(Item::Unreadable(e)),
            }
        }
    }
}
