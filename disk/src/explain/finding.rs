//! The result of the search: one [`Finding`] for each cause of failures, with what the crash does
//! to the files. `merge.rs` builds them with `Finding::of`, and `text.rs` prints them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::cause::{Cause, Reason};
use super::crash::CrashSpec;
use super::damage::{Loss, losses};
use super::events::{Events, changes_content, changes_name, parent};
use super::timeline::{Syncs, Timeline};
use crate::disk::Profile;
use crate::recording::Origin;
use crate::recording::{Op, Outline, Recording, SyncScope, role};

/// How many events after the fatal one are searched for the program's own sync.
const LATE_SYNC_WINDOW: usize = 5_000;

/// One cause of failures after a crash.
#[derive(Debug, Clone)]
pub struct Finding {
    pub kind: FindingKind,
    /// The checker's message.
    pub says: String,
    /// Other messages of the checker about failures with the same cause.
    pub also: Vec<String>,
    /// How many more failures with this cause were looked at.
    pub repeated: usize,
    /// The losses that do the harm, in the order of the events. The filesystem may force the crash
    /// to lose later changes with them.
    pub lost: Vec<Loss>,
    /// The event that makes the loss harmful: an operation that may persist before what was lost,
    /// or a printed promise.
    pub fatal: Option<usize>,
    /// Whether a kill of the process is enough: nothing has to be lost.
    pub kill: bool,
    /// Whether it is unknown if a sync would help, for example because the search was stopped.
    /// `kind` then means nothing: see [`Finding::kind_name`].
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
    /// The crash that reproduces it on `profile`. `says`, `lost` and `fatal` describe this one.
    pub crash: CrashSpec,
    /// The same as `crash`: each failure is shrunk before it is reported.
    pub smallest: CrashSpec,
}

/// What has to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// A sync has to be added.
    MissingSync,
    /// The check does not accept a write of which only a part has persisted.
    Torn,
    /// The file has to be replaced instead of changed in place.
    InPlace,
    /// The order of operations, or the code that reads the files, is wrong.
    Logic,
}

impl FindingKind {
    pub fn as_str(self) -> &'static str {
        match self {
            FindingKind::MissingSync => "missing-sync",
            FindingKind::Torn => "torn",
            FindingKind::InPlace => "in-place",
            FindingKind::Logic => "logic",
        }
    }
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
    /// [`FindingKind::as_str`], or `unexplained`.
    pub fn kind_name(&self) -> &'static str {
        if self.unexplained {
            "unexplained"
        } else {
            self.kind.as_str()
        }
    }

    /// The other files or directories that lack the same sync, because the program treats them like
    /// the one in `missing`. `outline` is that of the recording.
    pub fn other_paths(&self, recording: &Recording, outline: &Outline) -> Vec<Arc<str>> {
        let Some(first) = self.missing.first().filter(|first| !first.pages) else {
            return Vec::new();
        };
        let is_of_old_dir = first.dir && parent(&outline.steps[first.after].path) != &*first.path;
        let needed = &self.missing[..self.sync_count()];
        let roles = BTreeSet::from_iter(needed.iter().map(|sync| role(&sync.path)));
        let mut seen = BTreeSet::from_iter(needed.iter().map(|sync| &*sync.path));
        let mut counts = BTreeMap::new();
        for place in &self.places {
            *counts.entry(*place).or_insert(0) += 1;
        }
        // By the time of its sync, a file may have been renamed from a path that is already named.
        let (mut named_files, mut others) = (BTreeSet::new(), Vec::new());
        for (index, (event, step)) in recording.events.iter().zip(&outline.steps).enumerate() {
            let (op, path) = (&event.op, &*step.path);
            if changes_content(op) && seen.contains(path) {
                named_files.insert(op.file());
            }
            // A place is right after the last change that its sync covers.
            let Some(&count) = counts.get(&(index + 1)) else {
                continue;
            };
            let synced = match op {
                Op::Rename { from, .. } | Op::Exchange { a: from, .. } => {
                    let mut dirs = vec![parent(path), parent(from)];
                    dirs.rotate_left(usize::from(is_of_old_dir));
                    let is_alike = |dir: &&str| roles.contains(&role(dir));
                    // With a stack, the places are those of one call, whatever its paths are.
                    if Origin::of_event(recording, index).calls().is_empty() {
                        dirs.sort_by_key(|dir| !is_alike(dir));
                    }
                    dirs
                }
                _ if changes_name(op) => vec![parent(path)],
                _ if changes_content(op) && !named_files.contains(&op.file()) => vec![path],
                _ => continue,
            };
            let synced = synced.into_iter().take(count);
            others.extend(synced.filter(|path| seen.insert(path)).map(Arc::from));
        }
        others
    }

    /// How many different syncs have to be added.
    pub(super) fn sync_count(&self) -> usize {
        if self.one_is_enough {
            1
        } else {
            self.missing.len()
        }
    }

    /// `all_syncs`: the missing syncs of all findings.
    pub(super) fn of(
        events: &Events<'_>,
        unordered: &Timeline<'_>,
        cause: Cause,
        all_syncs: &Syncs,
    ) -> io::Result<Self> {
        // A sync that was added for another cause may also meet a need of this one.
        let meets_a_need = |(place, scope): &&(usize, SyncScope)| {
            let mut needs = cause.needs.iter().filter(|need| need.scope == *scope);
            needs.any(|need| {
                need.added_before == *place || need.after < *place && *place <= need.before
            })
        };
        let (mut missing, mut too_late) = (Vec::new(), None);
        if let Some(fatal) = cause.fatal.filter(|_| cause.is_missing_sync()) {
            too_late = late_own_sync(events, unordered, &cause, fatal)?;
            for (scope, lost_event) in &cause.syncs {
                // `refine.rs` may have moved the need's deadline to an event before the fatal one.
                let mut needs = cause.needs.iter().filter(|need| need.before < fatal);
                let need = needs.find(|need| (need.after..need.before).contains(lost_event));
                let deadline = need.map_or(fatal, |need| need.before);
                missing.push(missing_sync(events, scope, *lost_event, deadline));
            }
        }
        Ok(Finding {
            kind: match cause.reason {
                Reason::OneSyncMissing | Reason::SyncsMissing => FindingKind::MissingSync,
                Reason::Torn => FindingKind::Torn,
                Reason::InPlace => FindingKind::InPlace,
                Reason::NothingLost | Reason::BetweenPages | Reason::Unknown => FindingKind::Logic,
            },
            lost: losses(events, &cause)?,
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
                .and_then(|sync| early_own_sync(events, sync)),
            // `kill_window_end` counts the events before the first harmless kill; 0 for no kill.
            harmless_after: cause.kill_window_end.checked_sub(1),
            missing,
            profile: cause.smallest.crash.profile,
            crash: cause.smallest.crash.clone(),
            smallest: cause.smallest.crash,
            says: cause.smallest.message,
            also: cause.also,
            repeated: cause.repeated,
        })
    }
}

/// Describes the sync of `scope` that must make `event` durable before the event `before`. It has
/// to come after the last change in between that it covers.
fn missing_sync(events: &Events<'_>, scope: &SyncScope, event: usize, before: usize) -> Missing {
    let covers = |event: &usize| events.is_covered(*event, scope);
    Missing {
        path: match scope {
            SyncScope::File(_) | SyncScope::Pages { .. } => events.step(event).path.clone(),
            SyncScope::Dir(path) => path.clone(),
        },
        dir: matches!(scope, SyncScope::Dir(_)),
        pages: matches!(scope, SyncScope::Pages { .. }),
        after: (event..before).rfind(covers).unwrap_or(event),
        before,
    }
}

/// The program's own sync of a file, if it came before the write and after the last promise.
fn early_own_sync(events: &Events<'_>, (scope, event): &(SyncScope, usize)) -> Option<usize> {
    let SyncScope::File(lost_file) = scope else {
        return None;
    };
    let op = |event: &usize| events.op(*event);
    let mut since_promise = (0..*event).rev().take_while(|event| !op(event).is_print());
    since_promise.find(|event| matches!(op(event), Op::Sync { file, .. } if file == lost_file))
}

/// The first event after `fatal` that makes all of the loss durable: the program's own sync.
fn late_own_sync(
    events: &Events<'_>,
    unordered: &Timeline<'_>,
    cause: &Cause,
    fatal: usize,
) -> io::Result<Option<usize>> {
    let mut late = None;
    let lost = &cause.blamed;
    let range = fatal + 1..fatal + LATE_SYNC_WINDOW;
    // Replays with no sync added, on a disk where a sync persists only its own file or directory.
    unordered.walk(&Syncs::new(), range, |moment| {
        // A write is no sync, and listing what is pending after each of thousands takes long.
        let is_write = matches!(events.op(moment.at - 1), Op::Write { .. });
        if is_write || moment.pending().iter().any(|effect| lost.contains(effect)) {
            return ControlFlow::Continue(());
        }
        late = Some(moment.at - 1); // the event that was just played
        ControlFlow::Break(())
    })?;
    Ok(late.filter(|late| *late > fatal))
}
