//! Runs the program on a state, and observes what it has saved.
//!
//! Most databases write a checkpoint from memory when they exit, which repairs what a kill would
//! have lost. So the run is recorded, and is also observed at its first and its last save.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use afterimage_disk::disk::SimFs;
use afterimage_disk::recording::FileNames;

use super::leftovers::{Files, files_of};
use super::sample::{Sampled, Tear};
use super::{Stop, reference};
use crate::check::{Checker, Executor, LockAge, NextRun, ProgramRun, SearchOptions, Trouble, View};
use crate::faults::{Moment, Point, Saves, moments};
use crate::omission::Omission;
use crate::recording::{End, Recording};
use crate::state_recorder::{Recorded, StateRecorder};
use crate::temp_files::Kill;
use crate::tmpdir;

/// How a run ends. The order is that of the comparisons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    Exit,
    KillAtFirstSave,
    KillAtLastSave,
}

/// The first and the last acknowledgement at which the recorded run's data has changed, from 1.
#[derive(Clone, Copy)]
pub(super) struct SavingLines {
    pub first: usize,
    pub last: usize,
    /// No line changes the data, so both are the last line.
    pub are_idle: bool,
}

impl SavingLines {
    /// `None` if the program prints nothing.
    pub fn of(checker: &Checker<'_>, recording: &Recording) -> Result<Option<Self>, Stop> {
        let all = recording.printed().count();
        if all == 0 {
            return Ok(None);
        }
        let data = |acknowledged| view(checker, reference(checker, acknowledged));
        let find_change = |lines: &mut dyn Iterator<Item = usize>| -> Result<Option<usize>, Stop> {
            for line in lines {
                if !data(line)?.has_data_of(&data(line - 1)?) {
                    return Ok(Some(line));
                }
            }
            Ok(None)
        };
        let first = find_change(&mut (1..=all))?;
        let last = find_change(&mut (1..=all).rev())?;
        Ok(Some(SavingLines {
            first: first.unwrap_or(all),
            last: last.unwrap_or(all),
            are_idle: first.is_none(),
        }))
    }
}

/// What a run starts from.
pub(super) struct Start<'s> {
    pub disk: &'s SimFs,
    pub lock_age: LockAge,
    /// `None` for a control.
    pub crash: Option<&'s Sampled>,
}

impl Start<'_> {
    fn temp_files(&self) -> Option<&Kill> {
        self.crash?.temp_files.as_ref()
    }

    /// The number of the recorded run's events that the new recording begins with.
    fn earlier_events(&self) -> usize {
        let gets_all = self.temp_files().is_some() || !has_temp_files(self.disk);
        let kill = self
            .crash
            .filter(|state| state.tear == Tear::None && gets_all);
        kill.map_or(0, |state| state.crash.at)
    }
}

/// A recording can't continue with those files, unless the run gets them.
fn has_temp_files(disk: &SimFs) -> bool {
    let is_in_tmpdir = |path: &str| tmpdir::contains(path) && path != tmpdir::NAME;
    disk.entries().iter().any(|entry| is_in_tmpdir(&entry.path))
}

/// A run of the program on a state.
pub(super) struct Rerun {
    /// What it has printed and saved with each ending. A run that fails has only its exit.
    pub saves: BTreeMap<Ending, Saves>,
    /// It has ended like the recorded run.
    pub has_succeeded: bool,
    pub has_timed_out: bool,
    /// Its exit in words.
    pub exit: String,
    /// If the first attempt has failed: how. All else is about the retry.
    pub first_exit: Option<String>,
    pub duration: Duration,
}

impl Rerun {
    pub fn at_exit(&self) -> &Saves {
        &self.saves[&Ending::Exit]
    }

    /// Why this run shows nothing about what the program saves, if so.
    pub fn failure(&self) -> Option<String> {
        match self.at_exit().end.view.error() {
            _ if !self.has_succeeded => Some(self.exit.clone()),
            error => error.map(|error| format!("the observer: {error}")),
        }
    }
}

pub(super) struct Rerunner<'a, 'c, 'e> {
    checker: &'a Checker<'c>,
    executor: &'a Executor<'e>,
    recording: &'a Recording,
    explore: &'a SearchOptions,
    program: &'a [OsString],
    /// `None` if the program prints nothing.
    saving_lines: Option<SavingLines>,
    states: StateRecorder<'a, 'e>,
}

/// One process, with its recording.
struct Attempt {
    run: ProgramRun,
    lines: Vec<String>,
    recorded: NextRun,
}

impl<'a, 'c, 'e> Rerunner<'a, 'c, 'e> {
    /// `executor` starts the program, so its check must be no closure.
    pub fn new(
        checker: &'a Checker<'c>,
        executor: &'a Executor<'e>,
        recording: &'a Recording,
        program: &'a [OsString],
        saving_lines: Option<SavingLines>,
    ) -> Result<Self, Stop> {
        let unrecorded = |why: String| Stop::LeftOut(Omission::LaterSavesUnrecorded(why));
        // The files that a run starts from are kept in memory.
        if let Some(memory) = &checker.budget.memory {
            let allowed = memory.allow_whole(recording.byte_count());
            allowed.map_err(|why| unrecorded(why.to_string()))?;
        }
        // A recording may be explored where nothing can be recorded.
        let states = StateRecorder::new(recording, executor, Recorded::Program)
            .map_err(|why| unrecorded(why.to_string()))?;
        Ok(Rerunner {
            checker,
            executor,
            recording,
            explore: checker.explore,
            program,
            saving_lines,
            states: states.expect("the executor runs commands"),
        })
    }

    pub fn has_locks(&self, disk: &SimFs) -> bool {
        self.executor.files.locks.are_among(&disk.entries())
    }

    pub fn end(self) -> Result<(), Trouble> {
        self.states.end()
    }

    /// A user tries again after an error. So a run that fails on a torn write is repeated on the files that
    /// it has left, within the same `limit`: it may have buried the record, so that the next save shows the damage.
    /// Like a check, a run may go on for one `--check-limit` after the end of the search.
    pub fn run(&mut self, from: &Start<'_>, limit: Duration) -> Result<(Rerun, NextRun), Stop> {
        let budget = self.checker.budget;
        let start = view(self.checker, from.disk)?;
        let retries = from.crash.is_some_and(|state| state.tear != Tear::None);
        let overrun = budget.limit_of_repeat(self.explore.check_limit);
        let overrun = overrun.ok_or(Stop::OutOfTime)?;
        let allowed = limit.min(budget.left().saturating_add(overrun));
        let has_timed_out = |run: &ProgramRun| run.end == Some(End::Stopped);
        let mut attempt = self.attempt(from, from.temp_files(), from.earlier_events(), allowed)?;
        let mut first_exit = None;
        if retries && !self.has_succeeded(&attempt.run) && !has_timed_out(&attempt.run) {
            let left = self.endings(&attempt)?.remove(0).disk;
            let first = attempt.run;
            let again = Start {
                disk: &left,
                ..*from
            };
            attempt = self.attempt(
                &again,
                again.temp_files(),
                again.earlier_events(),
                allowed.saturating_sub(first.duration),
            )?;
            attempt.run.duration += first.duration;
            first_exit = Some(first.ending);
        }
        if has_timed_out(&attempt.run) && allowed < limit {
            return Err(Stop::OutOfTime);
        }
        let rerun = Rerun {
            saves: self.saves(&attempt, &start)?,
            has_succeeded: self.has_succeeded(&attempt.run),
            has_timed_out: has_timed_out(&attempt.run),
            exit: attempt.run.ending,
            first_exit,
            duration: attempt.run.duration,
        };
        Ok((rerun, attempt.recorded))
    }

    /// The recording of a kill and of the run after it. With it comes that run's exit in words, if it has failed.
    pub fn after_kill(
        &mut self,
        killed: &Moment,
        temp_files: Option<&Kill>,
    ) -> Result<(NextRun, Option<String>), Stop> {
        let start = Start {
            disk: &killed.disk,
            lock_age: LockAge::AfterReboot,
            crash: None,
        };
        let limit = self.explore.check_limit.min(self.checker.budget.left());
        // The run gets the `$TMPDIR` of the recorded disk in any case.
        let kill = has_temp_files(&killed.disk).then(|| Kill {
            at: killed.at,
            files: Vec::new(),
            names: Vec::new(),
        });
        let attempt = self.attempt(&start, temp_files.or(kill.as_ref()), killed.at, limit)?;
        match attempt.run.end {
            Some(End::Stopped) if limit < self.explore.check_limit => return Err(Stop::OutOfTime),
            Some(End::Stopped) => return Err(Stop::LeftOut(Omission::NextRunHangs)),
            _ => (),
        }
        let has_failed = !self.has_succeeded(&attempt.run);
        Ok((attempt.recorded, has_failed.then_some(attempt.run.ending)))
    }

    fn has_succeeded(&self, run: &ProgramRun) -> bool {
        let is_usual = |end: &End| *end == End::Exit(0) || *end == self.recording.end;
        let end = run.end.as_ref();
        end.is_some_and(|end| *end != End::Stopped && is_usual(end))
    }

    /// `earlier_events`: see [`Start::earlier_events`].
    fn attempt(
        &mut self,
        from: &Start<'_>,
        temp_files: Option<&Kill>,
        earlier_events: usize,
        limit: Duration,
    ) -> Result<Attempt, Stop> {
        let names = (earlier_events > 0).then(|| FileNames::at(self.recording, earlier_events));
        let (program, recording) = (self.program, self.recording);
        let ((run, seen_at), changes) = self.executor.alone(|| {
            self.states.record(
                from.disk,
                names.as_ref(),
                from.lock_age,
                temp_files,
                |dir, runner| {
                    let output = dir.output().map_err(Trouble::Play)?;
                    let run = runner.program(program, recording, dir.path(), &output, limit)?;
                    Ok((run, runner.seen(dir.path()).display().to_string()))
                },
            )
        })?;
        // The signal that cancels the search may have killed the program.
        if self.checker.budget.is_cancelled() {
            return Err(Stop::OutOfTime);
        }
        // Whatever the program does after a refused call is not its own fault.
        if let Some(refusal) = self.states.refusal() {
            let omission = Omission::LaterSavesChangeOutside(refusal.to_string());
            return Err(Stop::LeftOut(omission));
        }
        let unseen = "ptrace did not see all that it did".to_owned();
        let changes = changes.ok_or(Stop::LeftOut(Omission::LaterSavesUnrecorded(unseen)))?;
        let recorded = NextRun {
            recording: match earlier_events {
                0 => changes.alone(self.recording),
                _ => changes.after(self.recording.until(earlier_events)),
            },
            earlier_events,
            acknowledged: from.crash.map_or(0, |state| state.acknowledged),
        };
        let lines = recorded.recording.printed().skip(recorded.earlier_lines());
        Ok(Attempt {
            run,
            lines: lines.map(|line| line.replace(&seen_at, "DIR")).collect(),
            recorded,
        })
    }

    fn saves(&self, attempt: &Attempt, start: &View) -> Result<BTreeMap<Ending, Saves>, Stop> {
        let mut observed: Vec<(Files, View)> = Vec::new();
        let mut saves = BTreeMap::new();
        for left in self.endings(attempt)? {
            let files = files_of(&left.disk);
            let view = match observed.iter().find(|(other, _)| *other == files) {
                Some((_, view)) => view.clone(),
                None => view(self.checker, &left.disk)?,
            };
            observed.push((files, view.clone()));
            let at_ending = Saves {
                after: "crash",
                lines: attempt.lines[..left.printed].to_vec(),
                start: start.clone(),
                acknowledged: BTreeMap::new(),
                end: Point { at: 0, view },
            };
            saves.insert(left.ending, at_ending);
        }
        Ok(saves)
    }

    /// The files that each ending leaves, those of the exit first.
    fn endings(&self, attempt: &Attempt) -> Result<Vec<Left>, Trouble> {
        let (recording, earlier_lines) = (
            &attempt.recorded.recording,
            attempt.recorded.earlier_lines(),
        );
        let after_lines = after_lines(recording).split_off(earlier_lines);
        let mut wanted = Vec::new();
        if let Some(lines) = self.saving_lines
            && self.has_succeeded(&attempt.run)
            && let Some(last_index) = after_lines.len().checked_sub(1)
        {
            // A recovery prints its own lines first, so lines are counted from the end.
            let all = self.recording.printed().count();
            let after = |line: usize| after_lines[last_index.saturating_sub(all - line)];
            wanted.push((Ending::KillAtFirstSave, after(lines.first)));
            wanted.push((Ending::KillAtLastSave, after(lines.last)));
        }
        wanted.push((Ending::Exit, recording.events.len()));
        let points = wanted.iter().map(|(_, at)| *at);
        let moments = moments(recording, self.explore.options.profile, points);
        let mut all = Vec::new();
        for (moment, &(ending, _)) in moments.map_err(Trouble::Play)?.zip(&wanted) {
            let moment = moment.map_err(Trouble::Play)?;
            all.push(Left {
                ending,
                printed: moment.acknowledged - earlier_lines,
                disk: moment.disk,
            });
        }
        all.sort_by_key(|left| left.ending);
        Ok(all)
    }
}

/// What one ending of a run leaves.
struct Left {
    ending: Ending,
    /// The number of lines before it.
    printed: usize,
    disk: SimFs,
}

/// The number of events up to each printed line, that line included.
pub(super) fn after_lines(recording: &Recording) -> Vec<usize> {
    let events = recording.events.iter().enumerate();
    let prints = events.filter(|(_, event)| event.op.is_print());
    prints.map(|(index, _)| index + 1).collect()
}

/// What the observer shows of a state.
pub(super) fn view(checker: &Checker<'_>, disk: &SimFs) -> Result<View, Stop> {
    executor_of(checker).view(disk)?.ok_or(Stop::OutOfTime)
}

pub(super) fn executor_of<'a, 'c>(checker: &'a Checker<'c>) -> &'a Executor<'c> {
    let executor = checker.oracle.executor();
    executor.expect("an observer or a written check is run")
}
