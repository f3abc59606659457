//! Finds the sync that prevents a shrunk failure: repeats the crash with each candidate in place.
//! That the syncs prevent all failures, and not only this one, is proved later (`run.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;

use super::cause::{Cause, Reason, SyncCandidate};
use super::crash::{CrashSpec, EventEffect};
use super::events::Events;
use super::excused::Excused;
use super::places::{Need, needs_between_pages, needs_everywhere, syncs_for};
use super::timeline::Timeline;
use super::verdicts::Verdicts;
use super::walker::Walker;
use crate::disk::Part;
use crate::recording::{FileId, SyncScope};

pub(super) struct SyncTrial<'t> {
    events: &'t Events<'t>,
    verdicts: &'t Verdicts<'t>,
    timeline: &'t Timeline<'t>,
    excused: &'t Excused<'t>,
    /// The needs of the causes that are already known. Their syncs are in place.
    known: &'t [Need],
}

impl<'t> SyncTrial<'t> {
    pub fn new(walker: &'t mut Walker<'_>, known: &'t [Need]) -> Self {
        SyncTrial {
            events: walker.subject().events,
            verdicts: walker.subject().verdicts,
            timeline: walker.timeline(),
            excused: walker.excused(),
            known,
        }
    }

    /// Sets `cause.reason`, unless nothing can be proved.
    pub fn find_reason(&self, cause: &mut Cause) -> io::Result<()> {
        let crash = cause.smallest.crash.clone();
        let is_among_pages = self.events.is_within_write_back(crash.at);
        if !is_among_pages {
            self.look_for_sync_between_pages(cause)?;
        }
        let step = self.events.last_step(&crash);
        if !cause.is_missing_sync() && self.events.is_within_last_step(&crash) {
            // The proof that no sync helps: the crash fails with all before its step durable.
            let synced = self.timeline.with_all_synced_before(step.start);
            let moment = synced.moment(&syncs_for(self.known), crash.at)?;
            if self.verdicts.failure_of(&moment, &crash).is_some() {
                let fatal = crash.at - 1;
                cause.reason = match cause.blamed.first() {
                    _ if is_among_pages => Reason::BetweenPages,
                    Some(lost) if lost.event < fatal => Reason::BetweenPages,
                    _ if self.events.step(fatal).in_place => Reason::InPlace,
                    _ => Reason::Torn,
                };
            }
            return Ok(());
        }
        let data = self.data_of_new_files(cause)?;
        // Then the losses that do the harm, and last also those that the filesystem forces.
        for mut lost in [data, cause.blamed.clone(), Vec::from_iter(crash.lost)] {
            lost.retain(|effect| effect.event < step.start);
            if !cause.is_missing_sync() && self.verdicts.go_on() {
                self.look_for_sync(cause, step.start, &lost)?;
            }
        }
        Ok(())
    }

    /// The unsynced data of the files whose entries are lost, if its loss fails too. That may count
    /// as a repeat, and a sync of the directory would then seem to be enough.
    fn data_of_new_files(&self, cause: &Cause) -> io::Result<Vec<EventEffect>> {
        let file = |effect: &EventEffect| self.events.op(effect.event).file();
        let names = cause.blamed.iter().filter(|it| it.part == Part::Name);
        let files = BTreeSet::from_iter(names.filter_map(file));
        let CrashSpec { profile, at, .. } = cause.smallest.crash;
        if files.is_empty() || !profile.sync_persists_name {
            return Ok(Vec::new());
        }
        let moment = self.timeline.moment(&cause.found_with, at)?;
        let (mut data, mut crash) = (moment.pending(), moment.kill());
        data.retain(|it| it.part != Part::Name && !it.part.is_garbage());
        data.retain(|it| file(it).is_some_and(|file| files.contains(&file)));
        crash.lost.extend(&data);
        let fails = !data.is_empty() && self.verdicts.failure_of(&moment, &crash).is_some();
        Ok(if fails { data } else { Vec::new() })
    }

    /// Tries each sync that would save one of `lost` before the event `deadline`, then all of them
    /// together. If that prevents the failure, stores the syncs in `cause`.
    fn look_for_sync(
        &self,
        cause: &mut Cause,
        deadline: usize,
        lost: &[EventEffect],
    ) -> io::Result<()> {
        let candidates = self.candidates(deadline, lost)?;
        let crash = [cause.smallest.crash.clone()];
        let mut helpful = Vec::new();
        for candidate in &candidates {
            if self.prevents(&candidate.needs, &crash)? {
                helpful.push(candidate.clone());
            }
        }
        let sync_of = |candidate: &SyncCandidate| (candidate.scope.clone(), candidate.event);
        let all_needs: Vec<Need> = candidates.iter().flat_map(|c| c.needs.clone()).collect();
        if let Some((first, others)) = helpful.split_first() {
            cause.reason = Reason::OneSyncMissing;
            cause.needs.clone_from(&first.needs);
            cause.syncs = vec![sync_of(first)];
            cause.alternatives = others.to_vec();
        } else if candidates.len() > 1 && self.prevents(&all_needs, &crash)? {
            cause.reason = Reason::SyncsMissing;
            cause.needs = all_needs;
            cause.syncs = candidates.iter().map(sync_of).collect();
        }
        Ok(())
    }

    /// One sync for each file or directory that lost something, the latest loss first.
    fn candidates(&self, fatal: usize, lost: &[EventEffect]) -> io::Result<Vec<SyncCandidate>> {
        let mut candidates: Vec<SyncCandidate> = Vec::new();
        for effect in lost.iter().rev() {
            // A move between directories has two scopes: the new directory and the old one.
            let scopes = self.events.scopes(effect.event, effect.part);
            for (scope_index, scope) in scopes.into_iter().enumerate() {
                if candidates.iter().any(|other| other.scope == scope) {
                    continue;
                }
                let mut needs =
                    needs_everywhere(self.events, *effect, scope_index, fatal, self.known);
                self.retain_missing(&mut needs)?;
                candidates.push(SyncCandidate {
                    needs,
                    scope,
                    event: effect.event,
                });
            }
        }
        Ok(candidates)
    }

    /// Drops the needs whose scope has nothing unsynced at that point of the recording.
    fn retain_missing(&self, needs: &mut Vec<Need>) -> io::Result<()> {
        // The needs are in the order of the events that they must come before.
        let end = needs.last().map_or(0, |need| need.before + 1);
        let mut ahead = std::mem::take(needs).into_iter().peekable();
        self.timeline
            .walk(&syncs_for(self.known), 0..end, |moment| {
                if ahead.peek().is_some_and(|need| need.before == moment.at) {
                    let effects = moment.pending().into_iter();
                    let unsynced: BTreeSet<SyncScope> = effects
                        .flat_map(|effect| self.events.scopes(effect.event, effect.part))
                        .collect();
                    while let Some(need) = ahead.next_if(|need| need.before == moment.at) {
                        needs.extend(unsynced.contains(&need.scope).then_some(need));
                    }
                }
                ControlFlow::Continue(())
            })
    }

    /// Whether it is shown that these crashes, all at one moment, do no new harm once the syncs of
    /// `extra` are added.
    fn prevents(&self, extra: &[Need], crashes: &[CrashSpec]) -> io::Result<bool> {
        let syncs = syncs_for(self.known.iter().chain(extra));
        // Syncs that are in place already would have prevented the failure.
        if self.verdicts.is_stopped() || syncs == syncs_for(self.known) {
            return Ok(false);
        }
        let moment = self.timeline.moment(&syncs, crashes[0].at)?;
        let mut crashes = crashes.iter();
        let fails = crashes.any(|crash| {
            let (state, _) = self.verdicts.check_crash(&moment, crash);
            self.verdicts.intermittent().contains(&state)
                || self.excused.new_failure_of(&moment, crash).is_some()
        });
        Ok(!fails && !self.verdicts.is_stopped())
    }

    /// Tries a sync between mapped pages that were written back together, of which a power cut may
    /// keep any. A header that persists without the page that it points to is the *harmful* page.
    fn look_for_sync_between_pages(&self, cause: &mut Cause) -> io::Result<()> {
        let fatal = cause.smallest.crash.at - 1;
        let pages = self.events.recording().written_back_with(fatal);
        let smallest = cause.smallest.clone();
        let mut lost = cause.blamed.iter().map(|effect| effect.event);
        let Some(first_lost) = lost.find(|event| pages.contains(event)) else {
            return Ok(());
        };
        let Some((file, _)) = self.events.op(first_lost).page() else {
            return Ok(());
        };
        let before_crash = self.timeline.moment(&cause.found_with, smallest.crash.at)?;
        // A page is harmful if the check no longer fails when this page is lost, too.
        let mut harmful = BTreeMap::new();
        for event in pages.start..smallest.crash.at {
            let mut crash = smallest.crash.clone();
            crash.lost_events.insert(event);
            let still_fails = self.verdicts.failure_of(&before_crash, &crash).is_some();
            if !still_fails && let Some(page) = self.events.op(event).page() {
                harmful.insert(page, event);
            }
        }
        let Some(first_harmful) = harmful.values().next().copied() else {
            return Ok(());
        };
        let harmful: BTreeSet<(FileId, u64)> = harmful.into_keys().collect();
        let mut needs = needs_between_pages(self.events.recording(), file, &harmful);
        // Earlier write-backs have already passed the check without the sync.
        needs.retain(|need| need.before > fatal);
        // Neither may any other page do harm when it is lost alone: then one sync is not enough.
        let mut crashes = vec![smallest.crash.clone()];
        crashes.extend(pages.map(|page| CrashSpec {
            lost_events: BTreeSet::from([page]),
            ..before_crash.kill()
        }));
        if let Some(need) = needs.first()
            && self.prevents(&needs, &crashes)?
        {
            cause.reason = Reason::OneSyncMissing;
            cause.fatal = Some(first_harmful);
            cause.syncs = vec![(need.scope.clone(), first_lost)];
            cause.needs = needs;
        }
        Ok(())
    }
}
