//! Shows a written check files that lack acknowledged data, to learn whether it would notice a loss.
//!
//! A check that works rejects the initial files once a save is acknowledged, and the files of that
//! first save once another is. It also rejects files that are spoiled. Several lines are tried, because the program may delete what it has saved.

use afterimage_disk::disk::unverified::{Save, ignored_kind, saves_of_each_kind};
use afterimage_disk::disk::{Kind, Profile, SimFs, Spoiled, saves_only_names};
use afterimage_disk::recording::{finished, quoted};

use super::Trouble;
use super::executor::Executor;
use crate::omission::Omission;
use crate::recording::{Player, Recording, prepare};
use crate::tmpdir;

/// The check is tried after so many of the first printed lines, and of the last ones.
const PROBED_LINES_MAX: usize = 8;

/// The gap, if the check accepts the loss of all saves, or of all but the first.
pub(super) fn ignored_lines(
    executor: &Executor<'_>,
    recording: &Recording,
) -> Result<Option<Omission>, Trouble> {
    let lines = Vec::from_iter(recording.printed());
    if lines.is_empty() {
        return ignored_absence(executor, recording);
    }
    // Without a crash, all profiles show the same files.
    let disk = prepare(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
    let mut stale = disk.fork();
    let mut player = Player::new(recording, &disk).map_err(Trouble::Play)?;
    // Whether `stale` is no longer the initial state.
    let mut has_first_save = false;
    let mut gap = Some(Omission::IgnoresAcknowledgements);
    let mut printed = 0;
    for (index, event) in recording.events.iter().enumerate() {
        player.play_event(index).map_err(Trouble::Play)?;
        printed += usize::from(event.op.is_print());
        let is_probed = printed <= PROBED_LINES_MAX || lines.len() - printed < PROBED_LINES_MAX;
        if !event.op.is_print() || !is_probed {
            continue;
        }
        let has_changed = contents(&disk) != contents(&stale);
        match (has_first_save, executor.accepts(&stale, printed)?) {
            (false, false) => {
                gap = None;
                if has_changed {
                    (stale, has_first_save) = (disk.fork(), true);
                }
            }
            (true, true) if has_changed => gap = Some(Omission::IgnoresLaterAcknowledgements),
            (_, true) => (),
            (true, false) => return ignored_kind_of_line(executor, recording),
        }
    }
    Ok(gap)
}

/// The gap, if the check verifies some lines, but ignores another kind.
fn ignored_kind_of_line(
    executor: &Executor<'_>,
    recording: &Recording,
) -> Result<Option<Omission>, Trouble> {
    let lines = Vec::from_iter(recording.printed());
    let probed = saves_of_each_kind(&lines);
    let disk = prepare(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
    let mut player = Player::new(recording, &disk).map_err(Trouble::Play)?;
    let (mut saves, mut before_saves) = (Vec::new(), Vec::new());
    let (mut before, mut printed) = (disk.fork(), 0);
    for (index, event) in recording.events.iter().enumerate() {
        if saves.len() == probed.len() {
            break;
        }
        player.play_event(index).map_err(Trouble::Play)?;
        if !event.op.is_print() {
            continue;
        }
        let before = std::mem::replace(&mut before, disk.fork());
        if probed[saves.len()] == printed {
            let [old, new] = [&before, &disk].map(tmpdir::visible_entries);
            saves.push(Save::new(lines[printed], &old, &new, disk.fork()));
            before_saves.push(before);
        }
        printed += 1;
    }
    let ignored = ignored_kind(&saves, |save, files| {
        executor.accepts(files.unwrap_or(&before_saves[save]), probed[save] + 1)
    })?;
    Ok(ignored.map(|save| Omission::IgnoresKind(quoted(saves[save].text))))
}

/// The gap, if the check of a program without lines accepts that both the old and the new files are gone.
fn ignored_absence(
    executor: &Executor<'_>,
    recording: &Recording,
) -> Result<Option<Omission>, Trouble> {
    let start = prepare(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
    let end = finished(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
    let saved = Spoiled::of(&start.entries(), &end, &tmpdir::visible_entries(&end));
    let Some(saved) = saved.map_err(Trouble::Play)? else {
        return Ok(None);
    };
    let is_accepted = executor.accepts(saved.removed(), /* acknowledged */ 0)?;
    Ok(is_accepted.then_some(Omission::IgnoresAbsence))
}

/// Whether zeros in the saved files go unnoticed: at the end, and at the first lines. `accepts` gets the intact
/// files, the spoiled ones, and the number of lines.
pub(super) fn ignores_contents(
    recording: &Recording,
    accepts: impl Fn(&SimFs, &SimFs, usize) -> Result<bool, Trouble>,
) -> Result<bool, Trouble> {
    let disk = prepare(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
    let initial = disk.entries();
    let mut player = Player::new(recording, &disk).map_err(Trouble::Play)?;
    let (mut states, mut printed) = (Vec::new(), 0);
    for (index, event) in recording.events.iter().enumerate() {
        player.play_event(index).map_err(Trouble::Play)?;
        printed += usize::from(event.op.is_print());
        if event.op.is_print() && printed <= PROBED_LINES_MAX {
            states.push((disk.fork(), printed));
        }
    }
    states.push((disk.fork(), printed));
    let entries = tmpdir::visible_entries(&disk);
    let may_be_unrelated =
        printed > 1 && saves_only_names(&states[0].0, &disk, &entries).map_err(Trouble::Play)?;
    let mut has_accepted = false;
    for (state, lines) in states.iter().rev() {
        let spoiled = Spoiled::of(&initial, state, &tmpdir::visible_entries(state));
        let Some(spoiled) = spoiled.map_err(Trouble::Play)? else {
            continue;
        };
        match spoiled.are_verified(may_be_unrelated, |copy| accepts(state, copy, *lines))? {
            Some(true) => return Ok(false),
            Some(false) => has_accepted = true,
            None => (),
        }
    }
    Ok(has_accepted)
}

fn contents(disk: &SimFs) -> Vec<(String, Kind)> {
    let entries = tmpdir::visible_entries(disk).into_iter();
    entries.map(|entry| (entry.path, entry.kind)).collect()
}
