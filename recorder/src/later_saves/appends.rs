//! Finds the *logs* of a recording: the files that the program appends to.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use afterimage_disk::disk::Profile;
use afterimage_disk::recording::Outline;

use super::sample::{SECTOR, can_tear};
use crate::recording::{Op, Recording};
use crate::tmpdir;

/// So many small appends are tried to learn whether the profile can tear one.
const APPENDS_TRIED: usize = 3;

/// The events that append to a log. A file that is written in pieces and then synced is no log: a
/// log grows after it was there at the start, at a sync or at an acknowledgement.
pub(super) fn appends(recording: &Recording, outline: &Outline) -> BTreeSet<usize> {
    let (mut unfinished, mut logs) = (BTreeSet::new(), BTreeSet::new());
    let mut writes = Vec::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        match event.op {
            Op::Create { file, .. }
            | Op::CreateUnnamed { file, .. }
            | Op::SetLen { file, len: 0 } => drop(unfinished.insert(file)),
            Op::Sync { file, .. } => drop(unfinished.remove(&file)),
            Op::Print { .. } => unfinished.clear(),
            Op::Write { file, .. } if !step.in_place && !tmpdir::contains(&step.path) => {
                logs.extend((!unfinished.contains(&file)).then_some(file));
                writes.push((index, file));
            }
            _ => (),
        }
    }
    let appends = writes.into_iter().filter(|(_, file)| logs.contains(file));
    appends.map(|(index, _)| index).collect()
}

/// The paths of the logs that a crash can leave with half a record at their end. A file that is also
/// written in place is left out: a database grows too, and says elsewhere where it ends.
pub(super) fn torn_logs(recording: &Recording, profile: Profile) -> io::Result<BTreeSet<String>> {
    let outline = Outline::of(recording);
    let appends = appends(recording, &outline);
    let mut rewritten = BTreeSet::new();
    let mut logs = BTreeMap::new();
    // The files whose last write is not known to have ended a record.
    let mut unfinished = BTreeSet::new();
    let mut in_pieces = BTreeSet::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        match &event.op {
            Op::Print { .. } => unfinished.clear(),
            Op::Sync { file, .. } => drop(unfinished.remove(file)),
            Op::Write { file, .. } if step.in_place => drop(rewritten.insert(*file)),
            Op::Write {
                file, offset, data, ..
            } if appends.contains(&index) => {
                logs.insert(&*step.path, *file);
                if unfinished.remove(file) || offset % SECTOR + data.len() as u64 > SECTOR {
                    in_pieces.insert(*file);
                }
                // A large recording keeps its bytes in a scratch file.
                let bytes = recording.data.get(data.clone()).unwrap_or_default();
                unfinished.extend((!bytes.ends_with(b"\n")).then_some(*file));
            }
            _ => (),
        }
    }
    logs.retain(|_, file| !rewritten.contains(file));
    let is_whole = |event: &&usize| {
        let file = logs.get(&*outline.steps[**event].path);
        file.is_some_and(|file| !in_pieces.contains(file))
    };
    // Some filesystems can tear any append: they keep the new length without the bytes. The first append
    // may be safe there, because it gets a new block.
    let mut tears_any = false;
    for event in appends.iter().filter(is_whole).take(APPENDS_TRIED) {
        tears_any = tears_any || can_tear(recording, profile, *event)?;
    }
    if !tears_any {
        logs.retain(|_, file| in_pieces.contains(file));
    }
    Ok(logs.into_keys().map(str::to_owned).collect())
}
