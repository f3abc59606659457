//! What the program and its check do without a fault. Each run with a fault is checked against it.

use afterimage_disk::explain::Verdict;
use afterimage_disk::recording::finished;

use super::checks::{Checks, after_acks};
use super::intact::UsualFiles;
use super::launch::{FaultRun, Launcher};
use super::states::{self, Loss, Moment};
use super::{FaultSearch, Stop, Tally};
use crate::check::{
    Budget, Checker, Checking, Executor, Expected, Reference, SearchOptions, Trouble, Viewer,
};
use crate::omission::Omission;
use crate::recording::Recording;
use crate::report::TestResult;
use crate::run::Run;

pub(super) struct Baseline<'a> {
    pub explore: SearchOptions,
    checking: &'a Checking,
    /// The recorded run, if states are compared with it.
    reference: Option<Reference<'a>>,
    /// Set together with `reference`.
    pub viewer: Option<Viewer>,
    pub budget: &'a Budget<'a>,
    pub launcher: &'a Launcher<'a>,
    pub clean: &'a FaultRun,
    pub usual_files: UsualFiles,
    /// Whether the search without faults has findings.
    pub has_crash_bugs: bool,
    /// Whether the check works only without namespaces.
    fails_in_namespaces: bool,
    /// The check's message if it rejects the files from before the start.
    pub initial: Option<String>,
}

impl<'a> Baseline<'a> {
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
        let end_of = |run| finished(run, explore.options.profile).map_err(Trouble::Play);
        let mut baseline = Baseline {
            usual_files: UsualFiles::new([&end_of(&first)?, &end_of(result.recording)?]),
            explore,
            checking: search.checking,
            reference: Reference::of(search.checking, result.recording, &first)
                .map_err(Trouble::Play)?,
            viewer: None,
            budget,
            launcher,
            clean,
            has_crash_bugs: !result.report.causes.is_empty(),
            fails_in_namespaces: false,
            initial: None,
        };
        let mut viewer = None;
        (baseline.fails_in_namespaces, baseline.initial) =
            baseline.with_checker(&first, None, tally, |checks| {
                let finished = checks.moment(first.events.len())?;
                match checks.checker.begin(&finished.disk) {
                    Err(Trouble::Refused(says) | Trouble::NoRestart(says)) => {
                        let how = format!("the check rejects its files: {says}");
                        return Err(Stop::NotRepeatable(how));
                    }
                    begun => begun?,
                }
                if baseline.reference.is_some() {
                    let (checking, checker) = (search.checking, &checks.checker);
                    viewer = Some(Viewer::new(checking, checker, result.recording, &first)?);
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
        baseline.viewer = viewer;
        baseline.require_same_result(Some(&first), tally)?;
        if baseline.has_crash_bugs {
            tally.left_out.insert(Omission::UnsyncedAfterFault);
        }
        if !launcher.restarts() && launcher.checks_restarts() {
            tally.left_out.insert(Omission::RestartHangs);
        }
        Ok(baseline)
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
            for moment in checks.moments(wanted)? {
                let moment = moment?;
                if let Verdict::Fail(says) = checks.verdict(&moment, &moment.disk)? {
                    let says = says.replace('\n', " ");
                    return varies(&format!("it leaves other data ({says})"));
                }
            }
            Ok(())
        })
    }

    /// Prepares the user's check for one run. There is never more than one, so that two servers
    /// don't compete for a port.
    pub fn with_checker<T>(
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
        let mut checks = Checks::new(checker, recording, &self.explore);
        if self.launcher.checks_restarts() {
            checks.restart = restart.zip(self.viewer.as_ref());
        }
        let result = body(&mut checks);
        checks.checker.verify()?;
        if checks.depends_on_unseen_stores {
            tally.left_out.insert(Omission::UnseenStores);
        }
        tally.report.checks += checks.count;
        tally.known += checks.checker.set_aside();
        tally.matched.extend(checks.checker.matched());
        tally.slow_checks += checks.checker.slow_checks();
        result
    }

    /// The files without a fault after so many acknowledgements, or else at the end.
    pub fn files_after(&self, acknowledged: usize, with_restart: bool) -> Result<Moment, Trouble> {
        let (recording, restart) = (&self.clean.recording, self.clean.restart.as_ref());
        let end = restart
            .filter(|_| with_restart)
            .unwrap_or(&self.clean.first)
            .events
            .end;
        let at = after_acks(recording, 0..end)
            .get(acknowledged - 1)
            .copied()
            .unwrap_or(end);
        states::moment(recording, self.explore.options.profile, at).map_err(Trouble::Play)
    }

    pub fn succeeds(&self, process: &Run) -> bool {
        !process.timed_out && process.end == self.clean.first.end
    }

    /// With a crash bug, the loss of unsynced data would find that again after each fault.
    pub fn losses(&self) -> &'static [Loss] {
        if self.has_crash_bugs {
            &[Loss::Nothing, Loss::FailedPages]
        } else {
            &[Loss::Nothing, Loss::FailedPages, Loss::Unsynced]
        }
    }
}
