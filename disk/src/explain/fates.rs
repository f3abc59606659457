//! Says what a crash has made of each event. A crash lists only what it has to lose, so the files
//! that it leaves are consulted too: a write is also gone if its file is, or the end of that file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::crash::CrashSpec;
use super::events::{SECTOR, changes_content};
use super::timeline::ReplayedDisk;
use crate::disk::{Kind, Part, SimFs};
use crate::recording::{FileId, FileNames, Op, Recording};

/// The better ones come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EventFate {
    Kept,
    Partial,
    Lost,
    /// It was synced, but no directory entry leads to its file.
    LostWithFile,
}

/// A file that the program could see when it crashed.
struct SeenFile {
    id: u64,
    len: u64,
    /// `None` if the file is missing after the crash.
    len_left: Option<u64>,
}

/// The fate of each event that was not durable, or is lost all the same. `after`: what the crash
/// leaves of `before`.
pub(super) fn fates(
    recording: &Recording,
    crash: &CrashSpec,
    before: &ReplayedDisk,
    after: &SimFs,
) -> io::Result<BTreeMap<usize, EventFate>> {
    let mut fates = asked_for(crash, before);
    let files = seen_files(recording, before, after);
    for (at, event) in recording.events[..crash.at].iter().enumerate() {
        let op = &event.op;
        let file = op.file().and_then(|file| files.get(&file));
        let Some(file) = file.filter(|_| changes_content(op) || matches!(op, Op::Create { .. }))
        else {
            continue;
        };
        match (fates.get_mut(&at), file.len_left, op) {
            (None, None, _) => _ = fates.insert(at, EventFate::LostWithFile),
            (Some(fate), None, _) => *fate = EventFate::Lost,
            // A truncation also clears bytes, which can't be seen beyond the file's end.
            (Some(fate @ EventFate::Partial), Some(len_left), Op::SetLen { len, .. })
                if len_left == *len =>
            {
                *fate = EventFate::Kept;
            }
            (Some(fate), Some(len_left), Op::Write { offset, data, .. }) => {
                // The program itself may have truncated the file since.
                let len = file.len.saturating_sub(*offset).min(data.len() as u64) as usize;
                let len_left = len_left.saturating_sub(*offset).min(len as u64) as usize;
                let written = &recording.bytes(data)?[..len];
                let left = after.bytes_at(file.id, *offset, len_left);
                // Of bytes that a later write has replaced, only the absence says something.
                let is_latest = before.disk.bytes_at(file.id, *offset, len) == written;
                let expected = is_latest.then_some(written);
                *fate = fate_of_bytes(len, expected, &left).max(*fate);
            }
            _ => (),
        }
    }
    Ok(fates)
}

/// The fates according to the crash's own list.
fn asked_for(crash: &CrashSpec, before: &ReplayedDisk) -> BTreeMap<usize, EventFate> {
    let mut events: BTreeMap<usize, BTreeSet<(Part, bool)>> = BTreeMap::new();
    for effect in before.pending() {
        // Garbage that shows means that the sector's data is lost. Otherwise it says nothing.
        let (is_kept, is_garbage) = (crash.keeps(effect), effect.part.is_garbage());
        if is_kept || !is_garbage {
            let parts = events.entry(effect.event).or_default();
            parts.insert((effect.part, is_kept && !is_garbage));
        }
    }
    let fate = |parts: BTreeSet<(Part, bool)>| {
        // Without its name or its new length, the rest of the event can't be seen.
        let is_hidden =
            parts.contains(&(Part::Name, false)) || parts.contains(&(Part::Size, false));
        match parts.iter().filter(|(_, is_kept)| *is_kept).count() {
            kept if is_hidden || kept == 0 => EventFate::Lost,
            kept if kept < parts.len() => EventFate::Partial,
            _ => EventFate::Kept,
        }
    };
    let events = events.into_iter();
    events.map(|(event, parts)| (event, fate(parts))).collect()
}

fn seen_files(
    recording: &Recording,
    before: &ReplayedDisk,
    after: &SimFs,
) -> BTreeMap<FileId, SeenFile> {
    let len_of = |kind: Kind| match kind {
        Kind::File { len, .. } => Some(len),
        _ => None,
    };
    let left = after.entries().into_iter();
    let left = BTreeMap::from_iter(left.filter_map(|entry| Some((entry.id, len_of(entry.kind)?))));
    let names = FileNames::at(recording, before.at);
    let seen = before.disk.entries().into_iter().filter_map(|entry| {
        let file = SeenFile {
            id: entry.id,
            len: len_of(entry.kind)?,
            len_left: left.get(&entry.id).copied(),
        };
        Some((names.get(&entry.path)?, file))
    });
    seen.collect()
}

/// `left`: what the file has in the place of a write of `len` bytes, up to the file's end.
fn fate_of_bytes(len: usize, expected: Option<&[u8]>, left: &[u8]) -> EventFate {
    let is_right = expected.is_none_or(|expected| expected.starts_with(left));
    if left.len() == len && is_right {
        return EventFate::Kept;
    }
    let has_part = |expected: &[u8]| {
        let mut pieces = (expected.chunks(SECTOR as usize)).zip(left.chunks(SECTOR as usize));
        pieces.any(|(expected, left)| expected == left && left.iter().any(|byte| *byte != 0))
    };
    if !left.is_empty() && (is_right || expected.is_some_and(has_part)) {
        EventFate::Partial
    } else {
        EventFate::Lost
    }
}
