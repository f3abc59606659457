//! Tests a program against I/O errors and a full disk. After the search for crash bugs, it is run
//! again for each target, with one fault.
//!
//! `target` chooses the calls that fail. `launch` runs the program with the hook of `inject`, and
//! restarts it. `states` lists what a power cut may leave then, and `scan` has the user's check
//! look at that (`checks`). `judge` decides against the `baseline` whether the fault is to `blame`.
//! Without a written check, `restart` finds the runs with which a restart's `saves` are compared.
//! `handling` cuts the power in the error path. `describe` makes a finding, with the
//! `fix` if that holds, and without the files that are `intact`.

mod baseline;
mod blame;
mod checks;
mod describe;
mod fix;
mod handling;
mod inject;
mod intact;
mod judge;
mod launch;
mod restart;
mod saves;
mod scan;
mod states;
mod target;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use afterimage_disk::explain::Progress;

use crate::check::{Budget, Checking, SearchOptions, Trouble};
use crate::error::TestError;
use crate::omission::{EarlyEnd, NoTarget, Omission};
use crate::recording::Recording;
use crate::report::{FaultReport, TestResult};
use crate::run::{Program, RecordError, Recorder};
use crate::tmpdir;
use baseline::Baseline;
use describe::{Damage, Harm};
use judge::Judge;
use launch::{FaultRun, Launcher};
use target::Site;

pub(crate) use saves::{Point, Saved, Saves};
pub(crate) use states::{Moment, moment, moments};
pub use target::Faults;

/// What the runs with faults need besides the result of the search without them.
#[derive(Clone, Copy)]
pub struct FaultSearch<'a> {
    faults: &'a Faults,
    program: &'a Program,
    explore: &'a SearchOptions,
    checking: &'a Checking,
}

/// Why the runs end early.
enum Stop {
    /// The time is up, or the caller has asked for it.
    Stopped,
    /// Without any fault, the program does not do again what it was recorded to do.
    NotRepeatable(String),
    /// The sandbox has refused a run. With the message, which has the path and the remedy.
    Refused(String),
    Error(TestError),
}

impl From<Trouble> for Stop {
    fn from(error: Trouble) -> Self {
        match error {
            // The findings so far stand.
            Trouble::WritesOutside { .. } => Stop::Refused(error.to_string()),
            _ => Stop::Error(error.into()),
        }
    }
}

impl From<RecordError> for Stop {
    fn from(error: RecordError) -> Self {
        Stop::Error(error.into())
    }
}

impl<'a> FaultSearch<'a> {
    pub fn new(
        faults: &'a Faults,
        program: &'a Program,
        explore: &'a SearchOptions,
        checking: &'a Checking,
    ) -> Self {
        FaultSearch {
            faults,
            program,
            explore,
            checking,
        }
    }

    /// The settings of the search without faults, which leaves at least half of the time.
    pub fn first_search(&self) -> SearchOptions {
        SearchOptions {
            time: self.explore.time / 2,
            ..self.explore.clone()
        }
    }

    /// Injects the faults, and adds their report to `result`, which is that of
    /// [`first_search`](Self::first_search). Returns the recording of each finding. `on_progress`
    /// gets the number of faults that were tried, and of all.
    pub fn run(
        &self,
        result: &mut TestResult<'_>,
        stop: &AtomicBool,
        on_progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Vec<Recording>, TestError> {
        let go_on = |_: &Progress| !stop.load(Ordering::Relaxed);
        let budget = Budget::new(self.explore.time.saturating_sub(result.found.wall), &go_on);
        let mut tally = Tally {
            findings: result.report.crash_findings(),
            ..Tally::default()
        };
        let mut recorder = Recorder::new(self.program)?;
        (recorder.is_setup_quiet, recorder.defers_stacks) = (true, true);
        recorder.has_tmpdir = tmpdir::is_recorded(result.recording);
        let sandbox = recorder.confine(&self.checking.sandbox);
        let sandbox = sandbox.map_err(Trouble::Sandbox)?;
        let mut launcher = Launcher::new(self, &recorder, sandbox, &budget, stop);
        let ended = self.try_all(result, &mut launcher, &budget, &mut tally, on_progress);
        result.recording.verify_bytes().map_err(Trouble::Play)?;
        recorder.close().map_err(RecordError::Io)?;
        let (all, missed) = (tally.report.targets, tally.not_reached);
        let untried = all - tally.report.tried - missed;
        let why = if self.has_enough(&tally) {
            EarlyEnd::Findings(tally.findings as u64)
        } else {
            EarlyEnd::Stopped
        };
        if let Err(stop) = ended {
            tally.left_out.insert(match stop {
                Stop::Error(error) => return Err(error),
                Stop::Refused(refusal) => Omission::RefusedAfterFault(refusal),
                Stop::NotRepeatable(how) => Omission::NotRepeatable(how),
                Stop::Stopped if tally.report.plan.is_empty() => Omission::AllFaults(why),
                Stop::Stopped if untried > 0 => Omission::FaultsStopped { untried, all, why },
                Stop::Stopped => Omission::HandlingStopped(why),
            });
        }
        let not_reached = Omission::FaultsNotReached { missed, all };
        tally.left_out.extend((missed > 0).then_some(not_reached));
        let report = &mut result.report;
        report.add_omissions(tally.left_out);
        let lacking = tally
            .lacking
            .iter()
            .map(|kind| format!("not tested: {kind}"));
        report.notes.extend(lacking);
        report.search += &format!(", faults {}", self.faults);
        report.set_aside += tally.known;
        (report.unmatched_known).retain(|text| !tally.matched.contains(text));
        report.slow_checks += tally.slow_checks;
        report.wall_s += budget.elapsed().as_micros() as f64 / 1e6;
        tally.report.faults = self.faults.to_string();
        report.io_faults = Some(tally.report);
        Ok(tally.recordings)
    }

    fn try_all(
        &self,
        result: &TestResult<'_>,
        launcher: &mut Launcher<'_>,
        budget: &Budget<'_>,
        tally: &mut Tally,
        on_progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), Stop> {
        if self.has_enough(tally) {
            return Err(Stop::Stopped);
        }
        let (clean, calls) = launcher.without_fault(result.recording, self.faults.fails_reads())?;
        let mut targets = self.faults.targets(&calls);
        let plan = target::fingerprint(&targets);
        let lacking = self.faults.without_target(&targets);
        if targets.is_empty() {
            tally.report.no_targets = true;
            let omissions = lacking.into_iter().map(Omission::NoFaultTarget);
            tally.left_out.extend(omissions);
        } else {
            tally.lacking = lacking;
        }
        targets.retain(|planned| planned.target.is_in(self.explore.options.shard));
        let baseline = Baseline::new(self, result, &clean, launcher, budget, tally)?;
        let mut judge = Judge::new(&baseline);
        tally.report.plan = plan;
        tally.report.targets = targets.len() as u64;
        let (mut handlers, mut searched) = (Vec::new(), BTreeSet::new());
        // Each run that hangs takes the whole time limit, so that is waited for once at each site.
        let mut hanging: BTreeSet<Site> = BTreeSet::new();
        for planned in &targets {
            on_progress(tally.report.tried, tally.report.targets);
            let is_patient = !hanging.contains(&planned.site);
            let Some(run) = launcher.with_fault(planned, is_patient)? else {
                tally.not_reached += 1;
                continue;
            };
            let failure = judge.after_fault(&run, tally)?;
            tally.report.tried += 1;
            tally.report.waited_for_space += u64::from(run.has_waited_for_space);
            if let Some(failure) = failure {
                baseline.require_same_result(None, tally)?;
                if failure.harm == Harm::Hang {
                    hanging.insert(planned.site.clone());
                }
                self.add(&mut judge, launcher.with_stacks(run), &failure, tally)?;
            } else if run.error_handling().is_some() && searched.insert(&planned.site) {
                handlers.push(planned);
            }
        }
        // This takes many more checks than the rest, so it comes last. It would find a crash bug
        // again after each fault.
        for planned in handlers.into_iter().filter(|_| !baseline.has_crash_bugs) {
            let Some(run) = launcher.with_fault(planned, /* is_patient */ true)? else {
                tally.left_out.insert(Omission::HandlingNotReached);
                continue;
            };
            if let Some(failure) = handling::first_damage(&baseline, &run, tally)? {
                baseline.require_same_result(None, tally)?;
                self.add(&mut judge, launcher.with_stacks(run), &failure, tally)?;
            }
        }
        Ok(())
    }

    fn add(
        &self,
        judge: &mut Judge<'_>,
        run: FaultRun,
        failure: &Damage,
        tally: &mut Tally,
    ) -> Result<(), Stop> {
        let fix = fix::verified(judge, &run, failure)?;
        if tally.report.add(describe::finding(&run, failure, fix)) {
            tally.recordings.push(run.recording);
            tally.findings += 1;
        }
        if self.has_enough(tally) {
            return Err(Stop::Stopped);
        }
        Ok(())
    }

    fn has_enough(&self, tally: &Tally) -> bool {
        tally.findings >= self.explore.options.findings_max
    }
}

/// What the runs have shown so far.
#[derive(Default)]
struct Tally {
    report: FaultReport,
    /// With those that need no fault.
    findings: usize,
    /// One for each finding of `report`.
    recordings: Vec<Recording>,
    left_out: BTreeSet<Omission>,
    /// The kinds of fault without a target, while other kinds have some.
    lacking: Vec<NoTarget>,
    not_reached: u64,
    /// Failures that match a `--known` text.
    known: u64,
    /// The texts that they match.
    matched: BTreeSet<String>,
    slow_checks: u64,
}
