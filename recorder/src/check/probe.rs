//! Shows a written check files that lack acknowledged data, to learn whether it would notice a loss. It
//! also gets the temporary files that a kill leaves, which no crash state has.
//!
//! A check that works rejects the initial files once a save is acknowledged, and the files of that
//! first save once another is. Several lines are tried, because the program may delete what it has saved.

use afterimage_disk::disk::{Kind, Profile, SimFs};

use super::Trouble;
use super::executor::Executor;
use super::observe::kind_of;
use crate::omission::Omission;
use crate::originals::named;
use crate::recording::{Player, Recording, prepare};
use crate::{temp_files, tmpdir};

/// The check is tried after so many of the first printed lines, and of the last ones.
const PROBED_LINES_MAX: usize = 8;

/// The gap, if the check accepts the loss of all saves, or of all but the first.
pub(super) fn ignored_lines(
    executor: &Executor<'_>,
    recording: &Recording,
) -> Result<Option<Omission>, Trouble> {
    let lines = Vec::from_iter(recording.printed());
    if lines.is_empty() {
        return Ok(None);
    }
    // Without a crash, all profiles show the same files.
    let disk = prepare(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
    let mut stale = disk.fork();
    let mut player = Player::new(recording, &disk).map_err(Trouble::Play)?;
    // The line after which `stale` was taken, once that is no longer the initial state.
    let mut first_save = None;
    let mut gap = Some(Omission::IgnoresAcknowledgements);
    let mut printed = 0;
    for (index, event) in recording.events.iter().enumerate() {
        player.play_event(index).map_err(Trouble::Play)?;
        printed += usize::from(event.op.is_print());
        let is_probed = printed <= PROBED_LINES_MAX || lines.len() - printed < PROBED_LINES_MAX;
        if !event.op.is_print() || !is_probed {
            continue;
        }
        let line = lines[printed - 1];
        let has_changed = contents(&disk) != contents(&stale);
        match (first_save, executor.accepts(&stale, printed)?) {
            (None, true) => (),
            (None, false) => {
                gap = None;
                if has_changed {
                    (stale, first_save) = (disk.fork(), Some(line));
                }
            }
            (Some(first), true) => {
                // A last line such as `done` stands for no data, even if it follows a checkpoint.
                let is_farewell = printed == lines.len() && kind_of(line) != kind_of(first);
                if has_changed && !is_farewell {
                    gap = Some(Omission::IgnoresLaterAcknowledgements);
                }
            }
            (Some(_), false) => return Ok(None),
        }
    }
    Ok(gap)
}

/// The gap, if the check fails when it finds the temporary files of a kill.
pub(super) fn stale_temp_files(
    executor: &Executor<'_>,
    recording: &Recording,
) -> Result<Option<Omission>, Trouble> {
    let kills = temp_files::kills(recording).into_iter();
    for kill in kills.filter(|kill| !kill.files.is_empty()) {
        let disk = prepare(recording, Profile::EXT4_ORDERED).map_err(Trouble::Play)?;
        let mut player = Player::new(recording, &disk).map_err(Trouble::Play)?;
        for event in 0..kill.at {
            player.play_event(event).map_err(Trouble::Play)?;
        }
        let events = recording.events[..kill.at].iter();
        let printed = events.filter(|event| event.op.is_print()).count();
        if let Some(message) = executor.failure_by_temp_files(&disk, printed, &kill)? {
            let names = named(kill.names.iter());
            return Ok(Some(Omission::FailsBesideTempFiles { names, message }));
        }
    }
    Ok(None)
}

fn contents(disk: &SimFs) -> Vec<(String, Kind)> {
    let entries = tmpdir::visible_entries(disk).into_iter();
    entries.map(|entry| (entry.path, entry.kind)).collect()
}
