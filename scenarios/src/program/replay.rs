//! `afterimage replay` of a recording: writes the files as one crash leaves them, and beside them
//! the lines that the program had printed by then. These are the two arguments of the user's check.
//!
//! The recording may come from a stranger, and the crash ID may be that of another recording.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use afterimage_disk::disk::{Part, Profile};
use afterimage_disk::explain::{CrashSpec, CrashState, EventEffect, pending_before};
use afterimage_disk::lines::printable;
use afterimage_recorder::recording::{Recording, named};
use afterimage_recorder::{Limits, lay_out_without_set_id};

use super::{change_disks, load};
use crate::cli::SeedOrFile;
use crate::error::Error;
use crate::out::{Out, note, privacy};
use crate::status::Status;

#[allow(clippy::disallowed_methods)] // The user's own files are real.
pub fn replay(
    file: &SeedOrFile,
    disks: &[PathBuf],
    limits: Limits,
    crash: &CrashSpec,
    into: &Path,
) -> Result<Status, Error> {
    let SeedOrFile::File(file) = file else {
        return Err(Error::Other(
            "--crash is for a recording, so give its file".to_owned(),
        ));
    };
    let mut recording = load(file, limits)?;
    change_disks(&mut recording, disks, file)?;
    let state = CrashState::of(&recording, crash).map_err(Error::io("play", file))?;
    if let Some(why) = misfit(&recording, crash).map_err(Error::io("play", file))? {
        let what = format!("{crash} is not a crash of this recording: {why}");
        return Err(Error::in_file(file, what));
    }
    let acks = into.with_added_extension("acks");
    std::fs::create_dir(into).map_err(Error::io("create", into))?;
    let mut acks_file = File::create_new(&acks).map_err(|error| {
        // It was made just now, and is empty. The other error is the one to report.
        let _ = std::fs::remove_dir(into);
        Error::io("create", &acks)(error)
    })?;
    let lines = recording.printed_bytes().into_iter().take(state.promised);
    let printed = lines.flat_map(|line| line.into_iter().chain(*b"\n"));
    let printed: Vec<u8> = printed.collect();
    privacy::restrict(&acks_file, &acks)
        .and_then(|()| acks_file.write_all(&printed))
        .map_err(Error::io("write", &acks))?;
    let restrict = || File::open(into).and_then(|dir| privacy::restrict(&dir, into));
    let set_id = restrict()
        .and_then(|()| lay_out_without_set_id(&state.disk, &recording.rights(), into))
        // The recording may have given the directory a mode.
        .and_then(|set_id| restrict().map(|()| set_id));
    recording.verify_bytes().map_err(Error::io("play", file))?;
    for path in set_id.map_err(Error::io("write to", into))? {
        let path = printable(named(&path)).replace('\n', "\\n");
        note(&format!(
            "left out the set-user-id and set-group-id bits of {path}"
        ));
    }
    let mut out = Out::stdout();
    writeln!(
        out,
        "{}: the files after the crash\n{}: what the program had printed by then",
        into.display(),
        acks.display()
    )?;
    out.flush()?;
    Ok(Status::Ok)
}

/// Why the crash can't be one of this recording: it loses something that is not pending.
fn misfit(recording: &Recording, crash: &CrashSpec) -> io::Result<Option<String>> {
    let is_garbage = |of: &&EventEffect| matches!(of.part, Part::Garbage(_));
    let parts = || {
        crash
            .lost
            .iter()
            .chain(crash.garbage.iter().filter(is_garbage))
    };
    if parts().next().is_none() && crash.lost_events.is_empty() {
        return Ok(None);
    }
    let on_profile = BTreeSet::from_iter(pending_before(recording, crash)?);
    // A report may have a loss that was shrunk on posix-worst, of which only a part does the harm.
    let unordered = CrashSpec::kill(Profile::POSIX_WORST, crash.at);
    let mut anywhere = BTreeSet::from_iter(pending_before(recording, &unordered)?);
    anywhere.extend(&on_profile);
    let has_event = |all: &BTreeSet<EventEffect>, event| all.iter().any(|of| of.event == event);
    let mut events = crash.lost_events.iter().copied();
    // An ID may list more parts of an event than it has, as long as one of them exists.
    let fitting: BTreeSet<EventEffect> = parts()
        .filter(|of| anywhere.contains(of))
        .copied()
        .collect();
    let wrong_part = parts().find(|part| !has_event(&fitting, part.event));
    let wrong = wrong_part.map(|part| part.event);
    if let Some(event) = wrong.or_else(|| events.clone().find(|of| !has_event(&anywhere, *of))) {
        return Ok(Some(if event < crash.at {
            format!("event {event} has no such unsynced change then")
        } else {
            format!("event {event} does not come before it")
        }));
    }
    let loses_any = parts().any(|part| on_profile.contains(part))
        || events.any(|event| has_event(&on_profile, event));
    Ok((!loses_any).then(|| format!("what it loses is durable by then on {}", crash.profile)))
}
