//! Explains one failure: the smallest loss that causes it (`shrink.rs`), and the sync that would
//! prevent it (`missing_sync.rs`, `pages.rs`), or why there is none.
//!
//! An *effect* is a part of what an event did to the disk: a name, a length, or one sector. The
//! *fatal* event is the one that makes a loss harmful. For example, a rename is fatal if it
//! persists and the content of the renamed file does not. A *need* is a place in the recording
//! where a sync is missing. A *kill window* is a span of moments at which even a kill fails.

use std::io;
use std::ops::ControlFlow;

use super::crash::{Crash, Effect};
use super::missing_sync::Candidate;
use super::outcome::SearchError;
use super::places::{Need, syncs_for};
use super::search::{Failure, Search};
use super::shrink::Shrunk;
use super::timeline::{Syncs, Timeline, Timelines};
use crate::disk::Part;
use crate::recording::{Op, Scope};

/// At most this many examples of one kill window are shown.
const EXAMPLES_MAX: usize = 4;
/// After so many shrunk states that fail only sometimes, the check counts as flaky.
const INTERMITTENT_MAX: usize = 4;

#[derive(Debug, Clone)]
pub(super) struct Cause {
    /// The failure with the smallest loss that does harm, at the first moment at which it does.
    pub smallest: Failure,
    /// See [`Shrunk::blamed`].
    pub blamed: Vec<Effect>,
    /// The syncs of earlier causes, which were in place in that failure.
    pub found_with: Syncs,
    /// The event that makes the loss harmful. `None`: the check fails before anything happened.
    pub fatal: Option<usize>,
    pub reason: Reason,
    /// Where the missing syncs must come, including the places where the program does the same
    /// again.
    pub needs: Vec<Need>,
    /// What must be synced, each with the event that the sync makes durable.
    pub syncs: Vec<(Scope, usize)>,
    /// Other syncs that prevent `smallest`. Those that prevent all failures are added to `syncs`.
    pub alternatives: Vec<Candidate>,
    /// For a kill: the first crash point at which killing the process is harmless again.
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
    /// Some pages of a memory map persisted without others, and one sync between them is not enough.
    BetweenPages,
    /// It was shown neither that a sync helps nor that none does.
    Unknown,
}

impl Cause {
    fn new(Shrunk { failure, blamed }: Shrunk, found_with: &Syncs) -> Self {
        Cause {
            // `at` counts the events before the crash. The crash is as early as possible, so the
            // last of them is the fatal one.
            fatal: failure.crash.at.checked_sub(1),
            smallest: failure,
            blamed,
            found_with: found_with.clone(),
            reason: Reason::Unknown,
            needs: Vec::new(),
            syncs: Vec::new(),
            alternatives: Vec::new(),
            kill_window_end: 0,
            repeated: 0,
            also: Vec::new(),
        }
    }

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
}

impl<'a> Search<'a> {
    /// Shrinks a failure that `run.rs` has found, and looks for the missing sync. `known`: the
    /// needs of earlier causes, whose syncs are in place. Returns no cause if the failure repeats a
    /// known one, and several for the examples of a kill window.
    pub fn explain(
        &mut self,
        found: &Failure,
        timelines: &Timelines<'a>,
        known: &[Need],
    ) -> io::Result<Vec<Cause>> {
        let (timeline, syncs) = (&timelines.chosen, syncs_for(known));
        let shrunk = self.smallest(found, timelines, &syncs)?;
        let smallest = shrunk.failure.clone();
        if self.is_routine(&smallest) || self.is_part_of_known(&shrunk) {
            self.excuse(found, &smallest);
            return Ok(Vec::new());
        }
        if self.fails_again(&timeline.moment(&syncs, smallest.crash.at)?, &smallest) == Some(false)
        {
            // A recovery with elections or threads is not deterministic, and shrinking ends at the
            // border of what it survives. The larger loss may fail reliably.
            let moment = timeline.moment(&syncs, found.crash.at)?;
            if found.state != smallest.state
                && self.intermittent.len() < INTERMITTENT_MAX
                && (0..2).all(|_| self.fails_again(&moment, found) == Some(true))
            {
                self.intermittent.insert(smallest.state);
                self.excused.states.insert(smallest.state);
                return self.explain(found, timelines, known);
            }
            self.fail(SearchError::Flaky(smallest.message));
            return Ok(Vec::new());
        }
        // Right before an added sync among mapped pages, the program has not come to a stop.
        let is_among_pages = self.is_within_write_back(smallest.crash.at);
        if smallest.crash.is_kill() && !is_among_pages {
            self.excuse(found, &smallest);
            return self.explain_kill(timeline, &syncs, smallest);
        }
        let mut cause = Cause::new(shrunk, &syncs);
        let trial = Trial { timeline, known };
        if !is_among_pages {
            self.look_for_sync_between_pages(&mut cause, trial)?;
        }
        if !cause.is_missing_sync() {
            self.find_reason(&mut cause, trial)?;
        }
        if !cause.is_missing_sync() {
            self.excuse(found, &smallest);
            if cause.reason != Reason::Unknown && self.reads_like_kill(&smallest) {
                return Ok(Vec::new());
            }
        }
        Ok(vec![cause])
    }

    /// Sets `cause.reason`, unless nothing can be proved.
    fn find_reason(&mut self, cause: &mut Cause, trial: Trial<'_, 'a>) -> io::Result<()> {
        let crash = cause.smallest.crash.clone();
        let step = self.last_step(&crash);
        if self.is_within_last_step(&crash) {
            // The proof that no sync helps: the crash fails with all before its step durable.
            let synced = trial.timeline.with_all_synced_before(step.start);
            let moment = synced.moment(&syncs_for(trial.known), crash.at)?;
            if self.failure_of(&moment, &crash).is_some() {
                let fatal = crash.at - 1;
                cause.reason = match cause.blamed.first() {
                    _ if self.is_within_write_back(crash.at) => Reason::BetweenPages,
                    Some(lost) if lost.event < fatal => Reason::BetweenPages,
                    _ if self.outline.steps[fatal].in_place => Reason::InPlace,
                    _ => Reason::Torn,
                };
            }
            return Ok(());
        }
        // First the losses that do the harm, then also those that the filesystem forces.
        for mut lost in [cause.blamed.clone(), Vec::from_iter(crash.lost)] {
            lost.retain(|effect| effect.event < step.start);
            if !cause.is_missing_sync() && self.go_on() {
                self.look_for_sync(cause, step.start, &lost, trial)?;
            }
        }
        Ok(())
    }

    /// Follows the kill window that begins with this failure. Returns it as one cause for each
    /// stretch that the check describes in other words.
    fn explain_kill(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        first: Failure,
    ) -> io::Result<Vec<Cause>> {
        let mut end = first.crash.at + 1;
        let mut examples = vec![first];
        timeline.walk(syncs, end..self.recording.events.len() + 1, |moment| {
            if !self.is_within_write_back(moment.at) {
                let kill = Crash::kill(timeline.profile, moment.at);
                let Some(failure) = self.failure_of(moment, &kill) else {
                    return ControlFlow::Break(());
                };
                self.excused.states.insert(failure.state);
                self.excused
                    .kills
                    .insert(moment.at, failure.message.clone());
                let is_like = |shown: &Failure| self.read_alike(&shown.message, &failure.message);
                if examples.len() < EXAMPLES_MAX && !examples.iter().any(is_like) {
                    examples.push(failure);
                }
            }
            end = moment.at + 1;
            ControlFlow::Continue(())
        })?;
        let causes = examples.into_iter().map(|failure| {
            let blamed = Vec::new();
            let mut cause = Cause::new(Shrunk { failure, blamed }, syncs);
            let is_in_place = |fatal: usize| self.outline.steps[fatal].in_place;
            cause.reason = if cause.fatal.is_some_and(is_in_place) {
                Reason::InPlace
            } else {
                Reason::NothingLost
            };
            // If the search was stopped, it is not known where the window ends.
            cause.kill_window_end = if self.is_stopped { 0 } else { end };
            cause
        });
        Ok(causes.collect())
    }

    /// Whether a sync could prevent the failure, and would be of use.
    pub fn is_preventable(&self, shrunk: &Shrunk) -> bool {
        !self.is_within_last_step(&shrunk.failure.crash) && !self.is_part_of_known(shrunk)
    }

    /// Whether the failure belongs to a known one that no sync prevents. A sync might prevent this
    /// state, but a crash in the same update would still fail.
    fn is_part_of_known(&self, Shrunk { failure, blamed }: &Shrunk) -> bool {
        let crash = &failure.crash;
        if self.excused.is_in_kill_window(crash.at) || self.excused.has_loss(crash) {
            return true;
        }
        let Some(first) = blamed.first().filter(|_| !self.is_within_last_step(crash)) else {
            return false;
        };
        let (update, fatal) = (first.event..crash.at, crash.at - 1);
        let op = |event: usize| &self.recording.events[event].op;
        let is_in_window =
            |at: usize| self.excused.is_in_kill_window(at) || self.is_within_write_back(at);
        if (update.start + 1..update.end).all(is_in_window) {
            return true;
        }
        let is_torn = |event| op(event).file() == op(fatal).file() && self.excused.has_event(event);
        self.is_torn_end(blamed, fatal)
            && update.clone().any(is_torn)
            && !update.clone().any(|event| op(event).is_print())
    }

    /// Whether a record was appended in several writes, and only a later one persisted: say its
    /// body, without its header.
    fn is_torn_end(&self, lost: &[Effect], fatal: usize) -> bool {
        let events = &self.recording.events;
        let Op::Write { file, offset, .. } = &events[fatal].op else {
            return false;
        };
        let is_of_record = |Effect { event, part }: &Effect| match &events[*event].op {
            Op::Write {
                file: lost_file,
                offset: lost_offset,
                ..
            } => lost_file == file && lost_offset <= offset && *part != Part::Name,
            _ => false,
        };
        !self.outline.steps[fatal].in_place && lost.iter().all(is_of_record)
    }

    /// Whether the crash tears the step that ends a kill window, and the check says what it says of
    /// the kill. The report has that example already.
    fn reads_like_kill(&self, failure: &Failure) -> bool {
        let kill = self
            .excused
            .kills
            .get(&self.last_step(&failure.crash).start);
        kill.is_some_and(|message| self.read_alike(message, &failure.message))
    }
}
