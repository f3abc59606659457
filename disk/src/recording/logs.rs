//! Finds the *logs* of a recording: the files that the program appends to.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{ControlFlow, Range};

use super::{Event, FileId, Op, Outline, Player, Recording, prepare, role};
use crate::disk::{Fates, Kind, Profile, SimFs};

const SECTOR: u64 = 512;
const EXTENT_BYTES: usize = 1 << 20;

/// So many small appends are tried to learn whether the profile can tear one.
const APPENDS_TRIED: usize = 3;

/// The events that append to a log. A file that is written in pieces and then synced is no log: a
/// log grows after it was there at the start, at a sync or at an acknowledgement.
pub fn appends(recording: &Recording, outline: &Outline) -> BTreeSet<usize> {
    let (mut unfinished, mut logs) = (BTreeSet::new(), BTreeSet::new());
    let mut writes = Vec::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        match event.op {
            Op::Create { file, .. }
            | Op::CreateUnnamed { file, .. }
            | Op::SetLen { file, len: 0 } => drop(unfinished.insert(file)),
            Op::Sync { file, .. } => drop(unfinished.remove(&file)),
            Op::Print { .. } => unfinished.clear(),
            Op::Write { file, .. } if !step.in_place => {
                logs.extend((!unfinished.contains(&file)).then_some(file));
                writes.push((index, file));
            }
            _ => (),
        }
    }
    let appends = writes.into_iter().filter(|(_, file)| logs.contains(file));
    appends.map(|(index, _)| index).collect()
}

/// The events that add a record to a log which has its full length from the start. The writes to such a file follow
/// one another through several saves, and find only zeros. Each may repeat the end of the one before, as in whole pages.
fn appends_in_place(
    recording: &Recording,
    outline: &Outline,
    profile: Profile,
) -> io::Result<BTreeSet<usize>> {
    let mut writes: BTreeMap<FileId, Vec<(usize, Range<u64>)>> = BTreeMap::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        if let Op::Write {
            file, offset, data, ..
        } = &event.op
            && step.in_place
        {
            let range = *offset..offset + data.len() as u64;
            writes.entry(*file).or_default().push((index, range));
        }
    }
    let mut appends = BTreeSet::new();
    for writes in writes.values() {
        let pairs = || writes.array_windows::<2>();
        let follows = |[(_, old), (_, new)]: &[(usize, Range<u64>); 2]| {
            (old.start..=old.end).contains(&new.start) && old.end <= new.end
        };
        let last_growth = pairs().rfind(|[(_, old), (_, new)]| old.end < new.end);
        let Some([(_, old), (event, new)]) = last_growth.filter(|_| pairs().all(follows)) else {
            continue;
        };
        let ends_save = |event: &Event| matches!(event.op, Op::Sync { .. } | Op::Print { .. });
        if recording.events[writes[0].0..*event].iter().any(ends_save) {
            let disk = disk_before(recording, profile, *event)?;
            if has_only_zeros(&disk, &outline.steps[*event].path, old.end..new.end) {
                appends.extend(writes.iter().map(|(event, _)| *event));
            }
        }
    }
    Ok(appends)
}

fn disk_before(recording: &Recording, profile: Profile, event: usize) -> io::Result<SimFs> {
    let disk = prepare(recording, profile)?.fork();
    let mut player = Player::new(recording, &disk)?;
    (0..event).try_for_each(|earlier| player.play_event(earlier))?;
    Ok(disk.fork())
}

fn has_only_zeros(disk: &SimFs, path: &str, range: Range<u64>) -> bool {
    let Some(entry) = disk.entries().into_iter().find(|entry| entry.path == path) else {
        return false;
    };
    let other_byte = disk.extents(entry.id, EXTENT_BYTES, |offset, bytes| {
        let within = |at: u64| at.saturating_sub(offset).min(bytes.len() as u64) as usize;
        match bytes[within(range.start)..within(range.end)].iter().max() {
            Some(1..) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    });
    other_byte.is_continue()
}

pub struct Log {
    pub path: String,
    /// After so many events, the log has that path and all its records.
    pub whole_at: usize,
}

/// The logs that a crash can leave with half a record at their end, the last of each [`role`]. A file
/// that is also rewritten is left out: a database grows too, and says elsewhere where it ends.
pub fn torn_logs(recording: &Recording, profile: Profile) -> io::Result<Vec<Log>> {
    let outline = Outline::of(recording);
    let mut appends = appends(recording, &outline);
    appends.extend(appends_in_place(recording, &outline, profile)?);
    let mut rewritten = BTreeSet::new();
    let mut logs = BTreeMap::new();
    let mut last_appends = BTreeMap::new();
    // The files whose last write is not known to have ended a record.
    let mut unfinished = BTreeSet::new();
    let mut in_pieces = BTreeSet::new();
    for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
        match &event.op {
            Op::Print { .. } => unfinished.clear(),
            Op::Sync { file, .. } => drop(unfinished.remove(file)),
            Op::Write {
                file, offset, data, ..
            } if appends.contains(&index) => {
                // A record of one byte has no half.
                logs.extend((data.len() > 1).then_some((&*step.path, *file)));
                last_appends.insert(&*step.path, index);
                if unfinished.remove(file) || offset % SECTOR + data.len() as u64 > SECTOR {
                    in_pieces.insert(*file);
                }
                // A large recording keeps its bytes in a scratch file.
                let bytes = recording.bytes_in_memory(data).unwrap_or_default();
                unfinished.extend((!bytes.ends_with(b"\n")).then_some(*file));
            }
            Op::Write { file, .. } if step.in_place => drop(rewritten.insert(*file)),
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
        tears_any = tears_any || can_tear(recording, profile, *event, &outline.steps[*event].path)?;
    }
    if !tears_any {
        logs.retain(|_, file| in_pieces.contains(file));
    }
    let mut logs = Vec::from_iter(logs.into_keys().map(|path| Log {
        path: path.to_owned(),
        whole_at: last_appends[path] + 1,
    }));
    logs.sort_by_key(|log| log.whole_at);
    let last_of_role = BTreeMap::from_iter(logs.into_iter().map(|log| (role(&log.path), log)));
    Ok(last_of_role.into_values().collect())
}

/// Whether a power cut can leave the file at `path` with only a part of what this event writes.
fn can_tear(recording: &Recording, profile: Profile, event: usize, path: &str) -> io::Result<bool> {
    let content = |disk: &SimFs| -> Option<Kind> {
        let entry = disk.entries().into_iter().find(|entry| entry.path == path);
        entry.map(|entry| entry.kind)
    };
    let disk = prepare(recording, profile)?.fork();
    let mut player = Player::new(recording, &disk)?;
    (0..event).try_for_each(|earlier| player.play_event(earlier))?;
    let before = content(&disk);
    disk.record_ops(true);
    player.play_event(event)?;
    let whole = [before, content(&disk)];
    let ops = disk.take_ops();
    let disk = disk.fork();
    let predictor = disk.predictor();
    let units = predictor.units();
    let is_of_event = |unit: &usize| {
        ops.iter()
            .any(|op| op.kind.mutates() && op.n == u64::from(units[*unit].op.n))
    };
    let is_torn_without = |lost: usize| {
        let kept = Vec::from_iter((0..units.len()).map(|unit| unit != lost));
        let crashed = disk.fork();
        crashed.power_cut_unreported(&Fates::Explicit(predictor.keep(&kept)));
        !whole.contains(&content(&crashed))
    };
    Ok((0..units.len()).filter(is_of_event).any(is_torn_without))
}
