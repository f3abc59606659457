//! Reads the snapshot, the hard state and the commit hint from a copy of a disk, by `docs/internals/format.md`
//! and without the engine's code.

use std::path::Path;

use afterimage_engine::repair::Position;
use afterimage_engine::{Index, Term};
use afterimage_sim::check::intact::Intact;
use afterimage_sim::disk::{Fates, OpKind, OpOutcome, OpRecord, SimFs};
use afterimage_sim::plan::DIR;

use super::copies::{SECTOR, begins_with_header, current_copies, ends_with_crc, readable};

pub(crate) struct StoredSnapshot {
    pub end: Position,
    pub data: Vec<u8>,
}

/// The little-endian number at this offset.
pub(crate) fn number(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn after_power_cut(disk: &SimFs) -> SimFs {
    let copy = disk.fork();
    copy.power_cut_unreported(&Fates::Lose);
    copy
}

/// The bytes of a file whose header is intact.
fn file(copy: &SimFs, name: &str) -> Option<Vec<u8>> {
    let file = copy.boot().open(&Path::new(DIR).join(name)).ok()?;
    Some(readable(&*file)).filter(|bytes| begins_with_header(bytes))
}

/// The snapshot that is sure to survive a power cut. `None` if it is missing or damaged.
pub(crate) fn durable_snapshot(disk: &SimFs) -> Option<StoredSnapshot> {
    let bytes = file(&after_power_cut(disk), "snapshot")?;
    let short = |at| Some(number(&bytes, at)? as u32 as usize);
    let (before, trailer) = bytes.split_at_checked(bytes.len().checked_sub(short(68)?)?)?;
    let chunks = before.get(SECTOR + short(60)?.next_multiple_of(SECTOR)..)?;
    let (mut data, mut crcs) = (Vec::with_capacity(chunks.len()), crc32fast::Hasher::new());
    for (chunk, nth) in chunks.chunks(short(12)? + 4).zip(0u64..) {
        let (piece, crc) = chunk.split_last_chunk::<4>()?;
        let seed = [number(&bytes, 72)?, nth].map(u64::to_le_bytes);
        ends_with_crc(seed.as_flattened(), chunk).then_some(())?;
        data.extend_from_slice(piece);
        crcs.update(crc);
    }
    let end = Position::new(Term(number(&bytes, 32)?), Index(number(&bytes, 24)?));
    let seed = [
        number(&bytes, 72)?,
        chunks.chunks(short(12)? + 4).len() as u64,
    ]
    .map(u64::to_le_bytes);
    let is_whole = data.len() as u64 == number(&bytes, 48)?
        && crcs.finalize() as usize == short(56)?
        && (trailer.is_empty() || ends_with_crc(seed.as_flattened(), trailer));
    is_whole.then_some(StoredSnapshot { end, data })
}

/// Whether the operation completes a write of the commit hint.
pub(crate) fn writes_hint(op: &OpRecord) -> bool {
    (op.kind, op.outcome) == (OpKind::Write, OpOutcome::Ok) && op.path.ends_with("/commit")
}

/// The hint that a read would return, or 0.
pub(crate) fn hint(disk: &SimFs) -> Index {
    let bytes = file(&disk.fork(), "commit").filter(|it| it.starts_with(b"AFTIM-CI"));
    Index(bytes.and_then(|bytes| number(&bytes, 24)).unwrap_or(0))
}

/// The newer of the hard state's two slots.
pub(crate) struct StoredSlot {
    pub sequence: u64,
    /// The other slot is its predecessor, and has another CRC than this slot states.
    pub has_wrong_link: bool,
}

/// `None`: a slot is damaged.
pub(crate) fn newest_slot(disk: &SimFs) -> Option<StoredSlot> {
    let bytes = file(&after_power_cut(disk), "hardstate")?;
    let mut slots = [
        &bytes[..SECTOR],
        bytes
            .get(SECTOR..2 * SECTOR)
            .filter(|it| begins_with_header(it))?,
    ];
    slots.sort_by_key(|slot| number(slot, 24));
    let [older, newer] = slots;
    let sequence = number(newer, 24)?;
    let has_wrong_link = number(older, 24)? + 1 == sequence && newer[48..52] != older[SECTOR - 4..];
    Some(StoredSlot {
        sequence,
        has_wrong_link,
    })
}

/// What an open can find, whether it reads the cache or the disk.
pub(crate) fn intact(disk: &SimFs) -> Intact {
    let live = current_copies(disk)
        .into_iter()
        .filter(|it| it.file.starts_with("log-"));
    Intact {
        records: live.map(|it| (it.position, it.floor)).collect(),
        hint: hint(disk).min(hint(&after_power_cut(disk))),
    }
}
