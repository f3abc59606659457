//! Carries out the stages of `passes.rs`. Each failure of a pass is diagnosed, its syncs are added
//! to the recording, and the pass goes on. So each cause is found once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use super::cause::{Cause, Reason, needs_on};
use super::coverage::{Coverage, GapClass};
use super::crash::{FailedState, StateKey};
use super::diagnosis::diagnose;
use super::events::Events;
use super::finding::Finding;
use super::hidden::reveal_hidden;
use super::masked::KillWindow;
use super::merge::{findings, rewritten};
use super::merge_key::MergeKey;
use super::passes::{PassLog, Stage, stages};
use super::places::syncs_for;
use super::probes::{Probe, acknowledged_moments, probes};
use super::refine::Refiner;
use super::states::Cap;
use super::timeline::Syncs;
use super::verdicts::Verdicts;
use super::walker::{Walk, Walker};
use super::{Options, Pass, Proof, Strategy};
use crate::disk::Profile;
use crate::numbers::plural;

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
/// Before a failure of a probe is explained, so many checks may look for the end of the setup.
const SETUP_CHECKS_MAX: u64 = 16;

pub(super) struct Run<'a> {
    events: &'a Events<'a>,
    verdicts: &'a Verdicts<'a>,
    options: &'a Options,
    causes: Vec<Cause>,
    /// Those of all findings.
    keys: BTreeSet<MergeKey>,
    /// How many findings there are. The progress counts only those on the chosen disk.
    finding_count: usize,
    chosen_keys: BTreeSet<MergeKey>,
    log: PassLog,
    /// The syncs with which the search was last repeated, and the states that it tried.
    proved: Option<(Syncs, BTreeSet<StateKey>)>,
    /// How many causes were on the chosen disk when superfluous ones were last dropped.
    pruned: usize,
}

#[derive(Default)]
pub(super) struct Searched {
    pub findings: Vec<Finding>,
    pub rewritten: BTreeSet<Arc<str>>,
    pub passes: Vec<Pass>,
    pub proof: Option<Proof>,
    pub proof_has_suppressed: bool,
    pub left_out: Coverage,
}

impl<'a> Run<'a> {
    /// Runs all stages. Once the search is stopped, the rest do nothing.
    pub fn search(chosen: &mut Walker<'a>) -> io::Result<Searched> {
        let subject = chosen.subject();
        let mut run = Run {
            events: subject.events,
            verdicts: subject.verdicts,
            options: subject.options,
            causes: Vec::new(),
            keys: BTreeSet::new(),
            finding_count: 0,
            chosen_keys: BTreeSet::new(),
            log: PassLog::default(),
            proved: None,
            pruned: 0,
        };
        let (profile, all, mut posix) = (run.options.profile, run.events.len(), None);
        for stage in stages(run.options.level) {
            match stage {
                Stage::Probes => run.probe(chosen)?,
                Stage::Growing(strategies) => run.growing_passes(chosen, &strategies)?,
                Stage::Chosen(strategy) => _ = run.pass(chosen, strategy, all)?,
                Stage::Wide(strategy) => {
                    if run.log.caps(profile, strategy) == Some(&[Cap::Narrow].into()) {
                        chosen.widen();
                        posix.iter_mut().for_each(Walker::widen);
                        run.pass(chosen, strategy, all)?;
                    }
                }
                Stage::Posix(_) if !run.options.then_posix || profile == Profile::POSIX_WORST => (),
                Stage::Posix(strategy) => {
                    let posix = posix.get_or_insert_with(|| chosen.on_unordered());
                    run.posix_pass(posix, chosen, strategy)?;
                }
                Stage::Proof => run.prove(chosen)?,
                Stage::Masked => run.unmask(chosen)?,
                Stage::Deadlines => {
                    // The deadlines of the unordered disk hold on any other, once it is searched.
                    let is_portable = |pass: Pass| pass.profile != profile && pass.events == all;
                    let is_portable = run.log.passes().any(is_portable);
                    let mut unordered = is_portable.then(|| chosen.on_unordered());
                    let walker = unordered.as_mut().unwrap_or(chosen);
                    Refiner::new(walker, &mut run.causes).move_deadlines()?;
                }
                Stage::Alternatives => {
                    let strategies = run.finished(profile);
                    Refiner::new(chosen, &mut run.causes).prove_alternatives(&strategies)?;
                }
            }
        }
        let suppressed = run.verdicts.suppressed();
        Ok(Searched {
            proof: run.proof(),
            proof_has_suppressed: (run.proved.iter())
                .any(|(_, states)| !states.is_disjoint(&suppressed)),
            left_out: run.left_out(),
            passes: run.log.passes().collect(),
            rewritten: rewritten(run.events, &run.causes, profile),
            findings: findings(subject, run.causes)?,
        })
    }

    fn syncs(&self, profile: Profile) -> Syncs {
        syncs_for(needs_on(&self.causes, profile))
    }

    /// The kinds of states that have been searched to the end.
    fn finished(&self, profile: Profile) -> Vec<Strategy> {
        let level = Strategy::Level(self.options.level);
        let mut strategies = vec![Strategy::Likely, level, Strategy::Pairs];
        strategies.retain(|strategy| self.log.caps(profile, *strategy).is_some());
        strategies
    }

    fn has_enough_findings(&self) -> bool {
        self.finding_count >= self.options.findings_max.max(1)
    }

    fn is_over(&self) -> bool {
        self.verdicts.is_stopped() || self.has_enough_findings()
    }

    fn probe(&mut self, walker: &mut Walker<'a>) -> io::Result<()> {
        let (events, verdicts, timeline) = (self.events, self.verdicts, walker.timeline());
        let acknowledged = acknowledged_moments(events, verdicts.workers().checker());
        // The setup only matters for crashes before the first acknowledgement.
        if acknowledged.is_empty() {
            verdicts.find_setup(events, timeline, u64::MAX)?;
        }
        let mut probes = probes(events, acknowledged, self.options);
        probes.retain(|probe| !verdicts.workers().checker().skips(probe.at()));
        let mut left = &probes[..];
        verdicts.count(|progress| progress.pass += 1);
        while !self.is_over() && verdicts.go_on() {
            let syncs = self.syncs(timeline.profile);
            let result = walker.try_probes(&syncs, left)?;
            let Some(mut failure) = result.failure else {
                break;
            };
            // The probe is tried again: the explained failure may have hidden another.
            left = &left[result.points - 1..];
            // Less is unsynced at the first failure of its series, so that is cheaper to explain.
            let (mut low, mut high) = (0, left[0].index);
            while low < high && verdicts.go_on() {
                // Most bugs show the first time.
                let index = if low == 0 { 0 } else { low.midpoint(high) };
                let earlier = Probe {
                    index,
                    ..left[0].clone()
                };
                match walker.try_probes(&syncs, &[earlier])?.failure {
                    Some(earlier) => (failure, high) = (earlier, index),
                    None => low = index + 1,
                }
            }
            verdicts.find_setup(events, timeline, SETUP_CHECKS_MAX)?;
            self.explain(walker, &failure)?;
        }
        verdicts.find_setup(events, timeline, u64::MAX)
    }

    fn growing_passes(&mut self, walker: &mut Walker<'a>, of: &[Strategy]) -> io::Result<()> {
        let (first, mut span) = (self.options.safe_events, FIRST_EVENTS);
        loop {
            let checker = self.verdicts.workers().checker();
            let mut points = (first..self.events.len()).filter(|at| !checker.skips(*at));
            let events = points.nth(span).unwrap_or(self.events.len());
            for strategy in of {
                self.pass(walker, *strategy, events)?;
            }
            if events == self.events.len() || self.is_over() {
                return Ok(());
            }
            span = span.saturating_mul(GROWTH_FACTOR);
        }
    }

    fn posix_pass(
        &mut self,
        posix: &mut Walker<'a>,
        chosen: &mut Walker<'a>,
        strategy: Strategy,
    ) -> io::Result<()> {
        let known = self.causes.len();
        if self.pass(posix, strategy, self.events.len())? && self.causes.len() > known {
            let strategies = self.finished(Profile::POSIX_WORST);
            Refiner::new(posix, &mut self.causes).drop_superfluous(&strategies)?;
        }
        // The new causes may do harm on the chosen disk too, by a loss that was not tried there.
        let timeline = chosen.timeline();
        for index in known..self.causes.len() {
            let mut crash = self.causes[index].smallest.crash.clone();
            crash.profile = timeline.profile;
            let moment = timeline.moment(&self.syncs(crash.profile), crash.at)?;
            if let Some(failure) = self.verdicts.failure_of(&moment, &crash)
                && !chosen.excused().is_repeat(&moment, &failure)
            {
                self.explain(chosen, &failure)?;
            }
        }
        reveal_hidden(chosen, &mut self.causes)
    }

    /// Explains each failure within the first `events` events. Returns whether it got to the last.
    fn pass(
        &mut self,
        walker: &mut Walker<'a>,
        strategy: Strategy,
        events: usize,
    ) -> io::Result<bool> {
        if self.is_over() {
            return Ok(false);
        }
        self.verdicts.count(|progress| progress.pass += 1);
        let (profile, first) = (walker.timeline().profile, self.options.safe_events);
        let mut walk = Walk::of(first..events + 1, strategy);
        walk.shard = self.options.shard;
        if profile != self.options.profile && strategy != Strategy::Likely {
            let checks = self.verdicts.progress().checks;
            walk.checks_max = checks + (checks / 2).max(POSIX_CHECKS_MIN);
        }
        let mut caps = BTreeMap::new();
        let unfinished = loop {
            let syncs = self.syncs(profile);
            let result = walker.find_failure(&syncs, &walk)?;
            caps.extend(result.caps);
            let Some(mut failure) = result.failure else {
                break result.unfinished;
            };
            let at = failure.crash.at;
            if strategy == Strategy::Promised {
                // This pass has skipped moments, and the loss may already do harm at one of them.
                let previous = (1..at).rfind(|at| self.events.op(at - 1).is_print());
                let skipped = Walk::of(previous.unwrap_or(0).max(first)..at, Strategy::Likely);
                let earlier = walker.find_failure(&syncs, &skipped)?;
                failure = earlier.failure.unwrap_or(failure);
            }
            // New syncs change the disk states from there on, so search those again.
            let first_synced = self.explain(walker, &failure)?;
            walk.range.start = first_synced.map_or(at, |event| event.min(at).max(first));
            caps.retain(|at, _| *at < walk.range.start);
            if self.is_over() {
                break Some(walk.range.start);
            }
        };
        let is_finished = unfinished.is_none() && events == self.events.len();
        let caps = is_finished.then(|| caps.into_values().collect());
        let pass = Pass {
            profile,
            strategy,
            events: unfinished.map_or(events, |at| at.saturating_sub(1)),
        };
        self.log.add(pass, caps);
        Ok(unfinished.is_none())
    }

    /// Adds the cause of a failure. Returns the first event after which a sync is added for it.
    fn explain(&mut self, on: &mut Walker<'a>, found: &FailedState) -> io::Result<Option<usize>> {
        let needs = Vec::from_iter(needs_on(&self.causes, found.crash.profile).cloned());
        self.verdicts.count(|progress| progress.explaining = true);
        let cause = diagnose(on, found, &needs)?;
        self.verdicts.count(|progress| progress.explaining = false);
        Ok(cause.and_then(|cause| self.add(cause)))
    }

    fn unmask(&mut self, walker: &mut Walker<'a>) -> io::Result<()> {
        for window in KillWindow::all(walker) {
            let known = Vec::from_iter(needs_on(&self.causes, self.options.profile).cloned());
            if !self.is_over()
                && let Some(cause) = window.masked_cause(walker, &known)?
            {
                self.add(cause);
            }
        }
        Ok(())
    }

    /// Returns the first event after which a sync is added for the cause.
    fn add(&mut self, cause: Cause) -> Option<usize> {
        if cause.kill_before.is_none() {
            let mut keys = MergeKey::all_of(self.events, &cause);
            if cause.rewrite(self.events).is_some_and(|it| it.replaces) {
                keys.insert(MergeKey::Rewrite);
                if cause.shows_on(self.options.profile) {
                    self.verdicts.workers().checker().expect_second_search();
                }
            }
            if cause.shows_on(self.options.profile) {
                let new = usize::from(self.chosen_keys.is_disjoint(&keys));
                self.verdicts.count(|progress| progress.findings += new);
                self.chosen_keys.extend(keys.iter().cloned());
            }
            self.finding_count += usize::from(self.keys.is_disjoint(&keys));
            self.keys.extend(keys);
        }
        let first_synced = cause.needs.iter().map(|need| need.after).min();
        self.causes.push(cause);
        first_synced
    }

    /// The missing syncs, unless the search has been repeated with exactly these.
    fn unproved(&self) -> Option<Syncs> {
        let syncs = self.syncs(self.options.profile);
        let proved = self.proved.as_ref().map(|(proved, _)| proved);
        (!syncs.is_empty() && proved != Some(&syncs)).then_some(syncs)
    }

    fn prove(&mut self, walker: &mut Walker<'a>) -> io::Result<()> {
        let profile = self.options.profile;
        let strategies = self.finished(profile);
        // A new cause on the way was hidden by another one.
        while !self.is_over() {
            let count = self.causes.iter().filter(|it| it.shows_on(profile)).count();
            let has_new_cause = std::mem::replace(&mut self.pruned, count) < count;
            if has_new_cause && self.events.len() <= PRUNE_EVENTS_MAX {
                let mut refiner = Refiner::new(walker, &mut self.causes);
                refiner.drop_superfluous(&strategies)?;
                if self.proved.is_none() {
                    refiner.drop_harmless()?;
                }
            }
            let Some(syncs) = self.unproved() else { break };
            walker.tally().proving = Some(BTreeSet::new());
            for strategy in &strategies {
                if !self.pass(walker, *strategy, self.events.len())? {
                    return Ok(());
                }
            }
            self.proved = walker.tally().proving.take().map(|states| (syncs, states));
        }
        Ok(())
    }

    fn proof(&self) -> Option<Proof> {
        let (syncs, states) = self.proved.as_ref()?;
        let is_unknown =
            |it: &Cause| it.shows_on(self.options.profile) && it.reason == Reason::Unknown;
        let holds = !self.causes.iter().any(is_unknown)
            && self.verdicts.intermittent().is_empty()
            && self.unproved().is_none();
        holds.then_some(Proof {
            syncs: syncs.len(),
            states: states.len() as u64,
        })
    }

    fn left_out(&self) -> Coverage {
        let why = if self.has_enough_findings() {
            let findings = plural(self.finding_count as u64, "finding");
            format!("the search ended after {findings}")
        } else {
            "the search was stopped".to_owned()
        };
        let mut coverage = self.log.left_out(self.options, self.events.len(), &why);
        if !self.verdicts.intermittent().is_empty() {
            coverage.leave_out(GapClass::Blind, "smaller losses after which the check failed only sometimes; make the check deterministic");
        }
        if self.unproved().is_some() {
            coverage.leave_out(
                GapClass::Sampled,
                format!("the search with the missing syncs added: {why}"),
            );
        }
        coverage
    }
}
