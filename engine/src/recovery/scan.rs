//! Reads the store's files for an open, and changes none. `decide.rs` decides what they mean.
//!
//! Each record states up to which index the log was durable when it was written: its *sync floor*.
//! A segment is *dead* if an installed snapshot has discarded it: its generation (serial number) is
//! below the snapshot's `min_generation`. A *joint* is the link between two successive segments.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::decide::Joint;
use super::notes::Notes;
use crate::bytes::{LOG_ID_AT, SECTOR, first_nonzero};
use crate::commit_hint;
use crate::dir::{Dir, Handle, Pool};
use crate::error::{Corruption, Error, Result};
use crate::fs::Advice;
use crate::hard_state::{self, HardStateFile};
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::log::open_segment::{Segment, SharedSegment};
use crate::log::record::{self, ALIGN, HEADER, RecordHeader, Seed};
use crate::log::scan::{Scan, Scanned};
use crate::log::segment::{self, GENERATION_AT, Mark, SegmentHeader, start_mark};
use crate::snapshot::{self, SnapshotReader};
use crate::sometimes::sometimes;

const READ_BYTES: Limit<u64> = Limit(1 << 20, Knob::RecoveryBytes);

/// The hard state. `None`: there was never a store here.
pub(super) async fn read_hard_state(
    dir: &Dir,
    names: &[String],
    accepts_bad_slot: bool,
    notes: &mut Notes,
) -> Result<Option<HardStateFile>> {
    let corrupt = |offset, what| Error::Corrupt {
        path: dir.join(hard_state::NAME),
        offset,
        what,
    };
    if !names.iter().any(|name| name == hard_state::NAME) {
        let is_log_or_snapshot =
            |name: &String| name == snapshot::NAME || segment::parse_name(name).is_some();
        if names.iter().any(is_log_or_snapshot) {
            return Err(corrupt(0, Corruption::NoHardState));
        }
        return Ok(None);
    }
    let (file, bad_slot) = HardStateFile::open(dir).await?;
    // `doubtful`: an earlier open found a bad slot, so a newer term or vote may have been lost.
    notes.report.bad_hard_state_slot = bad_slot.is_some() || file.current.doubtful;
    if let Some(offset) = bad_slot {
        if !accepts_bad_slot {
            return Err(corrupt(offset, Corruption::HardStateSlot));
        }
        sometimes!(HardStateFellBack);
        notes.say("hard state: one slot is bad, the other one counts");
    } else if file.current.doubtful {
        notes.say("hard state: a slot was bad, and nothing was written since");
    }
    Ok(Some(file))
}

pub(super) async fn read_snapshot(
    dir: &Dir,
    names: &[String],
    log_id: u64,
    notes: &mut Notes,
) -> Result<Option<SnapshotReader>> {
    if !names.iter().any(|name| name == snapshot::NAME) {
        return Ok(None);
    }
    let reader = SnapshotReader::open(dir).await?;
    if reader.log_id() != log_id {
        return Err(Error::Corrupt {
            path: dir.join(snapshot::NAME),
            offset: LOG_ID_AT,
            what: Corruption::Foreign,
        });
    }
    let meta = reader.meta();
    notes.say(format!(
        "snapshot: up to {}/{}",
        meta.last_term, meta.last_index
    ));
    Ok(Some(reader))
}

/// Reads the headers of all segments, in the order of their names. At most twice as many files are
/// open at once as the pool allows.
pub(super) async fn read_segments(
    files: &Pool,
    names: &[String],
    log_id: u64,
    min_generation: u64,
    notes: &mut Notes,
) -> Result<Vec<SharedSegment>> {
    let mut segments: Vec<SharedSegment> = Vec::new();
    let mut generations = BTreeSet::new();
    let is_segment = |name: &&String| segment::parse_name(name).is_some();
    let segment_names: Vec<&String> = names.iter().filter(is_segment).collect();
    for batch in segment_names.chunks(files.max()) {
        let mut opened = Vec::new();
        for name in batch {
            let file = files.dir().open(name).await?;
            // Prefetch the headers in parallel. Do not prefetch the records: the kernel's own
            // readahead for sequential reads uses larger pages.
            file.advise(Advice::WillRead, 0, SECTOR as u64);
            opened.push((name, file));
        }
        for (name, file) in opened {
            let Some(header) = read_header(&file, name, log_id, min_generation, notes).await?
            else {
                notes.garbage((*name).clone(), "dead, its header is bad");
                continue;
            };
            if !generations.insert(header.generation) {
                return Err(file.corrupt(GENERATION_AT, Corruption::SegmentHeader));
            }
            let file = file.pooled(files, (*name).clone());
            file.release(); // the pool may close it now, and reopens it when it is read
            segments.push(Arc::new(Segment::new(header, file)));
        }
    }
    Ok(segments)
}

/// `None`: the header is bad, but its name says that the segment is dead.
async fn read_header(
    file: &Handle,
    name: &str,
    log_id: u64,
    min_generation: u64,
    notes: &mut Notes,
) -> Result<Option<SegmentHeader>> {
    let mut sector = [0; SECTOR];
    file.read(&mut sector, 0).await?;
    match SegmentHeader::decode(&sector) {
        Ok(Some(header)) if header.log_id != log_id => {
            Err(file.corrupt(LOG_ID_AT, Corruption::Foreign))
        }
        // The header is the truth, and a segment is named only once: another name means that
        // files were moved or renamed.
        Ok(Some(header)) if header.file_name() == name => {
            notes.has_member_segments |= segment::is_of_member(&sector);
            if segment::is_strict(&sector) {
                notes.newest_strict = notes.newest_strict.max(Some(header.generation));
            }
            Ok(Some(header))
        }
        Ok(None) if segment::parse_name(name).is_some_and(|(_, g)| g < min_generation) => Ok(None),
        Ok(_) => Err(file.corrupt(0, Corruption::SegmentHeader)),
        Err(found) => Err(file.too_new(found)),
    }
}

/// Whether each segment continues the one before it. Goes backwards from the newest one, and stops
/// at a break that the snapshot covers. Prefetches from `at_once` files at a time.
pub(super) async fn check_joints(
    live: &[SharedSegment],
    snapshot_end: Index,
    at_once: usize,
) -> Result<Vec<Joint>> {
    let mut joints = vec![Joint::Unknown; live.len()];
    // The CRCs that `check_joint` reads were prefetched in the segments from this one on.
    let mut prefetched_from = live.len().saturating_sub(1);
    for at in (1..live.len()).rev() {
        if at == prefetched_from {
            prefetched_from = at.saturating_sub(at_once);
            for pair in live[prefetched_from..=at].windows(2) {
                let crc_at = pair[1].header.prev.end.saturating_sub(4);
                pair[0].file.advise(Advice::WillRead, crc_at, 4);
            }
        }
        joints[at] = check_joint(&live[at - 1], &live[at].header).await?;
        if joints[at] == Joint::Broken && live[at].header.base.prev() <= snapshot_end {
            break; // the snapshot covers everything below
        }
    }
    Ok(joints)
}

/// Whether `segment` has the record that the header `next` names as its predecessor.
pub(crate) async fn check_joint(segment: &Segment, next: &SegmentHeader) -> Result<Joint> {
    let link = next.prev;
    // A record ends with its CRC, in four bytes.
    if link.generation != segment.header.generation || link.end < segment::FIRST_RECORD_AT + 4 {
        return Ok(Joint::Broken);
    }
    let mut crc = [0; 4];
    segment.file.read(&mut crc, link.end - 4).await?;
    if u32::from_le_bytes(crc) == link.crc {
        Ok(Joint::Whole)
    } else {
        Ok(Joint::Broken)
    }
}

/// The unbroken sequence of records from the start of a segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Records {
    /// The position after the last one.
    pub end: Mark,
    /// The length of the file.
    pub len: u64,
    /// The highest index that any of these records states to be durable.
    pub floor: Index,
}

/// Reads a segment up to the first bad record, or to where `next` continues the log.
pub(crate) async fn read_records(
    segment: &Segment,
    next: Option<&SegmentHeader>,
) -> Result<Records> {
    let len = segment.file.len().await?;
    // `next.prev.end` is the offset at which the log leaves this file. After it there may be
    // truncated records, or a partial write that a full disk left.
    let read_to = next.map_or(len, |next| next.prev.end.min(len));
    let mut scan = Scan::new(&segment.header);
    let mut floor = Index(0);
    loop {
        let end = scan.next;
        match scan.step(read_to) {
            Scanned::Record(header) => {
                segment.remember_places(&[scan.next]); // so that later reads can seek to it
                floor = floor.max(header.sync_floor);
            }
            Scanned::Need(n) => {
                let want = (read_to - end.offset).min(READ_BYTES.get()).max(n as u64);
                let (offset, buf) = scan.space(want as usize);
                let asked = buf.len();
                let got = segment.file.read(buf, offset).await?;
                if got < asked && offset + (got as u64) < len {
                    // The read returned less than the file's length promises, without an error.
                    return Err(segment.corrupt(offset));
                }
                scan.filled(got);
            }
            Scanned::End => return Ok(Records { end, len, floor }),
        }
    }
}

/// What was found after the last good record of a segment.
pub(crate) struct PastEnd {
    /// There are only zeros.
    pub is_clean: bool,
    /// The highest sync floor of any record there that is valid by itself.
    pub floor: Index,
}

/// Looks for valid records after `end` in a file of `len` bytes. Their sync floors show whether a
/// bad record at `end` had been durable (corruption), or may be a torn write.
pub(crate) async fn scan_past_end(segment: &Segment, end: Mark, len: u64) -> Result<PastEnd> {
    let mut found = PastEnd {
        is_clean: true,
        floor: Index(0),
    };
    let seed = Seed::new(segment.header.nonce);
    let mut at = end.offset;
    let mut buf = Vec::new();
    while at < len {
        let n = (len - at).min(READ_BYTES.get()) as usize;
        buf.resize(n, 0);
        let got = segment.file.read(&mut buf, at).await?;
        let bytes = &buf[..got];
        if got == 0 {
            break;
        }
        if first_nonzero(bytes).is_some() {
            found.is_clean = false;
            for offset in (0..bytes.len()).step_by(ALIGN as usize) {
                let Some(header) = bytes[offset..]
                    .first_chunk::<HEADER>()
                    .and_then(|first| RecordHeader::decode_seeded(first, &seed))
                else {
                    continue;
                };
                let frame_at = at + offset as u64;
                let frame_len = header.frame_len();
                let is_cut_off = frame_at + frame_len as u64 > len;
                if is_cut_off || header.sync_floor <= found.floor {
                    continue;
                }
                let is_valid = if let Some(frame) = bytes.get(offset..offset + frame_len) {
                    record::verify(frame, &seed).is_some()
                } else {
                    let mut frame = vec![0; frame_len];
                    let got = segment.file.read(&mut frame, frame_at).await?;
                    got == frame_len && record::verify(&frame, &seed).is_some()
                };
                if is_valid {
                    found.floor = header.sync_floor;
                }
            }
        }
        // A header that begins in the last `HEADER - ALIGN` bytes was cut off. Read these again.
        let step = if (got as u64) < READ_BYTES.get() {
            got
        } else {
            got - (HEADER - ALIGN as usize)
        };
        at += step as u64;
    }
    Ok(found)
}

/// The highest sync floor among the segment's valid records, whether they form a chain or not.
pub(crate) async fn find_floor(segment: &Segment) -> Result<Index> {
    let len = segment.file.len().await?;
    let found = scan_past_end(segment, start_mark(&segment.header), len).await?;
    Ok(found.floor)
}

/// The commit hint's file, if there is one. `end` is the last index of the log or of the
/// snapshot, whichever is higher.
pub(super) async fn read_hint(
    dir: &Dir,
    names: &[String],
    log_id: u64,
    end: Index,
    notes: &mut Notes,
) -> Result<Option<Handle>> {
    if !names.iter().any(|name| name == commit_hint::NAME) {
        return Ok(None);
    }
    let found = commit_hint::read(dir, log_id).await?;
    match found.hint {
        Some(hint) if hint > end => {
            let what = Corruption::Committed {
                from: end.next(),
                to: hint,
            };
            return Err(found.file.corrupt(commit_hint::INDEX_AT, what));
        }
        Some(hint) => {
            sometimes!(HintUsed);
            notes.report.commit_hint = hint;
            notes.say(format!("commit hint: {hint}"));
        }
        None => {
            sometimes!(HintTorn);
            notes.say("commit hint: torn, none");
        }
    }
    Ok(Some(found.file))
}
