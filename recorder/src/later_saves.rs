//! Tests what a program saves after a crash. A crash may leave correct data together with half a
//! record, a temporary file or a lock, which spoils only the next save.
//!
//! The program is run again on a `sample` of crash states, which differ in their `leftovers`; kills
//! at acknowledgements and interrupted appends come first. `rerun` records each such *next run*, `judge`
//! compares what it saves with runs that follow no crash, and `describe` makes the finding. `search` then
//! crashes the next run anywhere. All that needs an observer. Other tests have the `restarts`. With a written
//! check, the next runs after some kills are crashed too (`checked`), and it must save to each log itself.

mod checked;
mod describe;
mod growth;
mod judge;
mod later_check;
mod leftovers;
mod rerun;
mod restarts;
mod sample;
mod search;
mod transient;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::ops::{ControlFlow, Range};
use std::sync::Mutex;
use std::time::Duration;

use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::explain::{
    CheckError, CheckRequest, Explained, Progress, StateChecker, Verdict,
};
use afterimage_disk::recording::{Outline, appends, role, torn_logs};

use crate::capture::acks::AckTexts;
use crate::check::{
    Check, Checker, Checking, Comparison, LaterSaves, LockAge, SearchOptions, Trouble,
};
use crate::faults::moment;
use crate::omission::Omission;
use crate::originals::named;
use crate::recording::Recording;
use crate::recovery::Recovery;
use crate::report::{LaterSaveReport, add_new};
use crate::resume::Pass;
use crate::temp_files::Kill;
use crate::tmpdir;
use growth::dropped_by_restart;
use judge::{Judge, Outcome, Runs};
use rerun::{Rerunner, SavingLines, executor_of, view};
pub(crate) use restarts::restart_beside_leftovers;
use sample::{LastEvent, Sampled, Sampler, Tear};
use search::{NewSaves, search_next_run};
use transient::Transients;

const MANUAL: &str = "docs/io-errors.md#after-a-crash";

/// Later saves that are not tested, as the user's options say. Unlike an [`Omission`], such a fact
/// leaves the search complete. A text is that of [`about_logs`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Untested {
    #[error("saving after a crash, unless the check saves too ({MANUAL})")]
    WrittenCheck,
    #[error("saving after a crash{0} (--no-later-saves)")]
    TurnedOff(String),
    #[error("saving after a crash (--observe)")]
    OldOrNew,
    /// The order of the stores is not recorded, so the sample has no crash between them.
    #[error("saving after a crash between two stores to a memory map that no call separates")]
    Stores,
    /// Random data explains the difference, or that run has neither failed nor removed data. Other crashes of the sample were compared.
    #[error("saving after some crashes: the next run is unlike any run without a crash")]
    Unlike,
    #[error("a second crash in the saves that a next run repeats")]
    LikeSaves,
    /// The check would reject the second run for the first run's lines, whose data the second run has replaced.
    #[error(
        "that a second run keeps the data of the first run: the workload starts over, and replaces that data"
    )]
    StartsOver,
    #[error(
        "some crashes within a save of a next run: the check accepts them only with the line of that \
         save. To test them, have it accept a save that lacks its line"
    )]
    ReadsAhead,
}

/// Why the test ends early.
enum Stop {
    OutOfTime,
    /// The program can't be run again, or must not be.
    LeftOut(Omission),
    Trouble(Trouble),
}

impl From<Trouble> for Stop {
    fn from(trouble: Trouble) -> Self {
        Stop::Trouble(trouble)
    }
}

/// The test of later saves. The search of crash states uses it as its checker, so that a slow
/// search can't use up all the time.
pub(crate) struct LaterSaveTest<'a, 'c> {
    checker: &'a Checker<'c>,
    recording: &'a Recording,
    explore: &'a SearchOptions,
    /// `None` if the program is not run again.
    program: Option<&'a [OsString]>,
    checking: &'a Checking,
    progress: Mutex<Tested>,
}

#[derive(Default)]
struct Tested {
    /// `None` until the crashes are chosen.
    queue: Option<VecDeque<Sampled>>,
    runs: Runs,
    /// With a written check, how many of its kills are done.
    checked_kills: usize,
    /// The kinds of crash after which a run has saved new data, and data that was there already.
    with_new_data: BTreeSet<(LastEvent, Tear)>,
    with_old_data: BTreeSet<(LastEvent, Tear)>,
    /// The recorded run changes what the observer shows. `VACUUM` does not, and has no save to lose.
    saves_data: bool,
    /// A run after a crash has saved nothing that could be compared.
    has_inconclusive_run: bool,
    has_interrupted_search: bool,
    /// The first run does not survive a crash, and a next run would only show the same causes again.
    fails_first_crash: bool,
    failed: Option<Recovery>,
    passed: BTreeMap<String, Pass>,
    reused: u64,
    report: LaterSaveReport,
    untested: BTreeSet<Untested>,
    left_out: BTreeSet<Omission>,
    known: u64,
    matched: BTreeSet<String>,
    /// The texts of `--ack` that only a next run has printed. A resumed search must repeat such a run.
    later_acks: BTreeSet<String>,
}

impl Tested {
    fn lacks_comparison(&self) -> bool {
        self.saves_data && self.has_inconclusive_run && self.report.tried == 0
    }
}

/// The result of [`LaterSaveTest`].
#[derive(Default)]
pub(crate) struct LaterSaveResult {
    /// `None` if the program is only restarted, in place of a check.
    pub report: Option<LaterSaveReport>,
    /// The next run that does not survive a second crash.
    pub failed: Option<Recovery>,
    /// For [`Resume::next_runs`](crate::Resume).
    pub passed: BTreeMap<String, Pass>,
    /// The next runs that an earlier search has passed, and that were not repeated.
    pub reused: u64,
    pub left_out: Vec<Omission>,
    /// Failures that match a `--known` text.
    pub known: u64,
    /// The texts that they match.
    pub matched: BTreeSet<String>,
    /// The texts of `--ack` that only a next run has printed.
    pub later_acks: BTreeSet<String>,
}

impl<'a, 'c> LaterSaveTest<'a, 'c> {
    pub fn new(
        checker: &'a Checker<'c>,
        recording: &'a Recording,
        explore: &'a SearchOptions,
        checking: &'a Checking,
    ) -> Result<Self, Trouble> {
        let (program, untested) = match (&checking.comparison, &checking.later_saves) {
            // The report of a mere restart says that no data is tested at all.
            (None, _) if matches!(explore.check, Check::Restart(_)) => (None, None),
            (None, LaterSaves::Of(_)) => (None, Some(Untested::WrittenCheck)),
            (Some(Comparison::OldOrNew), _) => (None, Some(Untested::OldOrNew)),
            (_, LaterSaves::Off | LaterSaves::Untrusted) => {
                (None, Some(Untested::TurnedOff(about_logs(recording))))
            }
            (_, LaterSaves::Of(program)) => {
                let mut events = recording.events.iter();
                let has_stores = events.any(|event| event.op.page().is_some());
                (Some(&program[..]), has_stores.then_some(Untested::Stores))
            }
        };
        let mut left_out = BTreeSet::new();
        if untested == Some(Untested::WrittenCheck) && !explore.integrity {
            let logs = logs_that_are_only_read(checker, recording, explore.options.profile)?;
            left_out.extend((!logs.is_empty()).then_some(Omission::CheckNeverSaves(logs)));
        }
        Ok(LaterSaveTest {
            checking,
            checker,
            recording,
            explore,
            program,
            progress: Mutex::new(Tested {
                untested: untested.into_iter().collect(),
                left_out,
                ..Tested::default()
            }),
        })
    }

    /// Tests what is left, in the time that the search of crash states has left.
    pub fn finish(self, first: &Explained) -> Result<LaterSaveResult, Trouble> {
        let mut tested = std::mem::take(&mut *crate::lock(&self.progress));
        let profile = self.explore.options.profile;
        tested.fails_first_crash = first.findings.iter().any(|found| found.profile == profile);
        if !self.advance(&mut tested, Duration::MAX)? {
            tested.left_out.insert(Omission::LaterSavesStopped);
        }
        if !tested.with_old_data.is_subset(&tested.with_new_data) {
            tested.left_out.insert(Omission::LaterSavesRepeat);
        }
        // A workload that continues where it stopped has nothing to save near its end, so one
        // comparison is enough.
        if tested.lacks_comparison() && tested.left_out.is_empty() {
            tested.left_out.insert(Omission::NoLaterSave);
        }
        // One example of each reason is enough.
        let mut left_out = Vec::from_iter(tested.left_out);
        left_out.dedup_by_key(|omission| std::mem::discriminant(omission));
        let mut report = tested.report;
        report.not_tested = tested.untested.iter().map(ToString::to_string).collect();
        Ok(LaterSaveResult {
            report: (self.program.is_some() || !tested.untested.is_empty()).then_some(report),
            failed: tested.failed.filter(|_| !tested.fails_first_crash),
            passed: tested.passed,
            reused: tested.reused,
            left_out,
            known: tested.known,
            matched: tested.matched,
            later_acks: tested.later_acks,
        })
    }

    /// Begins no new crash once the search has spent `until`. Returns whether none is left.
    fn advance(&self, tested: &mut Tested, until: Duration) -> Result<bool, Trouble> {
        if tested.untested.contains(&Untested::WrittenCheck) {
            return checked::crash_next_runs(
                self.checker,
                self.recording,
                self.checking,
                tested,
                until,
            );
        }
        let Some(program) = self.program else {
            return Ok(true);
        };
        match self.test_sample(program, tested, until) {
            Ok(()) | Err(Stop::OutOfTime) => (),
            Err(Stop::LeftOut(why)) => {
                tested.left_out.insert(why);
                tested.queue = Some(VecDeque::new());
            }
            Err(Stop::Trouble(trouble)) => return Err(trouble),
        }
        Ok(tested.queue.as_ref().is_some_and(VecDeque::is_empty))
    }

    fn test_sample(
        &self,
        program: &[OsString],
        tested: &mut Tested,
        until: Duration,
    ) -> Result<(), Stop> {
        let budget = self.checker.budget;
        if budget.is_cancelled() || tested.queue.as_ref().is_some_and(VecDeque::is_empty) {
            return Ok(());
        }
        let saving_lines = SavingLines::of(self.checker, self.recording)?;
        if tested.queue.is_none() {
            let data = |acknowledged| view(self.checker, reference(self.checker, acknowledged));
            tested.saves_data = !data(usize::MAX)?.has_data_of(&data(0)?);
            let transients = Transients::of(self.recording, self.explore.options.level);
            tested.left_out.extend(transients.gap());
            tested.queue = Some(self.sample(&transients, saving_lines)?);
        }
        let mut queue = tested.queue.take().unwrap_or_default();
        if self.next(&mut queue, tested).is_none() {
            tested.queue = Some(queue);
            return Ok(());
        }
        let (checker, recording, explore) = (self.checker, self.recording, self.explore);
        let mut runs = std::mem::take(&mut tested.runs);
        let mut judge = Judge {
            checker,
            recording,
            explore,
            rerunner: Rerunner::new(
                checker,
                executor_of(checker),
                recording,
                program,
                saving_lines,
            )?,
            runs: &mut runs,
            lock_age: LockAge::AfterReboot,
        };
        let lines = (saving_lines.filter(|lines| !lines.are_idle))
            .map_or_default(|lines| lines.first - 1..lines.last);
        let mut result = Ok(());
        while let Some(state) = self.next(&mut queue, tested)
            && budget.spent() < until
        {
            match self.test_after(state, &mut judge, lines.clone(), tested, until) {
                Ok(ControlFlow::Continue(())) => drop(queue.pop_front()),
                Ok(ControlFlow::Break(())) => queue.clear(),
                Err(stop) => {
                    result = Err(stop);
                    break;
                }
            }
        }
        tested.queue = Some(queue);
        judge.rerunner.end()?;
        tested.runs = runs;
        result
    }

    /// Compares the next run after one crash, and crashes it. Says whether to go on with other crashes.
    fn test_after(
        &self,
        state: &Sampled,
        judge: &mut Judge<'_, '_>,
        saving_lines: Range<usize>,
        tested: &mut Tested,
        until: Duration,
    ) -> Result<ControlFlow<()>, Stop> {
        let key = state.key();
        let earlier = self.checker.budget.earlier;
        let earlier = earlier.and_then(|earlier| earlier.next_runs.get(&key));
        tested.reused += u64::from(earlier.is_some());
        let outcome = match earlier {
            Some(pass) => Outcome::Passed(*pass),
            None => judge.outcome(state)?,
        };
        // The marks of any other run are no reference.
        if let Outcome::Passed(pass) = outcome
            && !tested.fails_first_crash
            && tested.failed.is_none()
        {
            let (mut gaps, known) = (BTreeSet::new(), self.checker.set_aside());
            gaps.extend(state.temp_files.as_ref().and_then(Kill::gap));
            let mut acks = Vec::new();
            if let Some(run) = judge.runs.recording_after(state) {
                acks.extend(AckTexts::only_later(self.recording, &run.recording));
                let saves = NewSaves::of(run);
                (tested.untested).extend(saves.has_repeats.then_some(Untested::LikeSaves));
                tested.failed = search_next_run(
                    self.checker,
                    &state.crash,
                    run,
                    saves,
                    saving_lines.clone(),
                    until,
                    &mut gaps,
                )?;
                if run.earlier_events == self.recording.events.len() {
                    gaps.extend(dropped_by_restart(self.checker, run, saving_lines)?);
                }
            }
            let needs_repeat = !gaps.is_empty() || !acks.is_empty();
            if tested.failed.is_none() && !needs_repeat && self.checker.set_aside() == known {
                tested.passed.insert(key, pass);
            }
            tested.later_acks.extend(acks);
            tested.left_out.extend(gaps);
        }
        if !matches!(outcome, Outcome::FailsCheck) {
            add_new(
                &mut tested.report.starts,
                [describe::start(self.recording, state)],
            );
        }
        // A second crash that fails ends nothing: the first run may turn out to have the same cause.
        Ok(self.count(state, outcome, tested))
    }

    fn sample(
        &self,
        transients: &Transients<'_>,
        saving_lines: Option<SavingLines>,
    ) -> Result<VecDeque<Sampled>, Trouble> {
        let options = &self.explore.options;
        let outline = Outline::of(self.recording);
        let sampler = Sampler {
            recording: self.recording,
            outline: &outline,
            appends: &appends_to_data(self.recording, &outline),
            transients,
            profile: options.profile,
            reference: &|acknowledged| reference(self.checker, acknowledged),
        };
        let saves = saving_lines
            .iter()
            .flat_map(|lines| [lines.first, lines.last]);
        let mut all = sampler
            .sample(&Vec::from_iter(saves))
            .map_err(Trouble::Play)?;
        all.sort_by_key(|state| !options.shard.has(state.crash.at));
        Ok(all.into())
    }

    /// The crashes of other shards come last, and are tried only until one gives a comparison.
    /// Otherwise a shard could be blind where the whole search is not.
    fn next<'q>(&self, queue: &'q mut VecDeque<Sampled>, tested: &Tested) -> Option<&'q Sampled> {
        let shard = self.explore.options.shard;
        if !shard.has(queue.front()?.crash.at) && !tested.lacks_comparison() {
            queue.clear();
        }
        queue.front()
    }

    /// Adds an outcome to the result, and says whether to go on with other crashes.
    fn count(&self, state: &Sampled, outcome: Outcome, tested: &mut Tested) -> ControlFlow<()> {
        // These crashes leave a log, or all that a clean exit would have tidied up.
        let is_essential = state.last_event <= LastEvent::Append;
        let crash_kind = (state.last_event, state.tear);
        match outcome {
            Outcome::FailsCheck | Outcome::Passed(Pass::SameFiles) => (),
            // That run was compared only with one on the same files, which may lose as much.
            Outcome::Passed(_) if state.temp_files.is_some() => {}
            // A program that fails on these files anyway has no restart that a lock could stop.
            Outcome::CannotRun(Omission::LaterRunFails(_)) if state.temp_files.is_some() => (),
            Outcome::Unsteady(loss) => drop(tested.left_out.insert(Omission::UnsteadyLoss(loss))),
            Outcome::Unlike | Outcome::Differs if let Some(kill) = &state.temp_files => {
                let names = named(kill.names.iter());
                tested.left_out.insert(Omission::TempFilesUnlike(names));
            }
            Outcome::Passed(Pass::Saved) => {
                tested.report.tried += 1;
                tested.with_new_data.insert(crash_kind);
            }
            Outcome::Passed(Pass::SavedAgain) => {
                tested.report.tried += 1;
                tested
                    .with_old_data
                    .extend(is_essential.then_some(crash_kind));
            }
            Outcome::Unlike | Outcome::Differs if is_essential => {
                tested.left_out.insert(match state.last_event {
                    LastEvent::Acknowledgement => Omission::RestartAfterKillUnlike,
                    _ => Omission::LaterSavesUnlike,
                });
            }
            Outcome::Differs => drop(tested.left_out.insert(Omission::LaterSavesDiffer)),
            Outcome::Unlike => {
                tested.has_inconclusive_run = true;
                tested.untested.insert(Untested::Unlike);
            }
            Outcome::Passed(Pass::Idle) => tested.has_inconclusive_run = true,
            Outcome::CannotRun(omission) => drop(tested.left_out.insert(omission)),
            Outcome::Hangs(omission) => {
                tested.left_out.insert(omission);
                return ControlFlow::Break(());
            }
            Outcome::Harmed(harmed) => {
                tested.report.tried += 1;
                let known = self.explore.known.iter();
                let matched = Vec::from_iter(known.filter(|text| harmed.loss.says.contains(*text)));
                if matched.is_empty() {
                    let finding = describe::finding(self.recording, state, &harmed);
                    tested.report.findings.push(finding);
                    return ControlFlow::Break(());
                }
                tested.known += 1;
                tested.matched.extend(matched.into_iter().cloned());
                // Each further run that hangs would take as long.
                if harmed.rerun.has_timed_out {
                    tested.left_out.insert(Omission::LaterSavesStopped);
                    return ControlFlow::Break(());
                }
            }
        }
        ControlFlow::Continue(())
    }
}

/// The logs with a torn end that a written check reads, and to which it saves nothing. The check gets
/// each log whole, so that a repair does not count as a save. A new segment does count.
fn logs_that_are_only_read(
    checker: &Checker<'_>,
    recording: &Recording,
    profile: Profile,
) -> Result<Vec<String>, Trouble> {
    let executor = checker.oracle.executor();
    let executor = executor.expect("a written check is run");
    let logs = torn_logs(recording, profile).map_err(Trouble::Play)?;
    let mut only_read = Vec::new();
    for log in logs.iter().filter(|log| !tmpdir::contains(&log.path)) {
        if !checker.budget.has_time() {
            break;
        }
        let whole = moment(recording, profile, log.whole_at).map_err(Trouble::Play)?;
        let uses = executor.uses(&whole.disk, whole.acknowledged)?;
        let is_saved = uses
            .changed
            .iter()
            .any(|path| role(path) == role(&log.path));
        // A check that fails there may end before its save. The search reports that failure.
        if uses.seen.verdict.is_ok() && uses.read.contains(&log.path) && !is_saved {
            only_read.push(log.path.clone());
        }
    }
    Ok(only_read)
}

/// The files without a crash after so many acknowledgements, or at the exit if there are fewer.
fn reference<'a>(checker: &'a Checker<'_>, acknowledged: usize) -> &'a SimFs {
    let observer = checker.oracle.observer();
    observer
        .expect("only an observer's program is run again")
        .reference_state(acknowledged)
}

/// The events that append to a log which a crash state shows.
fn appends_to_data(recording: &Recording, outline: &Outline) -> BTreeSet<usize> {
    let mut events = appends(recording, outline);
    events.retain(|event| !tmpdir::contains(&outline.steps[*event].path));
    events
}

/// A clause about the files that the program appends to. It is empty if there are none.
fn about_logs(recording: &Recording) -> String {
    let outline = Outline::of(recording);
    let appends = appends_to_data(recording, &outline).into_iter();
    let paths = BTreeSet::from_iter(appends.map(|event| &outline.steps[event].path));
    if paths.is_empty() {
        return String::new();
    }
    format!(" tears the end of {}", named(paths.into_iter()))
}

impl StateChecker for LaterSaveTest<'_, '_> {
    /// A search that has used a quarter of its time is interrupted once, for about a third.
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        let (spent, time) = (self.checker.budget.spent(), self.explore.time);
        if spent > time / 4
            && let Ok(mut tested) = self.progress.try_lock()
            && !std::mem::replace(&mut tested.has_interrupted_search, true)
        {
            let is_done = self.advance(&mut tested, spent + time / 3)?;
            if (self.program.is_some() || !is_done) && !self.checker.budget.has_time() {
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
