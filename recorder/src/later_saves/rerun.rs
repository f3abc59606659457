//! Runs the program on a state, and observes what it has saved.
//!
//! Most databases write a checkpoint from memory when they exit, which repairs what a kill would
//! have lost. So the run is recorded, and is also observed as a second crash would leave it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use afterimage_disk::disk::{Profile, SimFs};

use super::leftovers::{Files, files_of};
use super::{Stop, reference};
use crate::check::{Checker, Executor, Explore, LockAge, ProgramRun, Trouble, View};
use crate::faults::{Point, Saves, moment, moments};
use crate::omission::Omission;
use crate::recording::{End, Recording};
use crate::state_recorder::{Recorded, StateRecorder};
use crate::temp_files::Kill;

/// How a run ends. The order is that of the comparisons.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    Exit,
    KillAtFirstSave,
    KillAtLastSave,
    /// It loses all that is not synced.
    PowerCutAtLastSave,
}

/// The first and the last acknowledgement at which the recorded run's data has changed, from 1.
#[derive(Clone, Copy)]
pub(super) struct SavingLines {
    pub first: usize,
    pub last: usize,
    /// Whether the data at `last` survives a power cut. If not, the search of crash states reports
    /// the missing sync, and a later save would only show it again.
    is_durable: bool,
}

impl SavingLines {
    /// `None` if the program prints nothing. If no line changes the data, the last one is taken.
    pub fn of(
        checker: &Checker<'_>,
        recording: &Recording,
        profile: Profile,
    ) -> Result<Option<Self>, Stop> {
        let after_lines = after_lines(recording);
        let all = after_lines.len();
        if all == 0 {
            return Ok(None);
        }
        let data = |acknowledged| view(checker, reference(checker, acknowledged));
        let find_change = |lines: &mut dyn Iterator<Item = usize>| -> Result<usize, Stop> {
            for line in lines {
                if !data(line)?.has_data_of(&data(line - 1)?) {
                    return Ok(line);
                }
            }
            Ok(all)
        };
        let first = find_change(&mut (1..=all))?;
        let last = find_change(&mut (1..=all).rev())?;
        let at_last = moment(recording, profile, after_lines[last - 1]).map_err(Trouble::Play)?;
        let synced = view(checker, &at_last.without_unsynced())?;
        Ok(Some(SavingLines {
            first,
            last,
            is_durable: synced.has_data_of(&data(last)?),
        }))
    }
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

pub(super) struct Rerunner<'a, 'c> {
    checker: &'a Checker<'c>,
    executor: &'a Executor<'c>,
    recording: &'a Recording,
    explore: &'a Explore,
    program: &'a [OsString],
    /// `None` if the program prints nothing.
    saving_lines: Option<SavingLines>,
    states: StateRecorder<'a, 'c>,
}

/// One process, with its recording.
struct Attempt {
    run: ProgramRun,
    lines: Vec<String>,
    recording: Recording,
}

impl<'a, 'c> Rerunner<'a, 'c> {
    pub fn new(
        checker: &'a Checker<'c>,
        recording: &'a Recording,
        explore: &'a Explore,
        program: &'a [OsString],
        saving_lines: Option<SavingLines>,
    ) -> Result<Self, Stop> {
        let unrecorded = |why: String| Stop::LeftOut(Omission::LaterSavesUnrecorded(why));
        // The files that a run starts from are kept in memory.
        if let Some(memory) = &checker.budget.memory {
            let allowed = memory.allow_whole(recording.byte_count());
            allowed.map_err(|why| unrecorded(why.to_string()))?;
        }
        let executor = executor_of(checker);
        // A recording may be explored where nothing can be recorded.
        let states = StateRecorder::new(recording, executor, Recorded::Program)
            .map_err(|why| unrecorded(why.to_string()))?;
        Ok(Rerunner {
            checker,
            executor,
            recording,
            explore,
            program,
            saving_lines,
            states: states.expect("an observer is no closure"),
        })
    }

    pub fn has_locks(&self, disk: &SimFs) -> bool {
        self.executor.files.locks.are_among(&disk.entries())
    }

    pub fn end(self) -> Result<(), Trouble> {
        self.states.end()
    }

    /// With `retries`, a run that fails is repeated on the files that it has left, within the same
    /// `limit`. Like a check, a run may go on for one `--check-limit` after the end of the search.
    pub fn run(
        &mut self,
        disk: &SimFs,
        limit: Duration,
        retries: bool,
        lock_age: LockAge,
        kill: Option<&Kill>,
    ) -> Result<Rerun, Stop> {
        let budget = self.checker.budget;
        let start = view(self.checker, disk)?;
        let overrun = budget.limit_of_repeat(self.explore.check_limit);
        let overrun = overrun.ok_or(Stop::OutOfTime)?;
        let allowed = limit.min(budget.left().saturating_add(overrun));
        let has_timed_out = |run: &ProgramRun| run.end == Some(End::Stopped);
        let mut attempt = self.attempt(disk, allowed, lock_age, kill)?;
        let mut first_exit = None;
        if retries && !self.has_succeeded(&attempt.run) && !has_timed_out(&attempt.run) {
            let left = self.endings(&attempt)?.remove(0).disk;
            let first = attempt.run;
            attempt = self.attempt(
                &left,
                allowed.saturating_sub(first.duration),
                lock_age,
                kill,
            )?;
            attempt.run.duration += first.duration;
            first_exit = Some(first.ending);
        }
        if has_timed_out(&attempt.run) && allowed < limit {
            return Err(Stop::OutOfTime);
        }
        Ok(Rerun {
            saves: self.saves(&attempt, &start)?,
            has_succeeded: self.has_succeeded(&attempt.run),
            has_timed_out: has_timed_out(&attempt.run),
            exit: attempt.run.ending,
            first_exit,
            duration: attempt.run.duration,
        })
    }

    fn has_succeeded(&self, run: &ProgramRun) -> bool {
        let is_usual = |end: &End| *end == End::Exit(0) || *end == self.recording.end;
        let end = run.end.as_ref();
        end.is_some_and(|end| *end != End::Stopped && is_usual(end))
    }

    fn attempt(
        &mut self,
        disk: &SimFs,
        limit: Duration,
        lock_age: LockAge,
        kill: Option<&Kill>,
    ) -> Result<Attempt, Stop> {
        let (program, recording) = (self.program, self.recording);
        let ((run, seen_at), changes) = self.executor.alone(|| {
            self.states
                .record(disk, /* names */ None, lock_age, kill, |dir, runner| {
                    let output = dir.output().map_err(Trouble::Play)?;
                    let run = runner.program(program, recording, dir.path(), &output, limit)?;
                    Ok((run, runner.seen(dir.path()).display().to_string()))
                })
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
        let recording = changes.alone(self.recording);
        let lines = recording
            .printed()
            .map(|line| line.replace(&seen_at, "DIR"));
        Ok(Attempt {
            run,
            lines: lines.collect(),
            recording,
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
        let after_lines = after_lines(&attempt.recording);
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
            if lines.is_durable {
                wanted.push((Ending::PowerCutAtLastSave, after(lines.last)));
            }
        }
        wanted.push((Ending::Exit, attempt.recording.events.len()));
        let points = wanted.iter().map(|(_, at)| *at);
        let moments = moments(&attempt.recording, self.explore.options.profile, points);
        let mut all = Vec::new();
        for (moment, &(ending, _)) in moments.map_err(Trouble::Play)?.zip(&wanted) {
            let moment = moment.map_err(Trouble::Play)?;
            all.push(Left {
                ending,
                printed: moment.acknowledged,
                disk: match ending {
                    Ending::PowerCutAtLastSave => moment.without_unsynced(),
                    _ => moment.disk,
                },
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
fn after_lines(recording: &Recording) -> Vec<usize> {
    let events = recording.events.iter().enumerate();
    let prints = events.filter(|(_, event)| event.op.is_print());
    prints.map(|(index, _)| index + 1).collect()
}

/// What the observer shows of a state.
pub(super) fn view(checker: &Checker<'_>, disk: &SimFs) -> Result<View, Stop> {
    executor_of(checker).view(disk)?.ok_or(Stop::OutOfTime)
}

fn executor_of<'a, 'c>(checker: &'a Checker<'c>) -> &'a Executor<'c> {
    let executor = checker.oracle.executor();
    executor.expect("an observer is a command")
}
