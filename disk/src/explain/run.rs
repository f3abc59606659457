//! Runs the whole search for missing syncs, pass after pass.
//!
//! A *pass* goes over the recording and tries one kind of states. Each failure that it finds is
//! explained, which gives a *cause* with its *needs*: the places where a sync is missing. These
//! syncs are added to the recording, and the pass goes on. So each cause is found once.
//!
//! The *chosen* disk has the filesystem profile that the user asked for. The *unordered* disk
//! may lose anything that POSIX permits. A *moment* is a crash point between two events. Moment `n`
//! comes after `n` events, and the search begins at moment `safe_events`. `probing.rs` and
//! `refine.rs` have more methods of `Run`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use super::cause::{Cause, Reason};
use super::coverage::Coverage;
use super::excused::Excused;
use super::finding::Finding;
use super::places::{Need, syncs_for};
use super::search::{Failure, Search, Walk};
use super::states::Cap;
use super::timeline::{Syncs, Timeline, Timelines};
use super::{Pass, Proof, Strategy};
use crate::disk::Profile;
use crate::numbers::{grouped, plural};

/// The first passes go over this many events, the next ones over eight times as many, and so on.
/// Programs repeat their steps. So bugs are found in all kinds of states before a slow check has
/// used up the time.
const FIRST_EVENTS: usize = 16;
const GROWTH_FACTOR: usize = 8;
/// In longer recordings, it is not checked whether one sync makes another superfluous: that takes a
/// whole search for each.
const PRUNE_EVENTS_MAX: usize = 20_000;
/// After the likely losses, each pass on the unordered disk may make half as many checks as all
/// passes before it, or this many. Its findings do not change the verdict, so it must not take long.
const POSIX_CHECKS_MIN: u64 = 200;

/// What a run adds to the counts of its `Search`.
type Searched = (Vec<Finding>, Vec<Pass>, Option<Proof>, Coverage);

pub(super) struct Run<'s, 'a> {
    pub search: &'s mut Search<'a>,
    pub timelines: Timelines<'a>,
    pub causes: Vec<Cause>,
    pub passes: Vec<Pass>,
    /// The `merge_key` of each cause: one for each finding.
    keys: BTreeSet<String>,
    /// The passes that have reached the end, each with the caps of its latest run.
    finished: BTreeMap<(&'static str, Strategy), BTreeSet<Cap>>,
    /// What is excused on the unordered disk. That must not hide a failure on the chosen one.
    posix_excused: Option<Excused>,
    /// The syncs with which the search was last repeated, and how many states that took.
    proved: Option<(Syncs, u64)>,
    /// How many causes were on the chosen disk when superfluous ones were last dropped.
    pruned: usize,
    checks_max: u64,
}

impl<'s, 'a> Run<'s, 'a> {
    pub fn new(search: &'s mut Search<'a>) -> io::Result<Self> {
        let chosen = Timeline::new(search.recording, search.options.profile)?;
        let unordered = match chosen.profile {
            Profile::POSIX_WORST => chosen.clone(),
            _ => Timeline::new(search.recording, Profile::POSIX_WORST)?,
        };
        Ok(Run {
            search,
            timelines: Timelines { chosen, unordered },
            causes: Vec::new(),
            passes: Vec::new(),
            keys: BTreeSet::new(),
            finished: BTreeMap::new(),
            posix_excused: None,
            proved: None,
            pruned: 0,
            checks_max: u64::MAX,
        })
    }

    /// Runs all passes, the most useful first. Once the search is stopped, the rest do nothing.
    pub fn finish(mut self) -> io::Result<Searched> {
        self.probe()?;
        self.search.find_setup(&self.timelines.chosen, u64::MAX)?;
        self.growing_passes()?;
        self.prove()?;
        // For the report, find each sync's *deadline*: the first event at which it would be too late.
        self.move_deadlines()?;
        self.posix_pass(Strategy::Likely)?;
        self.prove()?;
        let caps = self.caps(self.search.options.profile, self.level());
        // The wide pass takes long. It is worth that only if it can complete the search.
        if caps.is_some_and(|caps| caps.iter().eq([&Cap::Narrow])) {
            self.search.is_wide = true;
            self.whole_pass(self.level())?;
        }
        self.whole_pass(Strategy::Pairs)?;
        self.prove()?;
        self.posix_pass(self.level())?;
        self.posix_pass(Strategy::Pairs)?;
        self.move_deadlines()?;
        self.prove()?;
        self.prove_alternatives(&self.strategies())?;
        let (mut proof, mut coverage) = (self.proof(), self.coverage());
        let (findings, left_out) = self.search.findings(&self.timelines, self.causes)?;
        let what = "a failure that needs the missing syncs: add them, and test again";
        if left_out.contains(&self.search.options.profile) {
            proof = None;
            coverage.leave_out(what);
        } else if !left_out.is_empty() {
            coverage.extras_left_out.push(only_posix(what));
        }
        Ok((findings, self.passes, proof, coverage))
    }
}

impl Run<'_, '_> {
    /// Where syncs are missing on the chosen disk.
    pub fn needs(&self) -> Vec<Need> {
        let causes = self.causes.iter().filter(|cause| self.is_on_chosen(cause));
        causes.flat_map(|cause| cause.needs.clone()).collect()
    }

    /// Whether a failure shows on the chosen disk. The unordered disk shows all failures.
    pub fn is_on_chosen(&self, cause: &Cause) -> bool {
        let chosen = self.timelines.chosen.profile;
        chosen == Profile::POSIX_WORST || cause.smallest.crash.profile == chosen
    }

    pub fn all_moments(&self) -> Range<usize> {
        self.search.options.safe_events..self.search.recording.events.len() + 1
    }

    fn level(&self) -> Strategy {
        Strategy::Level(self.search.options.level)
    }

    /// The kinds of states that have been searched on the chosen disk.
    fn strategies(&self) -> Vec<Strategy> {
        let mut strategies = vec![Strategy::Likely, self.level(), Strategy::Pairs];
        strategies.retain(|strategy| {
            self.caps(self.timelines.chosen.profile, *strategy)
                .is_some()
        });
        strategies
    }

    /// What a pass has left out. `None` if it has not reached the end.
    fn caps(&self, profile: Profile, strategy: Strategy) -> Option<&BTreeSet<Cap>> {
        self.finished.get(&(profile.name, strategy))
    }

    fn has_enough_findings(&self) -> bool {
        self.keys.len() >= self.search.options.findings_max.max(1)
    }

    pub fn is_over(&self) -> bool {
        self.search.is_stopped || self.has_enough_findings()
    }

    fn has_posix_passes(&self) -> bool {
        self.search.options.then_posix && self.search.options.profile != Profile::POSIX_WORST
    }

    /// Searches the chosen level, and the likelier states before it, on ever more of the recording.
    fn growing_passes(&mut self) -> io::Result<()> {
        let event_count = self.search.recording.events.len();
        let first = self.search.options.safe_events;
        let mut span = FIRST_EVENTS;
        loop {
            let events = first.saturating_add(span).min(event_count);
            for strategy in [
                Strategy::Whole,
                Strategy::Promised,
                Strategy::Likely,
                self.level(),
            ] {
                self.pass(strategy, events)?;
            }
            if events == event_count || self.is_over() {
                return Ok(());
            }
            span = span.saturating_mul(GROWTH_FACTOR);
        }
    }

    /// Searches the unordered disk, for syncs that only other filesystems would need.
    fn posix_pass(&mut self, strategy: Strategy) -> io::Result<()> {
        if !self.has_posix_passes() || self.is_over() {
            return Ok(());
        }
        if strategy != Strategy::Likely {
            let checks = self.search.progress.checks;
            self.checks_max = checks + (checks / 2).max(POSIX_CHECKS_MIN);
        }
        // Passes always run on `timelines.chosen`, so it is swapped for this one.
        let unordered = self.timelines.unordered.clone();
        let chosen = std::mem::replace(&mut self.timelines.chosen, unordered);
        let excused = self.posix_excused.take();
        let excused = excused.unwrap_or_else(|| self.search.excused.clone());
        let excused = std::mem::replace(&mut self.search.excused, excused);
        let known = self.causes.len();
        if self.whole_pass(strategy)? && self.causes.len() > known {
            self.drop_superfluous(&self.strategies())?;
        }
        self.posix_excused = Some(std::mem::replace(&mut self.search.excused, excused));
        self.timelines.chosen = chosen;
        self.checks_max = u64::MAX;
        // The new causes may do harm on the chosen disk too, by a loss that was not tried there.
        for index in known..self.causes.len() {
            let mut crash = self.causes[index].smallest.crash.clone();
            crash.profile = self.timelines.chosen.profile;
            let moment = self
                .timelines
                .chosen
                .moment(&syncs_for(&self.needs()), crash.at)?;
            if let Some(failure) = self.search.failure_of(&moment, &crash)
                && !self.search.is_repeat(&moment, &failure)
            {
                self.explain(&failure)?;
            }
        }
        Ok(())
    }

    fn whole_pass(&mut self, strategy: Strategy) -> io::Result<bool> {
        self.pass(strategy, self.search.recording.events.len())
    }

    /// Runs one pass over the first `events` events. Returns whether it got to the last of them.
    fn pass(&mut self, strategy: Strategy, events: usize) -> io::Result<bool> {
        if self.is_over() {
            return Ok(false);
        }
        self.search.progress.pass += 1;
        let (caps, searched) = self.search_pass(strategy, events)?;
        let profile = self.timelines.chosen.profile;
        let mut passes = self.passes.iter_mut();
        match passes.find(|pass| (pass.profile, pass.strategy) == (profile, strategy)) {
            Some(pass) => pass.events = pass.events.max(searched),
            None => self.passes.push(Pass {
                profile,
                strategy,
                events: searched,
            }),
        }
        let Some(caps) = caps else {
            return Ok(false);
        };
        if events == self.search.recording.events.len() {
            self.finished.insert((profile.name, strategy), caps);
        }
        Ok(true)
    }

    /// Finds and explains one failure after another. Returns the caps that it met, or `None` if it
    /// was stopped, and how many events were searched.
    fn search_pass(
        &mut self,
        strategy: Strategy,
        events: usize,
    ) -> io::Result<(Option<BTreeSet<Cap>>, usize)> {
        let first = self.search.options.safe_events;
        let mut walk = Walk {
            range: first..events + 1,
            strategy,
            shard: self.search.options.shard,
            checks_max: self.checks_max,
        };
        let mut caps = BTreeMap::new();
        loop {
            let (timeline, syncs) = (&self.timelines.chosen, syncs_for(&self.needs()));
            let result = self.search.find_failure(timeline, &syncs, &walk)?;
            caps.extend(result.caps);
            let Some(mut failure) = result.failure else {
                return Ok(if result.is_stopped {
                    (None, result.events)
                } else {
                    (Some(caps.into_values().collect()), events)
                });
            };
            let at = failure.crash.at;
            if strategy == Strategy::Promised {
                // This pass has skipped moments, and the loss may already do harm at one of them.
                let skipped = Walk::of(self.since_last_promise(at), Strategy::Likely);
                let earlier = self.search.find_failure(timeline, &syncs, &skipped)?;
                failure = earlier.failure.unwrap_or(failure);
            }
            // New syncs change the disk states from there on, so search those again.
            let first_synced = self.explain(&failure)?;
            walk.range.start = first_synced.map_or(at, |event| event.min(at).max(first));
            caps.retain(|at, _| *at < walk.range.start);
            if self.is_over() {
                return Ok((None, walk.range.start.saturating_sub(1)));
            }
        }
    }

    /// The moments from the previous acknowledgement up to `at`, which comes right after one.
    fn since_last_promise(&self, at: usize) -> Range<usize> {
        let before = &self.search.recording.events[..at.saturating_sub(1)];
        let promise = before.iter().rposition(|event| event.op.is_print());
        let start = promise.map_or(0, |event| event + 1);
        start.max(self.search.options.safe_events)..at
    }

    /// Adds the cause of a failure. Returns the first event after which a sync is added for it.
    pub fn explain(&mut self, failure: &Failure) -> io::Result<Option<usize>> {
        let needs = self.needs();
        self.search.progress.explaining = true;
        let causes = self.search.explain(failure, &self.timelines, &needs)?;
        self.search.progress.explaining = false;
        let new_needs = causes.iter().flat_map(|cause| &cause.needs);
        let first_synced = new_needs.map(|need| need.after).min();
        self.keys
            .extend(causes.iter().map(|cause| self.search.merge_key(cause)));
        self.search.progress.findings = self.keys.len();
        self.causes.extend(causes);
        Ok(first_synced)
    }

    /// Whether syncs are missing, and the search has not been repeated with exactly these.
    fn needs_proof(&self) -> bool {
        let syncs = syncs_for(&self.needs());
        !syncs.is_empty()
            && self
                .proved
                .as_ref()
                .is_none_or(|(proved, _)| *proved != syncs)
    }

    /// Repeats the whole search with all syncs in place.
    fn prove(&mut self) -> io::Result<()> {
        let strategies = self.strategies();
        // A new cause on the way was hidden by another one.
        while !self.is_over() {
            self.prune(&strategies)?;
            if !self.needs_proof() {
                break;
            }
            let (syncs, states) = (syncs_for(&self.needs()), self.search.progress.states);
            for strategy in &strategies {
                if !self.whole_pass(*strategy)? {
                    return Ok(());
                }
            }
            self.proved = Some((syncs, self.search.progress.states - states));
        }
        Ok(())
    }

    /// Drops the syncs that are not needed, if a cause is new.
    fn prune(&mut self, strategies: &[Strategy]) -> io::Result<()> {
        let causes = self.causes.iter().filter(|cause| self.is_on_chosen(cause));
        let count = causes.count();
        let is_new = std::mem::replace(&mut self.pruned, count) < count;
        if is_new && self.search.recording.events.len() <= PRUNE_EVENTS_MAX {
            self.drop_superfluous(strategies)?;
            if self.proved.is_none() {
                self.drop_harmless()?;
            }
        }
        Ok(())
    }

    fn proof(&self) -> Option<Proof> {
        let (syncs, states) = self.proved.as_ref()?;
        let mut causes = self.causes.iter().filter(|cause| self.is_on_chosen(cause));
        let is_explained = causes.all(|cause| cause.reason != Reason::Unknown);
        (is_explained && self.search.intermittent.is_empty() && !self.needs_proof()).then_some(
            Proof {
                syncs: syncs.len(),
                states: *states,
            },
        )
    }

    fn coverage(&self) -> Coverage {
        let mut coverage = self.search.coverage();
        let (profile, level) = (self.search.options.profile, self.search.options.level);
        let why = if self.has_enough_findings() {
            format!(
                "the search ended after {}",
                plural(self.keys.len() as u64, "finding")
            )
        } else {
            "the search was stopped".to_owned()
        };
        match self.caps(profile, self.level()) {
            None => coverage.leave_out(format!("{}: {why}", self.unreached(profile))),
            Some(caps) => caps
                .iter()
                .for_each(|cap| coverage.leave_out(cap.describe(level))),
        }
        if self.needs_proof() {
            coverage.leave_out(format!("the search with the missing syncs added: {why}"));
        }
        let extras = &mut coverage.extras_left_out;
        if self.caps(profile, Strategy::Pairs).is_none() {
            extras.push(format!(
                "some torn writes together with a second loss: {why}"
            ));
        }
        if self.has_posix_passes() {
            let posix = Profile::POSIX_WORST;
            let mut left_out = match (
                self.caps(posix, Strategy::Likely),
                self.caps(posix, self.level()),
            ) {
                (None, _) => vec![why],
                (Some(_), None) => vec![format!(
                    "only its likely losses were tried everywhere; --profile {posix} tries all of \
                     level {level}"
                )],
                (_, Some(caps)) => caps.iter().map(|cap| cap.describe(level)).collect(),
            };
            if self.caps(posix, self.level()).is_some()
                && self.caps(posix, Strategy::Pairs).is_none()
            {
                left_out.push(format!(
                    "some torn writes together with a second loss; --profile {posix} tries them"
                ));
            }
            extras.extend(left_out.iter().map(|what| only_posix(what)));
        }
        coverage
    }

    /// The crash points that the level has not reached.
    fn unreached(&self, profile: Profile) -> String {
        let mut passes = self.passes.iter();
        let pass = passes.find(|pass| (pass.profile, pass.strategy) == (profile, self.level()));
        let events = self.search.recording.events.len();
        let left = (events - pass.map_or(0, |pass| pass.events).min(events)).max(1);
        format!(
            "states of level {} after the last {} of {} operations and acknowledgements",
            self.search.options.level,
            grouped(left as u64),
            grouped(events as u64)
        )
    }
}

fn only_posix(what: &str) -> String {
    format!("a part of what only POSIX permits: {what}")
}
