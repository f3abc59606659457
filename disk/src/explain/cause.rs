//! An explained failure.

use std::sync::Arc;

use super::crash::{EventEffect, FailedState};
use super::events::Events;
use super::places::Need;
use super::rewrites::Rewrite;
use super::timeline::Syncs;
use crate::disk::Profile;
use crate::recording::SyncScope;

#[derive(Debug, Clone)]
pub(super) struct Cause {
    /// The failure with the smallest loss that does harm, at the first moment at which it does.
    pub smallest: FailedState,
    /// The lost effects that do the harm. A filesystem may lose later, unrelated ones with them.
    pub blamed: Vec<EventEffect>,
    /// The syncs of earlier causes, which were in place in that failure.
    pub found_with: Syncs,
    /// The event that makes the loss harmful. `None`: the check fails before anything happened.
    pub fatal: Option<usize>,
    pub reason: Reason,
    /// Where the missing syncs must come, including the places where the program does the same
    /// again.
    pub needs: Vec<Need>,
    /// What must be synced, each with the event that the sync makes durable.
    pub syncs: Vec<(SyncScope, usize)>,
    /// Other syncs that prevent `smallest`. Those that prevent all failures are added to `syncs`.
    pub alternatives: Vec<SyncCandidate>,
    /// For a kill: the first crash point at which killing the process is harmless again.
    pub kill_window_end: usize,
    /// The kills that fail until then.
    pub later_kills: Vec<FailedState>,
    /// If the crash tears the step that ends a kill window: the check's message about that kill.
    pub kill_before: Option<String>,
    /// A kill window masks the failure, so a search without its syncs does not show it.
    pub is_masked: bool,
    /// How many other failures have the same cause.
    pub repeated: usize,
    /// What else the checker says about these failures.
    pub also: Vec<String>,
}

/// A sync that may be the missing one.
#[derive(Debug, Clone)]
pub(super) struct SyncCandidate {
    pub needs: Vec<Need>,
    pub scope: SyncScope,
    /// The event that the sync makes durable.
    pub event: usize,
}

/// Why a state fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    pub fn new(failure: FailedState, blamed: Vec<EventEffect>, found_with: &Syncs) -> Self {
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
            later_kills: Vec::new(),
            kill_before: None,
            is_masked: false,
            repeated: 0,
            also: Vec::new(),
        }
    }

    pub fn of_kill(
        events: &Events<'_>,
        kill: FailedState,
        syncs: &Syncs,
        window_end: usize,
    ) -> Self {
        let mut cause = Cause::new(kill, Vec::new(), syncs);
        cause.reason = match cause.fatal {
            Some(fatal) if events.step(fatal).in_place => Reason::InPlace,
            _ => Reason::NothingLost,
        };
        cause.kill_window_end = window_end;
        cause
    }

    /// The unordered disk shows all failures.
    pub fn shows_on(&self, profile: Profile) -> bool {
        profile == Profile::POSIX_WORST || self.smallest.crash.profile == profile
    }

    /// The rewrite that the crash interrupts, if no sync helps.
    pub fn rewrite<'e>(&self, events: &'e Events<'_>) -> Option<&'e Rewrite> {
        if self.is_missing_sync() || self.reason == Reason::Unknown {
            return None;
        }
        events
            .rewrites()
            .with_event(self.fatal?)
            .filter(|it| it.has_data)
    }

    /// The file to attribute it to: that of the last event or, if that is an acknowledgement, that
    /// of the last lost effect.
    pub fn path(&self, events: &Events<'_>) -> Arc<str> {
        if let Some(rewrite) = self.rewrite(events) {
            return rewrite.path.clone();
        }
        let is_file_op = |event: &usize| !events.op(*event).is_print();
        let last_lost = self.blamed.last().map(|effect| effect.event);
        let last = self.smallest.crash.at.checked_sub(1);
        let event = last.filter(is_file_op).or(last_lost);
        event.map_or("".into(), |event| events.step(event).path.clone())
    }

    pub fn is_missing_sync(&self) -> bool {
        matches!(self.reason, Reason::OneSyncMissing | Reason::SyncsMissing)
    }
}

/// Where syncs are missing on this profile.
pub(super) fn needs_on(causes: &[Cause], profile: Profile) -> impl Iterator<Item = &Need> {
    let causes = causes.iter().filter(move |cause| cause.shows_on(profile));
    causes.flat_map(|cause| &cause.needs)
}
