//! Finds the sync that prevents a failure: searches again with each candidate in place.
//!
//! `cause.rs` calls this with a shrunk failure. The *fatal* event makes the loss harmful (a rename
//! of an unsynced file, for example), so the sync must come before it. A [`Need`] is a place in the
//! recording where the sync is missing. A [`Scope`] is the file or directory to sync. Every search
//! here also has the syncs that were found for earlier failures in place (`trial.known`).

use std::collections::BTreeSet;
use std::io;
use std::ops::{ControlFlow, Range};

use super::cause::{Cause, Reason, Trial};
use super::crash::Effect;
use super::places::{Need, syncs_for};
use super::search::Search;
use crate::recording::Scope;

/// While a sync is tried, this many failures with other causes are ignored. One more rejects it.
const OTHERS_MAX: usize = 20;

/// A sync that may be the missing one.
struct Candidate {
    needs: Vec<Need>,
    scope: Scope,
    /// The event that the sync makes durable.
    event: usize,
}

#[derive(PartialEq)]
pub(super) enum Helps {
    Yes,
    No,
    /// The search was stopped before it could tell.
    Unknown,
}

impl<'a> Search<'a> {
    /// Tries each sync that would save a lost effect, then all of them together, and stores the
    /// result in `cause`. `lost_before`: the lost effects of the events before `fatal`; not empty.
    pub fn look_for_sync(
        &mut self,
        cause: &mut Cause,
        fatal: usize,
        lost_before: &[Effect],
        trial: Trial<'_, 'a>,
    ) -> io::Result<()> {
        let candidates = self.candidates(fatal, lost_before, trial)?;
        // Crash point n comes after n events. Try those from the first lost event up to the crash
        // as it was found, before shrinking. The options allow no crash before `safe_events`.
        let from = (lost_before[0].event + 1).max(self.options.safe_events);
        let to = cause.found.crash.at.max(fatal + 1) + 1;
        let message = &cause.smallest.message;
        let mut is_stopped = false;
        let mut helps = |needs: &[Need]| -> io::Result<bool> {
            let answer = self.prevents(trial, needs, lost_before, from..to, message)?;
            is_stopped |= answer == Helps::Unknown;
            Ok(answer == Helps::Yes)
        };
        let mut helpful = Vec::new();
        for candidate in &candidates {
            if helps(&candidate.needs)? {
                helpful.push(candidate);
            }
        }
        let sync_of = |candidate: &Candidate| (candidate.scope.clone(), candidate.event);
        let all_needs: Vec<Need> = candidates.iter().flat_map(|c| c.needs.clone()).collect();
        if let Some(first) = helpful.first() {
            cause.reason = Reason::OneSyncMissing;
            cause.needs.clone_from(&first.needs);
            cause.syncs = helpful.into_iter().map(sync_of).collect();
        } else if candidates.len() > 1 && helps(&all_needs)? {
            cause.reason = Reason::SyncsMissing;
            cause.needs = all_needs;
            cause.syncs = candidates.iter().map(sync_of).collect();
        } else if is_stopped {
            cause.reason = Reason::Unknown;
        }
        Ok(())
    }

    /// One sync for each file or directory that lost something, the latest loss first.
    fn candidates(
        &self,
        fatal: usize,
        lost: &[Effect],
        trial: Trial<'_, 'a>,
    ) -> io::Result<Vec<Candidate>> {
        let mut candidates: Vec<Candidate> = Vec::new();
        for effect in lost.iter().rev() {
            // A move between directories has two scopes: the new directory and the old one.
            for (scope_index, scope) in self.scopes(*effect).into_iter().enumerate() {
                if candidates.iter().any(|other| other.scope == scope) {
                    continue;
                }
                let mut needs = self.needs_everywhere(*effect, scope_index, fatal);
                // Of the places that do the same, earlier ones passed the check without the sync.
                needs.retain(|need| need.before >= fatal);
                self.retain_missing(trial, &mut needs)?;
                candidates.push(Candidate {
                    needs,
                    scope,
                    event: effect.event,
                });
            }
        }
        Ok(candidates)
    }

    /// Drops the needs whose scope has nothing unsynced at that point of the recording.
    fn retain_missing(&self, trial: Trial<'_, 'a>, needs: &mut Vec<Need>) -> io::Result<()> {
        let mut is_missing = Vec::new();
        // The needs are in the order of the events that they must come before.
        let mut ahead = needs.iter().peekable();
        let end = needs.last().map_or(0, |need| need.before + 1);
        let known_syncs = syncs_for(trial.known);
        trial.timeline.walk(&known_syncs, 0..end, |moment| {
            if ahead.peek().is_some_and(|need| need.before == moment.at) {
                let effects = moment.pending().into_iter();
                let unsynced: BTreeSet<Scope> =
                    effects.flat_map(|effect| self.scopes(effect)).collect();
                while let Some(need) = ahead.next_if(|need| need.before == moment.at) {
                    is_missing.push(unsynced.contains(&need.scope));
                }
            }
            ControlFlow::Continue(())
        })?;
        let mut is_missing = is_missing.into_iter();
        needs.retain(|_| is_missing.next() == Some(true));
        Ok(())
    }

    /// Whether adding the syncs of `extra` prevents the failure caused by losing `lost`, at the
    /// crash points in `range`. Failures from other losses are ignored, even if they have the same
    /// `message`.
    pub fn prevents(
        &mut self,
        trial: Trial<'_, 'a>,
        extra: &[Need],
        lost: &[Effect],
        range: Range<usize>,
        message: &str,
    ) -> io::Result<Helps> {
        let syncs = syncs_for(trial.known.iter().chain(extra));
        let mut set_aside = BTreeSet::new();
        let mut from = range.start;
        let answer = loop {
            let moments = from..range.end;
            let result = self.find_failure(
                trial.timeline,
                &syncs,
                moments,
                trial.strategy,
                Some(message),
            )?;
            let Some(mut failure) = result.failure else {
                break if result.is_stopped {
                    Helps::Unknown
                } else {
                    Helps::Yes
                };
            };
            let state = failure.state;
            let moment = trial.timeline.moment(&syncs, failure.crash.at)?;
            self.shrink(&moment, &mut failure);
            let was_lost = |effect: &Effect| lost.iter().any(|one| one.event == effect.event);
            let is_same_loss = failure.crash.lost.iter().any(was_lost);
            let needs_no_loss = failure.crash.lost.is_empty();
            if needs_no_loss || is_same_loss || set_aside.len() >= OTHERS_MAX {
                break Helps::No;
            }
            // Another loss causes this failure. Go on from here: the search skips excused states.
            from = failure.crash.at;
            self.excused.states.insert(state);
            set_aside.insert(state);
        };
        // The failures that were set aside count again.
        self.excused
            .states
            .retain(|state| !set_aside.contains(state));
        Ok(answer)
    }
}
