//! Explains one failure: the smallest loss that causes it (`shrink.rs`), and the sync that would
//! prevent it (`missing_sync.rs`, `pages.rs`), or why there is none.
//!
//! An *effect* is a part of what an event did to the disk: a name, a length, or one sector. The
//! *fatal* event is the one that makes a loss harmful. For example, a rename is fatal if it
//! persists and the content of the renamed file does not. A *need* is a place in the recording
//! where a sync is missing.

use std::io;

use super::Strategy;
use super::crash::Effect;
use super::places::{Need, syncs_for};
use super::search::{Failure, Search};
use super::timeline::{Timeline, Timelines};
use crate::disk::Part;
use crate::recording::{Op, Scope};

#[derive(Debug, Clone)]
pub(super) struct Cause {
    pub found: Failure,
    /// The same failure with the smallest loss that does harm, at the first moment at which it
    /// does.
    pub smallest: Failure,
    /// The event that makes the loss harmful. `None`: the check fails before anything happened.
    pub fatal: Option<usize>,
    pub reason: Reason,
    /// Where the missing syncs must come, including the places where the program does the same
    /// again.
    pub needs: Vec<Need>,
    /// What must be synced, each with the event that the sync makes durable.
    pub syncs: Vec<(Scope, usize)>,
    /// For `NothingLost`: the first crash point at which killing the process is harmless again.
    pub kill_window_end: usize,
    /// How many other failures have the same cause.
    pub repeated: usize,
    /// What else the checker says about these failures.
    pub also: Vec<String>,
}

/// Why a state fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// A sync is missing. If several were found, any one of them is enough.
    OneSyncMissing,
    /// Several syncs are missing, and all of them are needed.
    SyncsMissing,
    /// Everything persisted. If the program is killed there, it leaves files that it can't use.
    NothingLost,
    /// A write persisted only in part.
    Torn,
    /// Existing bytes were being changed: the content is neither the old one nor the new one.
    InPlace,
    /// No sync helps, neither a single one nor all possible ones together.
    NoSyncHelps,
    /// There was no time to find out.
    Unknown,
}

impl Cause {
    pub fn is_missing_sync(&self) -> bool {
        matches!(self.reason, Reason::OneSyncMissing | Reason::SyncsMissing)
    }
}

/// The conditions under which a sync is tried.
#[derive(Clone, Copy)]
pub(super) struct Trial<'t, 'a> {
    pub timeline: &'t Timeline<'a>,
    /// The needs of the causes that are already known. Their syncs are in place.
    pub known: &'t [Need],
    pub strategy: Strategy,
}

impl<'a> Search<'a> {
    /// Shrinks a failure that `run.rs` has found, and looks for the missing sync. `known`: the
    /// needs of earlier causes, whose syncs are in place.
    pub fn explain(
        &mut self,
        found: Failure,
        timelines: &Timelines<'a>,
        known: &[Need],
        strategy: Strategy,
    ) -> io::Result<Cause> {
        self.progress.explaining = true;
        let smallest = self.smallest(&found, timelines, &syncs_for(known))?;
        // `at` counts the events before the crash. The crash is now as early as possible, so the
        // last of them is the fatal one.
        let fatal = smallest.crash.at.checked_sub(1);
        let lost = smallest.crash.lost.iter().copied();
        let lost_before: Vec<Effect> = lost.filter(|lost| Some(lost.event) != fatal).collect();
        let mut cause = Cause {
            reason: self.reason_without_sync(&smallest, fatal, &lost_before),
            found,
            smallest,
            fatal,
            needs: Vec::new(),
            syncs: Vec::new(),
            kill_window_end: 0,
            repeated: 0,
            also: Vec::new(),
        };
        let trial = Trial {
            timeline: &timelines.chosen,
            known,
            strategy,
        };
        // For stores to a memory map. If a sync helps, this changes `cause.reason`.
        self.look_for_sync_between_pages(&mut cause, trial)?;
        if let (Reason::NoSyncHelps, Some(fatal)) = (cause.reason, fatal) {
            self.look_for_sync(&mut cause, fatal, &lost_before, trial)?;
        }
        self.progress.explaining = false;
        Ok(cause)
    }

    /// Classifies the failure before any sync is tried. [`Reason::NoSyncHelps`] is provisional: the
    /// caller then looks for a sync. `lost_before`: the lost effects of the events before `fatal`.
    fn reason_without_sync(
        &self,
        smallest: &Failure,
        fatal: Option<usize>,
        lost_before: &[Effect],
    ) -> Reason {
        let Some(fatal) = fatal else {
            return Reason::NothingLost;
        };
        // A sync between the lost events and the fatal one may help. If there are none, only the
        // fatal event can have lost a part, and no sync can come in the middle of an event.
        if !lost_before.is_empty() {
            return if self.is_torn_end(lost_before, fatal) {
                Reason::Torn
            } else {
                Reason::NoSyncHelps
            };
        }
        if self.outline.steps[fatal].in_place {
            Reason::InPlace
        } else if smallest.crash.lost.is_empty() {
            Reason::NothingLost
        } else {
            Reason::Torn
        }
    }

    /// Whether a record was appended in several writes, and only a later one persisted: say its
    /// body, without its header. Writes count as one record if nothing was printed (promised)
    /// between them. The program has to drop such an end when it reads the file.
    fn is_torn_end(&self, lost_before: &[Effect], fatal: usize) -> bool {
        let events = &self.recording.events;
        let Op::Write { file, offset, .. } = &events[fatal].op else {
            return false;
        };
        if self.outline.steps[fatal].in_place {
            return false;
        }
        lost_before.iter().all(|Effect { event, part }| {
            let is_earlier_part = match &events[*event].op {
                Op::Write {
                    file: lost_file,
                    offset: lost_offset,
                    ..
                } => lost_file == file && lost_offset < offset && *part != Part::Name,
                _ => false,
            };
            is_earlier_part && !events[*event..fatal].iter().any(|one| one.op.is_print())
        })
    }

    /// Whether all lost data was written within a *kill window*: a span in which merely killing the
    /// process fails the check in the same way. Then the loss is not a separate bug.
    pub fn is_loss_in_kill_window(&self, cause: &Cause) -> bool {
        let (crash, message) = (&cause.smallest.crash, &cause.smallest.message);
        if cause.is_missing_sync() || crash.is_kill() {
            return false;
        }
        self.excused.kill_windows.iter().any(|window| {
            let mut lost = crash.lost.iter().chain(&crash.garbage);
            self.are_alike(message, &window.message)
                && lost.all(|effect| window.moments.contains(&effect.event))
        })
    }
}
