//! Tests what a program saves after a crash. A crash may leave correct data together with half a
//! record, a temporary file or a lock, which spoils only the next save.
//!
//! The program is run again on a `sample` of crash states, in which `appends` come first. The
//! observer's output is then compared with that after a *control*: a run of the program on files
//! that show the same data, and that no crash has touched. `describe` makes the finding.

mod appends;
mod describe;
mod sample;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CheckError, CheckRequest, Progress, StateChecker, Verdict};
use afterimage_disk::recording::Outline;

use crate::capture::notes::Note;
use crate::check::{Check, Checker, Checking, Executor, Explore, LaterSaves, Trouble, View};
use crate::faults::{Point, Saved, Saves};
use crate::omission::Omission;
use crate::originals::named;
use crate::recording::{End, Recording};
use crate::report::LaterSaveReport;
use sample::{Sampled, Tear, files_of};

const MANUAL: &str = "docs/io-errors.md#after-a-crash";
/// A run that takes ten times as long as its control, and this much more, probably waits for a lock.
const SUSPICIOUS: Duration = Duration::from_secs(2);

/// Why later saves are not tested. Unlike an [`Omission`], it leaves the search complete: a correct
/// program need not be able to run twice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Untested {
    #[error("saving after a crash tears the end of {0}, unless the check saves too ({MANUAL})")]
    WrittenCheck(String),
    #[error("saving after a crash tears the end of {0} (--no-later-saves)")]
    TurnedOff(String),
    #[error(
        "saving after a crash tears the end of {0}: that would run the recording's command \
         (--trust-recording)"
    )]
    Untrusted(String),
    #[error(
        "saving after a crash tears the end of {0}: another run of the program would change files \
         outside of its directory again"
    )]
    ChangesOutside(String),
    #[error("saving after a crash, where the program also fails on its undamaged files ({0})")]
    ControlFails(String),
    #[error("saving after a crash: the program saves nothing new when it is run again")]
    ControlIdle,
    #[error("saving after some crashes, on whose files the program fails ({0})")]
    Refused(String),
    #[error("saving after some crashes: the next run is unlike any run without a crash")]
    Unlike,
}

#[derive(Clone, Copy, PartialEq)]
enum Harm {
    /// The program reports success, and the observer does not show what it has saved.
    Lost,
    /// The observer fails after the program has run.
    Unreadable,
    /// The program fails on a torn write, and works on the whole one.
    NoRestart,
}

/// What a run has shown, compared with its controls.
enum Comparison {
    Alike,
    Harmed(Harm, String),
    Untested(Untested),
}

/// Why the test ends early.
enum Stop {
    OutOfTime,
    Trouble(Trouble),
}

impl From<Trouble> for Stop {
    fn from(trouble: Trouble) -> Self {
        Stop::Trouble(trouble)
    }
}

/// A run of the program on a state, and the data before and after it.
struct Rerun {
    saves: Saves,
    /// It has ended like the recorded run.
    has_succeeded: bool,
    has_timed_out: bool,
    ending: String,
    duration: Duration,
}

/// Files that no crash has touched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Acknowledged(usize),
    /// After this many events, for a state that only `--in-between` accepts.
    Between(usize),
}

/// The test of later saves. The search of crash states uses it as its checker, so that a slow
/// search can't use up all the time.
pub(crate) struct LaterSaveTest<'a, 'c> {
    checker: &'a Checker<'c>,
    recording: &'a Recording,
    explore: &'a Explore,
    /// `None` if the program is not run again.
    program: Option<&'a [OsString]>,
    progress: Mutex<Tested>,
}

#[derive(Default)]
struct Tested {
    /// `None` until the crashes are chosen.
    queue: Option<VecDeque<Sampled>>,
    controls: BTreeMap<Origin, Arc<Rerun>>,
    has_interrupted_search: bool,
    report: LaterSaveReport,
    untested: BTreeSet<Untested>,
    left_out: BTreeSet<Omission>,
    known: u64,
}

/// The result of [`LaterSaveTest`].
#[derive(Default)]
pub(crate) struct LaterSaveResult {
    /// `None` if the program is not run again, and has no log either.
    pub report: Option<LaterSaveReport>,
    pub left_out: BTreeSet<Omission>,
    /// Failures that match a `--known` text.
    pub known: u64,
}

impl<'a, 'c> LaterSaveTest<'a, 'c> {
    pub fn new(
        checker: &'a Checker<'c>,
        recording: &'a Recording,
        explore: &'a Explore,
        checking: &'a Checking,
    ) -> Self {
        let mut notes = Note::all_of(recording);
        let reaches_outside = notes.any(|note| matches!(note, Note::Elsewhere | Note::Original));
        let is_observed = checker.oracle.reference_state(0).is_some();
        let is_written =
            checking.comparison.is_none() && !matches!(explore.check, Check::Restart(_));
        let (program, reason): (_, Option<fn(String) -> Untested>) = match &checking.later_saves {
            _ if is_written => (None, Some(Untested::WrittenCheck)),
            // The other checks say themselves that they test no data, or no appended file.
            _ if !is_observed => (None, None),
            LaterSaves::Off => (None, Some(Untested::TurnedOff)),
            LaterSaves::Untrusted => (None, Some(Untested::Untrusted)),
            LaterSaves::Of(_) if reaches_outside => (None, Some(Untested::ChangesOutside)),
            LaterSaves::Of(program) => (Some(&program[..]), None),
        };
        let untested = reason.and_then(|reason| logs(recording).map(reason));
        LaterSaveTest {
            checker,
            recording,
            explore,
            program,
            progress: Mutex::new(Tested {
                untested: untested.into_iter().collect(),
                ..Tested::default()
            }),
        }
    }

    /// Tests what is left, in the time that the search of crash states has left.
    pub fn finish(self) -> Result<LaterSaveResult, Trouble> {
        let mut tested = std::mem::take(&mut *crate::lock(&self.progress));
        if !self.advance(&mut tested, Duration::MAX)? {
            tested.left_out.insert(Omission::LaterSavesStopped);
        }
        if tested.report.tried > 0 {
            // A workload that continues where it stopped has nothing to save near its end.
            tested.untested.remove(&Untested::ControlIdle);
        }
        // One example of each reason is enough.
        let mut reasons = Vec::from_iter(tested.untested);
        reasons.dedup_by_key(|reason| std::mem::discriminant(reason));
        let mut report = tested.report;
        report.not_tested = reasons.iter().map(ToString::to_string).collect();
        Ok(LaterSaveResult {
            report: (self.program.is_some() || !reasons.is_empty()).then_some(report),
            left_out: tested.left_out,
            known: tested.known,
        })
    }

    /// Begins no new crash once the search has spent `until`. Returns whether all are tested.
    fn advance(&self, tested: &mut Tested, until: Duration) -> Result<bool, Trouble> {
        let budget = self.checker.budget;
        if self.program.is_none() {
            return Ok(true);
        }
        if tested.queue.is_none() {
            if budget.is_cancelled() {
                return Ok(false);
            }
            tested.queue = Some(self.sample()?);
        }
        let mut queue = tested.queue.take().unwrap_or_default();
        while let Some(state) = queue.front().filter(|_| budget.spent() < until) {
            match self.test(state, tested) {
                Ok(true) => drop(queue.pop_front()),
                Ok(false) => queue.clear(),
                Err(Stop::OutOfTime) => break,
                Err(Stop::Trouble(trouble)) => return Err(trouble),
            }
        }
        Ok(tested.queue.insert(queue).is_empty())
    }

    fn sample(&self) -> Result<VecDeque<Sampled>, Trouble> {
        let (recording, options) = (self.recording, &self.explore.options);
        let outline = Outline::of(recording);
        let appends = appends::appends(recording, &outline);
        let reference = |acknowledged| self.reference(acknowledged);
        let all = sample::sample(recording, &outline, &appends, options.profile, reference);
        let all = all.map_err(Trouble::Play)?.into_iter();
        Ok(all
            .filter(|state| options.shard.has(state.crash.at))
            .collect())
    }

    fn reference(&self, acknowledged: usize) -> &SimFs {
        let files = self.checker.oracle.reference_state(acknowledged);
        files.expect("only an observer's program is run again")
    }

    fn executor(&self) -> &Executor<'c> {
        let executor = self.checker.oracle.executor();
        executor.expect("an observer is a command")
    }

    /// Returns whether to go on with other crashes.
    fn test(&self, state: &Sampled, tested: &mut Tested) -> Result<bool, Stop> {
        if !self.checker.budget.has_time() {
            return Err(Stop::OutOfTime);
        }
        let request = CheckRequest::new(&state.disk, state.acknowledged, state.crash.at);
        match self.checker.verdict(&request)? {
            Verdict::Pass => (),
            Verdict::Stopped => return Err(Stop::OutOfTime),
            // The search of crash states reports it.
            _ => return Ok(true),
        }
        let origins = self.origins(state)?;
        let Some(&(origin, files)) = origins.first() else {
            tested.untested.insert(Untested::Unlike);
            return Ok(true);
        };
        let control = self.control(origin, files, tested)?;
        if !control.has_succeeded || !control.saves.end.view.is_readable() {
            let error = control
                .saves
                .end
                .view
                .error()
                .filter(|_| control.has_succeeded);
            let how = error.map_or(control.ending.clone(), |it| format!("the observer: {it}"));
            tested.untested.insert(Untested::ControlFails(how));
            return Ok(!control.has_timed_out);
        }
        // A program may wait for some time before it takes over a stale lock. That is worth the
        // wait only for a torn log.
        let mut limit = self.explore.check_limit.saturating_add(control.duration);
        limit = limit.saturating_mul(2);
        if !state.is_append {
            limit = limit.min(SUSPICIOUS + 10 * control.duration);
        }
        let rerun = self.rerun(&state.disk, limit)?;
        match self.compare(state, &rerun, &origins, tested)? {
            Comparison::Alike if control.saves.changes_data() => tested.report.tried += 1,
            Comparison::Alike => drop(tested.untested.insert(Untested::ControlIdle)),
            Comparison::Untested(Untested::Unlike) if state.is_append => {
                tested.left_out.insert(Omission::LaterSavesUnlike);
            }
            Comparison::Untested(reason) => drop(tested.untested.insert(reason)),
            Comparison::Harmed(harm, says) => {
                tested.report.tried += 1;
                if self.explore.known.iter().any(|text| says.contains(text)) {
                    tested.known += 1;
                    return Ok(true);
                }
                let outline = Outline::of(self.recording);
                let finding =
                    describe::finding(self.recording, &outline, state, &rerun, harm, says);
                tested.report.findings.push(finding);
                return Ok(false);
            }
        }
        // Each further run that hangs would take as long.
        Ok(!rerun.has_timed_out)
    }

    /// The controls of a state. The first one shows the same data. The program may also begin by
    /// completing or undoing the interrupted save, and so act like one of the others.
    fn origins<'s>(&'s self, state: &'s Sampled) -> Result<Vec<(Origin, &'s SimFs)>, Stop> {
        let view = |disk| self.executor().view(disk)?.ok_or(Stop::OutOfTime);
        let (data, files) = (view(&state.disk)?, files_of(&state.disk));
        let around = [state.acknowledged, state.acknowledged + 1];
        let around = around.map(|count| (Origin::Acknowledged(count), self.reference(count)));
        let between = [
            (Origin::Between(state.crash.at - 1), &state.before),
            (Origin::Between(state.crash.at), &state.after),
        ];
        for (origin, disk) in around.into_iter().chain(between) {
            if files_of(disk) != files && view(disk)?.has_data_of(&data) {
                let others = around.into_iter().filter(|(other, _)| *other != origin);
                return Ok([(origin, disk)].into_iter().chain(others).collect());
            }
        }
        Ok(Vec::new())
    }

    fn control(
        &self,
        origin: Origin,
        files: &SimFs,
        tested: &mut Tested,
    ) -> Result<Arc<Rerun>, Stop> {
        if let Some(known) = tested.controls.get(&origin) {
            return Ok(known.clone());
        }
        let control = Arc::new(self.rerun(files, self.explore.check_limit)?);
        tested.controls.insert(origin, control.clone());
        Ok(control)
    }

    fn compare(
        &self,
        state: &Sampled,
        rerun: &Rerun,
        origins: &[(Origin, &SimFs)],
        tested: &mut Tested,
    ) -> Result<Comparison, Stop> {
        let (origin, files) = origins[0];
        let control = self.control(origin, files, tested)?;
        let is_like = |control: &Rerun| rerun.has_succeeded && rerun.saves.includes(&control.saves);
        if is_like(&control) {
            return Ok(Comparison::Alike);
        }
        let mut harm = self.harm(rerun, &control);
        if harm.is_none() && !rerun.has_succeeded {
            // A program may refuse to start while a lock is there. A kill leaves the lock too.
            let may_be_torn = state.tear != Tear::None && !rerun.has_timed_out;
            if !may_be_torn
                || !self
                    .rerun(&state.after, self.explore.check_limit)?
                    .has_succeeded
            {
                return Ok(Comparison::Untested(Untested::Refused(
                    rerun.ending.clone(),
                )));
            }
            harm = Some((Harm::NoRestart, rerun.ending.clone()));
        }
        // A loss must not be excused by a control that saves nothing.
        for (origin, files) in origins[1..].iter().filter(|_| harm.is_none()) {
            let other = self.control(*origin, files, tested)?;
            if other.has_succeeded && is_like(&other) {
                return Ok(Comparison::Alike);
            }
        }
        // The data may have times or random names in it, and then differs from run to run.
        let again = self.rerun(files, self.explore.check_limit)?;
        let is_varying = !again.saves.end.view.has_data_of(&control.saves.end.view);
        let Some((harm, says)) = harm else {
            let has_lost_nothing = is_varying && rerun.saves.claims_as_much_as(&control.saves);
            return Ok(if has_lost_nothing || self.explore.integrity {
                Comparison::Alike
            } else {
                Comparison::Untested(Untested::Unlike)
            });
        };
        if !again.has_succeeded || self.harm(&again, &control).is_some() {
            return Ok(Comparison::Untested(Untested::Unlike));
        }
        if self.checker.budget.left() < rerun.duration {
            let says = format!("{says} (no time was left to confirm it)");
            return Ok(Comparison::Harmed(harm, says));
        }
        let repeat = self.rerun(&state.disk, SUSPICIOUS + 10 * rerun.duration)?;
        let recurs = match harm {
            Harm::NoRestart => !repeat.has_succeeded,
            Harm::Lost | Harm::Unreadable => self.harm(&repeat, &again).is_some(),
        };
        Ok(if recurs {
            Comparison::Harmed(harm, says)
        } else {
            Comparison::Untested(Untested::Unlike)
        })
    }

    /// What the observer proves to be wrong after a run.
    fn harm(&self, rerun: &Rerun, control: &Rerun) -> Option<(Harm, String)> {
        let (start, end) = (&rerun.saves.start, &rerun.saves.end.view);
        if let Some(error) = end.error() {
            // A run that was killed at its time limit has had a second crash.
            let is_to_blame = rerun.has_succeeded || !rerun.has_timed_out && start.is_readable();
            return is_to_blame.then(|| (Harm::Unreadable, error.to_owned()));
        }
        match rerun.saves.compared_with(&control.saves) {
            Saved::Lost { says, .. } if rerun.has_succeeded && !self.explore.integrity => {
                Some((Harm::Lost, says))
            }
            _ => None,
        }
    }

    /// Like a check, a run may go on for one `--check-limit` after the end of the search.
    fn rerun(&self, disk: &SimFs, limit: Duration) -> Result<Rerun, Stop> {
        let (budget, executor) = (self.checker.budget, self.executor());
        let program = self.program.expect("it is run again");
        let start: View = executor.view(disk)?.ok_or(Stop::OutOfTime)?;
        let overrun = budget.limit_of_repeat(self.explore.check_limit);
        let allowed = budget
            .left()
            .saturating_add(overrun.ok_or(Stop::OutOfTime)?);
        let ended = executor.rerun(disk, program, self.recording, limit.min(allowed))?;
        let (run, view) = ended.ok_or(Stop::OutOfTime)?;
        let has_timed_out = run.end == Some(End::Stopped);
        if has_timed_out && allowed < limit {
            return Err(Stop::OutOfTime);
        }
        let is_usual = |end: &End| *end == End::Exit(0) || *end == self.recording.end;
        Ok(Rerun {
            has_succeeded: !has_timed_out && run.end.as_ref().is_some_and(is_usual),
            has_timed_out,
            ending: run.ending,
            duration: run.duration,
            saves: Saves {
                after: "crash",
                lines: run.lines,
                start,
                acknowledged: BTreeMap::new(),
                end: Point { at: 0, view },
            },
        })
    }
}

/// The names of the files that the program appends to.
fn logs(recording: &Recording) -> Option<String> {
    let outline = Outline::of(recording);
    let appends = appends::appends(recording, &outline).into_iter();
    let paths = BTreeSet::from_iter(appends.map(|event| &outline.steps[event].path));
    (!paths.is_empty()).then(|| named(paths.into_iter()))
}

impl StateChecker for LaterSaveTest<'_, '_> {
    /// A search that has used a quarter of its time is interrupted once, for about a third.
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        let (spent, time) = (self.checker.budget.spent(), self.explore.time);
        if spent > time / 4
            && let Ok(mut tested) = self.progress.try_lock()
            && !std::mem::replace(&mut tested.has_interrupted_search, true)
        {
            self.advance(&mut tested, spent + time / 3)?;
            if self.program.is_some() && !self.checker.budget.has_time() {
                return Ok(Verdict::Stopped);
            }
        }
        self.checker.check(request)
    }

    fn context(&self, events: usize) -> u64 {
        self.checker.context(events)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.checker.go_on(progress)
    }

    fn expect_second_search(&self) {
        self.checker.expect_second_search();
    }

    fn may_reject_initial_files(&self) -> bool {
        self.checker.may_reject_initial_files()
    }
}
