//! Runs the whole search for missing syncs, pass after pass.
//!
//! A *pass* goes over the recording and tries one kind of states. Each failure that it finds is
//! explained, which gives a *cause* with its *needs*: the places where a sync is missing. These
//! syncs are added to the recording, and the pass goes on. So each cause is found once.
//!
//! The *chosen* disk has the filesystem profile that the user asked for. The *unordered* disk
//! may lose anything that POSIX permits. A *moment* is a crash point between two
//! events, and a *promise* is something that the program printed. Moment `n` comes after `n`
//! events, and the search begins at moment `safe_events`. `refine.rs` has more methods of `Run`.

use std::io;
use std::ops::Range;

use super::cause::{Cause, Reason};
use super::places::{Need, syncs_for};
use super::search::{Failure, Moments, Search, WalkResult};
use super::timeline::{Syncs, Timeline, Timelines};
use super::{CrashChecker, Explained, Options, Pass, Proof, Strategy};
use crate::disk::Profile;
use crate::recording::Recording;

/// The first passes go over this many events, the next ones over eight times as many, and so on.
/// Programs repeat their steps. So bugs are found in all kinds of states before a slow check has
/// used up the time.
const FIRST_EVENTS: usize = 16;
const GROWTH_FACTOR: usize = 8;
/// In longer recordings, it is not checked whether one sync makes another superfluous: that takes a
/// whole search for each.
const PRUNE_EVENTS_MAX: usize = 20_000;

/// Cuts the power everywhere in a recording, and explains each failure of the checker.
///
/// # Errors
///
/// If the recording can't be played: it has an operation that the simulated disk refuses.
pub fn explain(
    recording: &Recording,
    options: Options,
    checker: &dyn CrashChecker,
) -> io::Result<Explained> {
    let chosen = Timeline::new(recording, options.profile)?;
    let unordered = match options.profile {
        Profile::POSIX_WORST => chosen.clone(),
        _ => Timeline::new(recording, Profile::POSIX_WORST)?,
    };
    let mut run = Run {
        search: Search::new(recording, options, checker),
        timelines: Timelines { chosen, unordered },
        causes: Vec::new(),
        passes: Vec::new(),
        flaky: None,
    };
    let event_count = recording.events.len();
    let level = Strategy::Level(options.level);
    let mut complete = run.all_passes()?;
    let is_last_pass = |pass: &Pass| (pass.strategy, pass.events) == (level, event_count);
    // Unlike `complete`, this also holds if the passes reached the end but left out some states.
    let is_level_finished = run.passes.iter().any(is_last_pass);
    // Prove the syncs now: the time may run out in the passes below (unordered disk, `Pairs`).
    let mut proof = None;
    if complete {
        proof = run.prove(&[Strategy::Likely, level])?;
        complete = proof.is_some() || run.needs().is_empty();
    }
    if is_level_finished && options.then_posix && options.profile != Profile::POSIX_WORST {
        // Search the unordered disk too, for syncs that only other filesystems would need.
        // Passes always run on `timelines.chosen`, so it is swapped for this one pass.
        let chosen = std::mem::replace(&mut run.timelines.chosen, run.timelines.unordered.clone());
        run.pass(Strategy::Likely, event_count)?;
        run.retry_on(&chosen)?;
        run.timelines.chosen = chosen;
    }
    if complete {
        // Two losses at once may show further causes, and then the proof must be repeated.
        let causes_before = run.causes.len();
        run.pass(Strategy::Pairs, event_count)?;
        if run.causes.len() > causes_before {
            proof = run.prove(&[Strategy::Likely, level, Strategy::Pairs])?;
            complete = proof.is_some() || run.needs().is_empty();
        }
    }
    // For the report, find each sync's *deadline*: the first event at which it would be too late.
    run.move_deadlines()?;
    complete &= run.flaky.is_none();
    Ok(Explained {
        findings: run.search.findings(&run.timelines, run.causes)?,
        proof,
        flaky: run.flaky,
        sound: run.search.sound,
        progress: run.search.progress,
        complete,
        passes: run.passes,
    })
}

pub(super) struct Run<'a> {
    pub search: Search<'a>,
    pub timelines: Timelines<'a>,
    pub causes: Vec<Cause>,
    pub passes: Vec<Pass>,
    /// The message of a failure that did not repeat on the same state: the check is flaky.
    flaky: Option<String>,
}

enum PassResult {
    Finished {
        /// Every state of this kind was tried, at every crash point.
        complete: bool,
    },
    /// The search was cut short: by a limit, or by a flaky check.
    Stopped,
}

impl Run<'_> {
    /// Where syncs are missing on the chosen disk.
    pub fn needs(&self) -> Vec<Need> {
        let causes = self.causes.iter().filter(|cause| self.is_on_chosen(cause));
        causes.flat_map(|cause| cause.needs.clone()).collect()
    }

    /// Whether a failure shows on the chosen disk. The unordered disk shows all failures.
    pub fn is_on_chosen(&self, cause: &Cause) -> bool {
        let chosen = self.timelines.chosen.profile;
        chosen == Profile::POSIX_WORST || cause.found.crash.profile == chosen
    }

    /// Runs all passes on one profile. Returns whether nothing was left out.
    fn all_passes(&mut self) -> io::Result<bool> {
        let level = Strategy::Level(self.search.options.level);
        let event_count = self.search.recording.events.len();
        let first = self.search.options.safe_events;
        let mut span = FIRST_EVENTS;
        loop {
            let events = (first + span).min(event_count);
            let mut all_complete = true;
            // `Whole` loses nothing, like a kill. `Likely` tries a few common losses, and
            // `Promised` tries them only right after promises. `level` tries all states of the
            // user's level.
            for strategy in [Strategy::Whole, Strategy::Promised, Strategy::Likely, level] {
                match self.pass(strategy, events)? {
                    PassResult::Finished { complete } => all_complete &= complete,
                    PassResult::Stopped => return Ok(false),
                }
            }
            if events == event_count {
                return Ok(all_complete);
            }
            span = span.saturating_mul(GROWTH_FACTOR);
        }
    }

    /// Runs one pass over the first `events` events, and records in `passes` how far it got.
    fn pass(&mut self, strategy: Strategy, events: usize) -> io::Result<PassResult> {
        self.search.progress.pass += 1;
        let (result, searched) = self.search_pass(strategy, events)?;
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
        Ok(result)
    }

    /// Searches these moments on the chosen disk.
    pub fn find_failure(
        &mut self,
        syncs: &Syncs,
        moments: impl Into<Moments>,
        strategy: Strategy,
    ) -> io::Result<WalkResult> {
        let timeline = &self.timelines.chosen;
        self.search
            .find_failure(timeline, syncs, moments, strategy, None)
    }

    /// Finds and explains one failure after another. Also returns how many events were searched.
    fn search_pass(
        &mut self,
        strategy: Strategy,
        events: usize,
    ) -> io::Result<(PassResult, usize)> {
        let end = events + 1;
        let first = self.search.options.safe_events;
        let mut from = first;
        loop {
            let needs = self.needs();
            let needed_syncs = syncs_for(&needs);
            let moments = Moments {
                range: from..end,
                shard: self.search.options.shard,
            };
            let result = self.find_failure(&needed_syncs, moments, strategy)?;
            let Some(mut failure) = result.failure else {
                let complete = result.is_complete;
                return Ok(if result.is_stopped {
                    (PassResult::Stopped, result.events)
                } else {
                    (PassResult::Finished { complete }, events)
                });
            };
            from = failure.crash.at;
            let mut strategy = strategy;
            if strategy == Strategy::Promised {
                // This pass has skipped moments, and the loss may already do harm at one of them.
                strategy = Strategy::Likely;
                let earlier =
                    self.find_failure(&needed_syncs, self.since_last_promise(from), strategy)?;
                failure = earlier.failure.unwrap_or(failure);
            }
            if !self.fails_again(&failure, &needed_syncs)? {
                self.flaky = Some(failure.message);
                return Ok((PassResult::Stopped, from));
            }
            let Some(cause) = self.cause_of(failure, &needs, strategy)? else {
                continue;
            };
            match cause.needs.iter().map(|need| need.after).min() {
                // The new syncs change the disk states from there on, so search those again.
                Some(after) => from = from.min(after).max(first),
                None => self.excuse(&cause.found),
            }
            self.causes.push(cause);
            self.search.progress.findings = self.causes.len();
            if self.causes.len() >= self.search.options.findings_max {
                return Ok((PassResult::Stopped, from));
            }
        }
    }

    /// The moments from the previous promise up to `at`, which itself comes right after a promise.
    fn since_last_promise(&self, at: usize) -> Range<usize> {
        let before = &self.search.recording.events[..at.saturating_sub(1)];
        let promise = before.iter().rposition(|event| event.op.is_print());
        let start = promise.map_or(0, |event| event + 1);
        start.max(self.search.options.safe_events)..at
    }

    /// Explains a failure that was found with the syncs of `needs` in place. `None`: the lost data
    /// was written in a kill window, so this is the same bug again. It is ignored from now on.
    fn cause_of(
        &mut self,
        failure: Failure,
        needs: &[Need],
        strategy: Strategy,
    ) -> io::Result<Option<Cause>> {
        let (search, timelines) = (&mut self.search, &self.timelines);
        let mut cause = search.explain(failure, timelines, needs, strategy)?;
        if cause.reason == Reason::NothingLost {
            // The check fails even if the process is only killed here. The search will skip the
            // *kill window*: the moments from here on at which a kill fails in the same way.
            let window =
                search.kill_window(&timelines.chosen, &syncs_for(needs), &cause.smallest)?;
            cause.kill_window_end = window.moments.end;
            search.excused.kill_windows.push(window);
        } else if search.is_loss_in_kill_window(&cause) {
            self.excuse(&cause.found);
            return Ok(None);
        }
        if !cause.needs.is_empty() && cause.needs.iter().all(|need| needs.contains(need)) {
            // These syncs were in place all the time, and did not prevent the failure.
            cause.needs.clear();
            cause.syncs.clear();
            cause.reason = Reason::NoSyncHelps;
        }
        Ok(Some(cause))
    }

    /// Tries the causes that were found on the unordered disk on the chosen disk, too. They may
    /// do harm there by a loss that was not tried.
    fn retry_on(&mut self, chosen: &Timeline<'_>) -> io::Result<()> {
        let profile = chosen.profile;
        let is_on_chosen = |cause: &Cause| cause.found.crash.profile == profile;
        let on_chosen = self.causes.iter().filter(|cause| is_on_chosen(cause));
        let syncs = syncs_for(on_chosen.flat_map(|cause| &cause.needs));
        for cause in &mut self.causes {
            if is_on_chosen(cause) {
                continue;
            }
            let mut smallest = cause.smallest.clone(); // the smallest loss that fails the check
            smallest.crash.profile = profile;
            let moment = chosen.moment(&syncs, smallest.crash.at)?;
            let alike = self.search.fails_like(&moment, &smallest.crash, &smallest);
            if alike.is_some() {
                // `found` now has the chosen profile, so the cause counts for that disk.
                cause.found = smallest;
            }
        }
        Ok(())
    }

    /// Checks the same state again, to detect a flaky check. A different message still counts.
    fn fails_again(&mut self, failure: &Failure, syncs: &Syncs) -> io::Result<bool> {
        let moment = self.timelines.chosen.moment(syncs, failure.crash.at)?;
        let Some(message) = self.search.check_crash_again(&moment, &failure.crash) else {
            return Ok(false);
        };
        if !self.search.are_alike(&message, &failure.message) {
            self.search.messages_vary = true;
        }
        Ok(true)
    }

    /// Makes the search skip this state and, after a few such calls, all similar failures. No sync
    /// prevents them, so they would be reported again at later crash points.
    fn excuse(&mut self, found: &Failure) {
        let path = self.search.path_of(&found.crash);
        self.search.excused.add(found.state, &found.message, path);
    }

    /// Repeats the whole search with all syncs in place. `None`: no sync is missing, or not all
    /// states could be tried.
    fn prove(&mut self, strategies: &[Strategy]) -> io::Result<Option<Proof>> {
        if self.needs().is_empty() {
            return Ok(None);
        }
        let events = self.search.recording.events.len();
        if events <= PRUNE_EVENTS_MAX {
            self.drop_superfluous(Strategy::Level(self.search.options.level))?;
            self.drop_harmless()?;
        }
        loop {
            let causes_before = self.causes.len();
            let states_before = self.search.progress.states;
            for strategy in strategies {
                let PassResult::Finished { complete: true } = self.pass(*strategy, events)? else {
                    return Ok(None);
                };
            }
            // If there is a new cause now, another one was hiding it.
            if self.causes.len() == causes_before {
                return Ok(Some(Proof {
                    syncs: syncs_for(&self.needs()).len(),
                    states: self.search.progress.states - states_before,
                }));
            }
        }
    }
}
