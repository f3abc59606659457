//! Has the user's check look at what a run with a fault has left, and decides whether a failure is
//! the fault's doing.
//!
//! A *control* is a run without the fault: the whole program, or the program killed at the same
//! call, each with its restart. What fails there too is suppressed. It may hide a failure that does
//! need the fault, so the search is then incomplete.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use afterimage_disk::explain::{Crash, Options, Verdict, search_recording};
use afterimage_disk::explore::Level;
use afterimage_disk::shard::Shard;

use super::blame::{Blame, Facts};
use super::checks::Checks;
use super::launch::{FaultRun, Launcher};
use super::states::{self, Loss};
use super::{FaultSearch, Stop, Tally, describe};
use crate::check::{Budget, Checker, Checking, Executor, Expected, Reference, Trouble, trouble_in};
use crate::explore::Explore;
use crate::omission::Omission;
use crate::recording::Recording;
use crate::report::TestResult;
use crate::run::Run;

/// Each process is checked after this many acknowledgements that follow the fault, after its last
/// one, and at its end. A later checkpoint may repair the damage, so the end is not enough.
const ACKS_MAX: usize = 3;

pub(super) struct Failure {
    pub harm: Harm,
    /// The number of events before it.
    pub at: usize,
    pub is_in_restart: bool,
    /// The check's message, or how the program ended.
    pub says: String,
    /// The state that the check rejects.
    pub crash: Option<Crash>,
    /// Each damaged file with its state.
    pub lost: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Harm {
    /// The check rejects what the program has acknowledged, or has left with its usual status.
    WrongResult,
    /// The check rejects what the program has left when it stopped with an error.
    Damaged,
    /// It rejects what a power cut leaves of that.
    PowerCut(Loss),
    /// It rejects what a crash leaves while the program handles the error.
    ErrorHandling,
    NoRestart,
    Hang,
}

impl Failure {
    pub fn is_hang(&self) -> bool {
        self.harm == Harm::Hang
    }
}

/// A state that the check rejects.
struct Rejected {
    failure: Failure,
    facts: Facts,
    acknowledged: usize,
}

pub(super) struct Judge<'a> {
    explore: Explore,
    checking: &'a Checking,
    /// The recorded run, if states are compared with it.
    reference: Option<Reference<'a>>,
    budget: &'a Budget<'a>,
    launcher: &'a Launcher<'a>,
    clean: &'a FaultRun,
    /// Whether the search without faults has findings.
    has_crash_bugs: bool,
    /// Whether the check works only without namespaces.
    fails_in_namespaces: bool,
    /// The check's message if it rejects the files from before the start.
    initial: Option<String>,
    /// The losses that fail in the first process of `clean`, and in its restart.
    controls: [Option<BTreeSet<Loss>>; 2],
}

impl<'a> Judge<'a> {
    pub fn new(
        search: &FaultSearch<'a>,
        result: &TestResult<'a>,
        clean: &'a FaultRun,
        launcher: &'a Launcher<'a>,
        budget: &'a Budget<'a>,
        tally: &mut Tally,
    ) -> Result<Self, Stop> {
        let mut explore = search.explore.clone();
        // A run has only a few states, and each job would cost a supervisor and a server.
        explore.options.jobs = 1;
        let first = clean.recording.until(clean.first.events.end);
        let mut judge = Judge {
            explore,
            checking: search.checking,
            reference: Reference::of(search.checking, result.recording, &first)
                .map_err(Trouble::Play)?,
            budget,
            launcher,
            clean,
            has_crash_bugs: !result.report.causes.is_empty(),
            fails_in_namespaces: false,
            initial: None,
            controls: [None, None],
        };
        (judge.fails_in_namespaces, judge.initial) =
            judge.with_checker(&first, None, tally, |checks| {
                let finished = checks.moment(first.events.len())?;
                match checks.checker.begin(&finished.disk) {
                    Err(Trouble::Refused(says) | Trouble::NoRestart(says)) => {
                        let how = format!("the check rejects its files: {says}");
                        return Err(Stop::NotRepeatable(how));
                    }
                    begun => begun?,
                }
                let initial = checks.moment(0)?;
                let says = match checks.verdict(&initial, &initial.disk)? {
                    Verdict::Fail(says) => Some(says),
                    _ => None,
                };
                Ok((
                    checks
                        .checker
                        .oracle
                        .executor()
                        .is_some_and(Executor::fails_in_namespaces),
                    says,
                ))
            })?;
        judge.require_same_result(Some(&first), tally)?;
        if judge.has_crash_bugs {
            tally.left_out.insert(Omission::UnsyncedAfterFault);
        }
        if !launcher.restarts() && search.checking.may_restart() {
            tally.left_out.insert(Omission::RestartHangs);
        }
        Ok(judge)
    }

    /// A comparison can blame a fault only if the program leaves the same each time without one.
    /// `control`: such a run. `None` makes a new one, as the time of day may be in the data.
    pub fn require_same_result(
        &self,
        control: Option<&Recording>,
        tally: &mut Tally,
    ) -> Result<(), Stop> {
        let Some(reference) = &self.reference else {
            return Ok(());
        };
        let control = match control {
            Some(control) => control,
            None => &self.launcher.again()?,
        };
        let varies = |what: &str| {
            let how = format!("{what}, so there is nothing to compare with; write a --check");
            Err(Stop::NotRepeatable(how))
        };
        if !reference.prints_like(control) {
            return varies("it prints other lines");
        }
        let mut wanted = after_acks(control, 0..control.events.len());
        wanted.push(control.events.len());
        self.with_checker(control, None, tally, |checks| {
            for moment in states::moments(control, checks.profile, wanted).map_err(Trouble::Play)? {
                let moment = moment.map_err(Trouble::Play)?;
                if let Verdict::Fail(says) = checks.verdict(&moment, &moment.disk)? {
                    return varies(&format!("it leaves other data ({says})"));
                }
            }
            Ok(())
        })
    }

    /// With a crash bug, a power cut would find that again after each fault.
    pub fn may_cut_power(&self) -> bool {
        !self.has_crash_bugs
    }

    /// Prepares the user's check for one run. There is never more than one, so that two servers
    /// don't compete for a port.
    fn with_checker<T>(
        &self,
        recording: &Recording,
        run: Option<&FaultRun>,
        tally: &mut Tally,
        body: impl FnOnce(&mut Checks<'_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let restart = run.and_then(|run| Some(run.restart.as_ref()?.events.start));
        let fault = run.and_then(|run| Some(run.fault.as_ref()?.call.event));
        let expected = self
            .reference
            .as_ref()
            .map(|it| it.expect_of(recording, restart, fault));
        let expected = expected.transpose().map_err(Trouble::Play)?;
        if fault.is_some() && expected.as_ref().is_some_and(Expected::has_skipped_line) {
            tally.left_out.insert(Omission::SkippedLine);
        }
        let checker = Checker::new(
            &self.explore,
            self.checking,
            expected,
            recording,
            self.budget,
        )?;
        if self.fails_in_namespaces
            && let Some(executor) = checker.oracle.executor()
        {
            executor.give_up_namespaces();
        }
        let mut checks = Checks {
            checker,
            recording,
            profile: self.explore.options.profile,
            budget: self.budget,
            verdicts: BTreeMap::new(),
            count: 0,
        };
        let result = body(&mut checks);
        checks.checker.verify()?;
        tally.report.checks += checks.count;
        tally.known += checks.checker.set_aside();
        tally.slow_checks += checks.checker.slow_checks();
        result
    }

    /// The plainest failure of the run that needs its fault.
    pub fn after_fault(
        &mut self,
        run: &FaultRun,
        tally: &mut Tally,
    ) -> Result<Option<Failure>, Stop> {
        if run.first.timed_out {
            return Ok(self.ended_badly(run, &run.first, tally));
        }
        let stored = states::maybe_stored_again(&run.recording, run.recording.events.len());
        tally.has_unseen_stores |= !stored.is_empty();
        let mut all = self.with_checker(&run.recording, Some(run), tally, |checks| {
            self.scan(run, checks)
        })?;
        all.sort_by_key(|Rejected { facts, .. }| {
            (facts.is_in_restart, facts.loss, !facts.is_at_end)
        });
        let mut killed = None;
        let mut is_suppressed = false;
        for rejected in all {
            let Some(why) = self.excuse(run, &rejected, &mut killed, tally)? else {
                return Ok(Some(rejected.failure));
            };
            is_suppressed = true;
            // Nothing is in doubt if the check says no more than that the files are not there yet.
            if rejected.acknowledged > 0 || self.initial.as_ref() != Some(&rejected.failure.says) {
                tally.left_out.insert(why);
            }
        }
        if let Some(restart) = &run.restart
            && !self.succeeds(restart)
        {
            let is_alike = |control: &Run| {
                !self.succeeds(control) && (control.timed_out || !restart.timed_out)
            };
            if (restart.timed_out || self.restarts_well(self.clean))
                && let Some(control) = &self.killed(run, &mut killed)?.restart
                && !is_alike(control)
            {
                return Ok(self.ended_badly(run, restart, tally));
            }
            is_suppressed = true;
            tally.left_out.insert(Omission::RestartFails);
        }
        tally.report.suppressed += u64::from(is_suppressed);
        Ok(None)
    }

    fn succeeds(&self, process: &Run) -> bool {
        !process.timed_out && process.end == self.clean.first.end
    }

    fn restarts_well(&self, run: &FaultRun) -> bool {
        run.restart.as_ref().is_some_and(|run| self.succeeds(run))
    }

    fn ended_badly(&self, run: &FaultRun, process: &Run, tally: &mut Tally) -> Option<Failure> {
        let says = describe::ending(process, run.time_limit);
        if self.explore.known.iter().any(|text| says.contains(text)) {
            tally.known += 1;
            return None;
        }
        Some(Failure {
            harm: if process.timed_out {
                Harm::Hang
            } else {
                Harm::NoRestart
            },
            at: process.events.end,
            is_in_restart: !std::ptr::eq(process, &run.first),
            says,
            crash: None,
            lost: Vec::new(),
        })
    }

    /// The first rejected state of each kind in each process.
    fn scan(&self, run: &FaultRun, checks: &mut Checks<'_>) -> Result<Vec<Rejected>, Stop> {
        let (recording, fault) = (&run.recording, run.struck().call.event);
        let mut all: Vec<Rejected> = Vec::new();
        let mut is_claimed = false;
        let ended = run.restart.iter().filter(|restart| !restart.timed_out);
        for (index, process) in std::iter::once(&run.first).chain(ended).enumerate() {
            let (start, end) = (process.events.start.max(fault), process.events.end);
            let mut wanted = after_acks(recording, start..end);
            is_claimed |= self.succeeds(process) || !wanted.is_empty();
            if wanted.len() > ACKS_MAX {
                wanted.drain(ACKS_MAX..wanted.len() - 1);
            }
            wanted.push(end);
            wanted.dedup();
            for moment in
                states::moments(recording, checks.profile, wanted).map_err(Trouble::Play)?
            {
                let moment = moment.map_err(Trouble::Play)?;
                let is_at_end = moment.at == end;
                let Some((loss, crash, says)) = checks.first_rejected(&moment, self.losses())?
                else {
                    continue;
                };
                let key = (index > 0, loss, is_at_end);
                let is_known = |Rejected { facts, .. }: &_| {
                    (facts.is_in_restart, facts.loss, facts.is_at_end) == key
                };
                if all.iter().any(is_known) {
                    continue;
                }
                let state = moment.after(&crash);
                checks.confirm(&moment, &state, &says)?;
                let before = checks.moment(fault)?;
                let fails_before = checks.verdict(&before, &before.after(&crash))? != Verdict::Pass;
                let (harm, lost) = match loss {
                    Loss::Nothing => {
                        // The files as they were when the failed step began.
                        let last_ack = after_acks(recording, 0..fault).pop();
                        let old = checks.moment(last_ack.unwrap_or(0))?;
                        let has_stopped = is_at_end && !self.succeeds(process);
                        let harm = if has_stopped {
                            Harm::Damaged
                        } else {
                            Harm::WrongResult
                        };
                        (harm, describe::changes(&old.disk, &state))
                    }
                    _ => (Harm::PowerCut(loss), describe::losses(&moment.disk, &state)),
                };
                let failure = Failure {
                    harm,
                    at: moment.at,
                    is_in_restart: index > 0,
                    says,
                    crash: Some(crash),
                    lost,
                };
                let facts = Facts {
                    loss,
                    fails_before,
                    is_claimed,
                    is_in_setup: self.initial.is_some() && moment.acknowledged == 0,
                    has_crash_bugs: self.has_crash_bugs,
                    is_in_restart: index > 0,
                    is_at_end,
                };
                all.push(Rejected {
                    failure,
                    facts,
                    acknowledged: moment.acknowledged,
                });
            }
        }
        Ok(all)
    }

    fn losses(&self) -> &'static [Loss] {
        if self.may_cut_power() {
            &[Loss::Nothing, Loss::FailedPages, Loss::Unsynced]
        } else {
            &[Loss::Nothing, Loss::FailedPages]
        }
    }

    /// What is left out if this state is not blamed on the fault. `None` if it is.
    fn excuse(
        &mut self,
        run: &FaultRun,
        rejected: &Rejected,
        killed: &mut Option<FaultRun>,
        tally: &mut Tally,
    ) -> Result<Option<Omission>, Stop> {
        let Facts {
            loss,
            is_in_restart,
            ..
        } = rejected.facts;
        match rejected.facts.blame() {
            Blame::Fault => return Ok(None),
            Blame::Setup => return Ok(Some(Omission::FaultsInSetup)),
            Blame::Crash => return Ok(Some(Omission::FailsWithoutFault)),
            Blame::AskControl => (),
        }
        // A workload that can't be run twice may do anything to the files that it finds.
        if is_in_restart && !self.restarts_well(self.clean) {
            return Ok(Some(Omission::RestartRejected));
        }
        let hides = |failing: &BTreeSet<Loss>| failing.iter().any(|other| *other <= loss);
        let control = usize::from(is_in_restart);
        if self.controls[control].is_none() {
            self.controls[control] = Some(self.failing(self.clean, is_in_restart, tally)?);
        }
        let is_hidden = self.controls[control].as_ref().is_some_and(hides);
        if !is_in_restart {
            return Ok(is_hidden.then_some(Omission::FailsWithoutFault));
        }
        let is_hidden =
            is_hidden || hides(&self.failing(self.killed(run, killed)?, true, tally)?);
        Ok(is_hidden.then_some(Omission::RestartRejected))
    }

    fn killed<'k>(
        &self,
        run: &FaultRun,
        killed: &'k mut Option<FaultRun>,
    ) -> Result<&'k FaultRun, Stop> {
        Ok(match killed {
            Some(control) => control,
            None => killed.insert(self.launcher.with_kill(run.struck().target)?),
        })
    }

    /// The losses that the check rejects in one process of a control.
    fn failing(
        &self,
        control: &FaultRun,
        is_in_restart: bool,
        tally: &mut Tally,
    ) -> Result<BTreeSet<Loss>, Stop> {
        let process = match &control.restart {
            _ if !is_in_restart => &control.first,
            Some(restart) => restart,
            // The program did not make the call this time, so nothing clears the restart.
            None => return Ok(BTreeSet::from([Loss::Nothing])),
        };
        let recording = &control.recording;
        let mut wanted = after_acks(recording, process.events.clone());
        wanted.push(process.events.end);
        self.with_checker(recording, Some(control), tally, |checks| {
            let mut failing = BTreeSet::new();
            for moment in
                states::moments(recording, checks.profile, wanted).map_err(Trouble::Play)?
            {
                let rejected =
                    checks.first_rejected(&moment.map_err(Trouble::Play)?, self.losses())?;
                failing.extend(rejected.map(|(loss, ..)| loss));
                if failing.contains(&Loss::Nothing) {
                    break;
                }
            }
            Ok(failing)
        })
    }

    /// Searches the crashes between the fault and the next acknowledgement.
    pub fn during_error_handling(
        &mut self,
        run: &FaultRun,
        tally: &mut Tally,
    ) -> Result<Option<Failure>, Stop> {
        let Some(events) = run.error_handling() else {
            return Ok(None);
        };
        // The search would take those pages for lost.
        if !states::maybe_stored_again(&run.recording, events.end).is_empty() {
            return Ok(None);
        }
        let Some(failure) = self.search(run, events, tally)? else {
            return Ok(None);
        };
        // The search without faults may not have got this far.
        let same_step = self
            .clean
            .until_acknowledged(run.struck().call.event.saturating_sub(1));
        if self.search(self.clean, same_step, tally)?.is_some() {
            tally.report.suppressed += 1;
            tally.left_out.insert(Omission::FailsWithoutFault);
            return Ok(None);
        }
        Ok(Some(failure))
    }

    /// The first failure of a crash after one of these events.
    fn search(
        &self,
        run: &FaultRun,
        events: Range<usize>,
        tally: &mut Tally,
    ) -> Result<Option<Failure>, Stop> {
        let recording = run.recording.until(events.end);
        let options = Options {
            // As for a second crash, the most likely states are enough.
            level: Level::Prefixes,
            then_posix: false,
            findings_max: 1,
            sound_max: 0,
            safe_events: (events.start + 1).min(events.end),
            // The faults are sharded already.
            shard: Shard::ALL,
            ..self.explore.options
        };
        let outcome = self.with_checker(&run.recording, Some(run), tally, |checks| {
            let outcome = search_recording(&recording, options, &checks.checker);
            checks.count += outcome.explained.progress.checks;
            Ok(outcome)
        })?;
        trouble_in(outcome.error)?;
        let Some(found) = outcome.explained.findings.into_iter().next() else {
            if !outcome.coverage.is_complete() && !self.budget.has_time() {
                return Err(Stop::Stopped);
            }
            for what in outcome.coverage.left_out {
                tally.left_out.insert(Omission::AfterFault(what));
            }
            return Ok(None);
        };
        let lost = found.lost.iter();
        Ok(Some(Failure {
            harm: Harm::ErrorHandling,
            at: found.crash.at,
            is_in_restart: false,
            lost: lost
                .map(|loss| format!("{} {}", loss.path, loss.state))
                .collect(),
            says: found.says,
            crash: Some(found.crash),
        }))
    }
}

/// The moments right after the acknowledgements among these events.
fn after_acks(recording: &Recording, events: Range<usize>) -> Vec<usize> {
    let acks = events.filter(|event| recording.events[*event].op.is_print());
    acks.map(|event| event + 1).collect()
}
