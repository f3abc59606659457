//! Finds the sync that prevents a failure: repeats the crash with each candidate in place.
//!
//! `cause.rs` calls this with a shrunk failure. The *fatal* event makes the loss harmful (a rename
//! of an unsynced file, for example), so the sync must come before it. A [`Need`] is a place in the
//! recording where the sync is missing. A [`Scope`] is the file or directory to sync. Every crash
//! here also has the syncs that were found for earlier failures in place (`trial.known`).
//!
//! That the syncs prevent all failures, and not only this one, is proved later (`run.rs`).

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;

use super::cause::{Cause, Reason, Trial};
use super::crash::{Crash, Effect};
use super::places::{Need, syncs_for};
use super::search::Search;
use crate::recording::Scope;

/// A sync that may be the missing one.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub needs: Vec<Need>,
    pub scope: Scope,
    /// The event that the sync makes durable.
    pub event: usize,
}

impl<'a> Search<'a> {
    /// Tries each sync that would save one of `lost` before the event `deadline`, then all of them
    /// together. If that prevents the failure, stores the syncs in `cause`.
    pub fn look_for_sync(
        &mut self,
        cause: &mut Cause,
        deadline: usize,
        lost: &[Effect],
        trial: Trial<'_, 'a>,
    ) -> io::Result<()> {
        let candidates = self.candidates(deadline, lost, trial)?;
        let crash = [cause.smallest.crash.clone()];
        let mut helpful = Vec::new();
        for candidate in &candidates {
            if self.prevents(trial, &candidate.needs, &crash)? {
                helpful.push(candidate.clone());
            }
        }
        let sync_of = |candidate: &Candidate| (candidate.scope.clone(), candidate.event);
        let all_needs: Vec<Need> = candidates.iter().flat_map(|c| c.needs.clone()).collect();
        if let Some((first, others)) = helpful.split_first() {
            cause.reason = Reason::OneSyncMissing;
            cause.needs.clone_from(&first.needs);
            cause.syncs = vec![sync_of(first)];
            cause.alternatives = others.to_vec();
        } else if candidates.len() > 1 && self.prevents(trial, &all_needs, &crash)? {
            cause.reason = Reason::SyncsMissing;
            cause.needs = all_needs;
            cause.syncs = candidates.iter().map(sync_of).collect();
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

    /// Whether it is shown that these crashes, all at one moment, do no new harm once the syncs of
    /// `extra` are added.
    pub fn prevents(
        &mut self,
        trial: Trial<'_, 'a>,
        extra: &[Need],
        crashes: &[Crash],
    ) -> io::Result<bool> {
        let syncs = syncs_for(trial.known.iter().chain(extra));
        // Syncs that are in place already would have prevented the failure.
        if self.is_stopped || syncs == syncs_for(trial.known) {
            return Ok(false);
        }
        let moment = trial.timeline.moment(&syncs, crashes[0].at)?;
        let mut crashes = crashes.iter();
        let fails = crashes.any(|crash| {
            let state = self.check_crash(&moment, crash);
            self.intermittent.contains(&state) || self.new_failure_of(&moment, crash).is_some()
        });
        Ok(!fails && !self.is_stopped)
    }
}
