//! The result of the search: one [`Finding`] for each cause of failures, with what the crash does
//! to the files. `merge.rs` builds them with `Finding::of`, and `text.rs` prints them.
//!
//! Events are given by their index in the recording. The *fatal* event is the one that makes a
//! loss harmful, for example a rename that persists without the content of the renamed file.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::cause::{Cause, Reason};
use super::crash::Crash;
use super::places::parent;
use super::search::Search;
use super::timeline::{Syncs, Timeline, Timelines};
use crate::disk::{self, Part, Profile};
use crate::recording::{Allocate, FileNames, Op, Recording, Scope};

/// How many events after the fatal one are searched for the program's own sync.
const LATE_SYNC_WINDOW: usize = 5_000;

/// One cause of failures after a crash.
#[derive(Debug, Clone)]
pub struct Finding {
    pub kind: Kind,
    /// The checker's message.
    pub says: String,
    /// Other messages of the checker about failures with the same cause.
    pub also: Vec<String>,
    /// How many more failures with this cause were looked at.
    pub repeated: usize,
    /// What the crash lost, in the order of the events.
    pub lost: Vec<Loss>,
    /// The event that makes the loss harmful: an operation that may persist before what was lost,
    /// or a printed promise.
    pub fatal: Option<usize>,
    /// Whether a kill of the process is enough: nothing has to be lost.
    pub kill: bool,
    /// Whether there was no time to find out if a sync would help.
    pub unexplained: bool,
    /// The syncs to add.
    pub missing: Vec<Missing>,
    /// Whether one of these syncs is enough. Otherwise all of them are needed.
    pub one_is_enough: bool,
    /// Each event of the recording right before which one of these syncs is missing.
    pub places: Vec<usize>,
    /// The program's own sync that covers the loss, but comes too late.
    pub too_late: Option<usize>,
    /// The program's last sync of the file, if it came before the lost write instead of after it.
    pub too_early: Option<usize>,
    /// For a kill: the event after which it does no harm any more. If there is none, this is the
    /// number of events.
    pub harmless_after: Option<usize>,
    /// The kind of filesystem on which it was found.
    pub profile: Profile,
    /// The crash as it was found, to reproduce it.
    pub crash: Crash,
    /// The smallest crash that does the same harm. `lost` and `fatal` describe this one.
    pub smallest: Crash,
}

/// What has to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A sync has to be added.
    MissingSync,
    /// The code that reads the file has to drop an unfinished end.
    Torn,
    /// The file has to be replaced instead of changed in place.
    InPlace,
    /// The order of operations, or the code that reads the files, is wrong.
    Logic,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::MissingSync => "missing-sync",
            Kind::Torn => "torn",
            Kind::InPlace => "in-place",
            Kind::Logic => "logic",
        }
    }
}

/// The effects of one event that did not persist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    pub event: usize,
    /// The name of the file at the time of the crash.
    pub path: Arc<str>,
    /// The state of the file after the crash, such as "is empty".
    pub state: &'static str,
}

/// A sync that the program does not make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missing {
    /// The path that has to be synced. It is empty for the recorded directory.
    pub path: Arc<str>,
    /// Whether the path is a directory.
    pub dir: bool,
    /// Whether the sync is one of a memory map, between two stores to it.
    pub pages: bool,
    /// The sync has to come between these two events.
    pub after: usize,
    pub before: usize,
}

impl Finding {
    /// How many different syncs have to be added.
    pub(super) fn sync_count(&self) -> usize {
        if self.one_is_enough {
            1
        } else {
            self.missing.len()
        }
    }

    /// `all_syncs`: the missing syncs of all findings. A *need* of the cause asks for a sync after
    /// the event `after` and before the deadline `before`. The search put it at `added_before`.
    pub(super) fn of(
        search: &Search<'_>,
        timelines: &Timelines<'_>,
        cause: Cause,
        all_syncs: &Syncs,
    ) -> io::Result<Self> {
        // A sync that was added for another cause may also meet a need of this one.
        let meets_a_need = |(place, scope): &&(usize, Scope)| {
            let mut needs = cause.needs.iter().filter(|need| need.scope == *scope);
            needs.any(|need| {
                need.added_before == *place || need.after < *place && *place <= need.before
            })
        };
        let mut missing = Vec::new();
        if let Some(fatal) = cause.fatal {
            for (scope, lost_event) in &cause.syncs {
                // `refine.rs` may have moved the need's deadline to an event before the fatal one.
                let mut needs = cause.needs.iter().filter(|need| need.before < fatal);
                let need = needs.find(|need| (need.after..need.before).contains(lost_event));
                let deadline = need.map_or(fatal, |need| need.before);
                missing.push(missing_sync(search, scope, *lost_event, deadline));
            }
        }
        let too_late = match (cause.is_missing_sync(), cause.fatal) {
            (true, Some(fatal)) => late_own_sync(timelines, &cause, fatal)?,
            _ => None,
        };
        Ok(Finding {
            kind: match cause.reason {
                Reason::OneSyncMissing | Reason::SyncsMissing => Kind::MissingSync,
                Reason::Torn => Kind::Torn,
                Reason::InPlace => Kind::InPlace,
                Reason::NothingLost | Reason::NoSyncHelps | Reason::Unknown => Kind::Logic,
            },
            lost: losses(search, &cause)?,
            kill: cause.smallest.crash.is_kill(),
            places: all_syncs
                .iter()
                .filter(meets_a_need)
                .map(|(place, _)| *place)
                .collect(),
            unexplained: cause.reason == Reason::Unknown,
            one_is_enough: cause.reason == Reason::OneSyncMissing,
            fatal: cause.fatal,
            too_late,
            too_early: cause
                .syncs
                .first()
                .and_then(|sync| early_own_sync(search, sync)),
            // `kill_window_end` counts the events before the first harmless kill; 0 for no kill.
            harmless_after: cause.kill_window_end.checked_sub(1),
            missing,
            smallest: cause.smallest.crash,
            says: cause.smallest.message,
            also: cause.also,
            repeated: cause.repeated,
            profile: cause.found.crash.profile,
            crash: cause.found.crash,
        })
    }
}

/// What the smallest crash of this cause does to the files.
fn losses(search: &Search<'_>, cause: &Cause) -> io::Result<Vec<Loss>> {
    let crash = &cause.smallest.crash;
    let events = crash.parts_by_event();
    let names = FileNames::at(search.recording, crash.at);
    let loses_new_length = |(event, parts): (&usize, &Vec<Part>)| {
        matches!(search.recording.events[*event].op, Op::Write { .. })
            && parts.contains(&Part::Size)
    };
    let lens = if events.iter().any(loses_new_length) {
        lens_after(search.recording, crash)?
    } else {
        BTreeMap::new()
    };
    let lost = events.into_iter().map(|(event, parts)| {
        if let Some(path) = old_name_back(search, cause, event) {
            let state = "is back";
            return Loss { event, path, state };
        }
        let path = match search.recording.events[event].op.file() {
            Some(file) => names.last(file),
            None => search.outline.steps[event].path.clone(),
        };
        let state = file_state(search, event, &parts, lens.get(&event).copied());
        Loss { event, path, state }
    });
    Ok(lost.collect())
}

/// Describes the sync of `scope` that must make `event` durable before the event `before`. It has
/// to come after the last change in between that it covers.
fn missing_sync(search: &Search<'_>, scope: &Scope, event: usize, before: usize) -> Missing {
    let covers = |event: &usize| search.is_covered(*event, scope);
    Missing {
        path: match scope {
            Scope::File(_) | Scope::Pages { .. } => search.outline.steps[event].path.clone(),
            Scope::Dir(path) => path.clone(),
        },
        dir: matches!(scope, Scope::Dir(_)),
        pages: matches!(scope, Scope::Pages { .. }),
        after: (event..before).rfind(covers).unwrap_or(event),
        before,
    }
}

/// The old name of a file that was moved to another directory. Without a sync of the old directory,
/// a crash brings this name back.
fn old_name_back(search: &Search<'_>, cause: &Cause, event: usize) -> Option<Arc<str>> {
    let Op::Rename { from, to } = &search.recording.events[event].op else {
        return None;
    };
    let old_dir = Scope::Dir(parent(from).into());
    let is_back = parent(from) != parent(to) && cause.syncs.contains(&(old_dir, event));
    is_back.then(|| from.as_str().into())
}

/// The program's own sync of a file, if it came before the write and after the last promise.
fn early_own_sync(search: &Search<'_>, (scope, event): &(Scope, usize)) -> Option<usize> {
    let Scope::File(lost_file) = scope else {
        return None;
    };
    let op = |event: &usize| &search.recording.events[*event].op;
    let mut since_promise = (0..*event).rev().take_while(|event| !op(event).is_print());
    since_promise.find(|event| matches!(op(event), Op::Sync { file, .. } if file == lost_file))
}

/// The first event after `fatal` that makes all of the loss durable: the program's own sync.
fn late_own_sync(
    timelines: &Timelines<'_>,
    cause: &Cause,
    fatal: usize,
) -> io::Result<Option<usize>> {
    let mut late = None;
    let lost = &cause.smallest.crash.lost;
    let range = fatal + 1..fatal + LATE_SYNC_WINDOW;
    // Replays with no sync added, on a disk where a sync persists only its own file or directory.
    timelines.unordered.walk(&Syncs::new(), range, |moment| {
        if moment.pending().iter().any(|effect| lost.contains(effect)) {
            return ControlFlow::Continue(());
        }
        late = Some(moment.at - 1); // the event that was just played
        ControlFlow::Break(())
    })?;
    Ok(late.filter(|late| *late > fatal))
}

/// For each event that lost something, the length of its file after the crash. Files that have no
/// name then are left out.
fn lens_after(recording: &Recording, crash: &Crash) -> io::Result<BTreeMap<usize, u64>> {
    let timeline = Timeline::new(recording, crash.profile)?;
    let moment = timeline.moment(&Syncs::new(), crash.at)?;
    let mut file_lens = BTreeMap::new();
    for entry in moment.crashed(crash).entries() {
        if let disk::Kind::File { len, .. } = entry.kind {
            file_lens.insert(entry.id, len);
        }
    }
    let with_len = |event| Some((event, *file_lens.get(&moment.file_of(event)?)?));
    let lost_events = crash.lost.iter().map(|effect| effect.event);
    Ok(lost_events.filter_map(with_len).collect())
}

/// The state of an event's file after a crash that lost these parts of the event. `len`: the file's
/// length after the crash. `None` if it has no name then.
fn file_state(search: &Search<'_>, event: usize, parts: &[Part], len: Option<u64>) -> &'static str {
    let in_place = search.outline.steps[event].in_place;
    let has_garbage = parts.iter().any(|part| part.is_garbage());
    match &search.recording.events[event].op {
        Op::Create { .. }
        | Op::CreateDir { .. }
        | Op::Symlink { .. }
        | Op::Link { .. }
        | Op::Fifo { .. }
        | Op::Socket { .. } => "is missing",
        Op::Unlink { .. } | Op::RemoveDir { .. } => "is back",
        Op::Rename { to, .. } => match FileNames::at(search.recording, event).get(to) {
            Some(_) => "is still the old one",
            None => "is missing",
        },
        Op::Exchange { .. } => "is still the old one",
        Op::Allocate {
            how: Allocate::PunchHole | Allocate::ZeroRange { keep_len: true },
            ..
        } => "has its old bytes",
        Op::Allocate { .. } if !parts.contains(&Part::Size) => "has its old bytes",
        Op::SetLen { .. } | Op::Allocate { .. } => "has its old length",
        Op::Write { .. } if has_garbage => "shows old bytes of a deleted file",
        Op::Write { offset, data, .. } if parts.contains(&Part::Size) => match len {
            Some(0) => "is empty",
            None if *offset == 0 && !in_place => "is empty",
            // Still long enough: a later write extended it, or an earlier truncation is lost.
            Some(len) if len >= offset + data.len() as u64 => "lacks new bytes",
            _ => "lacks its new end",
        },
        Op::Write { offset, data, .. } => {
            let lost_sectors = parts.iter().filter(|part| matches!(part, Part::Sector(_)));
            let sectors = (offset + data.len() as u64).div_ceil(512) - offset / 512;
            if (lost_sectors.count() as u64) < sectors {
                "is half written"
            } else if in_place {
                "has its old bytes"
            } else {
                "is long enough, but has zeros"
            }
        }
        _ => "is as before",
    }
}
