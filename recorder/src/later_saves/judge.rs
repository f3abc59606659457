//! Runs the program on a crash state, and decides whether it has lost what it saved.
//!
//! The observer's output is compared with that after a *control*: a run of the program on files that
//! show the same data, and that no crash has touched.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CheckRequest, Verdict};

use super::sample::{Sampled, Tear, files_of};
use super::{Stop, Untested};
use crate::check::{Checker, Executor, Explore, ProgramRun, View};
use crate::faults::{Point, Saved, Saves};
use crate::recording::{End, Recording};

/// A run that takes ten times as long as its control, and this much more, probably waits for a lock.
const SUSPICIOUS: Duration = Duration::from_secs(2);

pub(super) enum Outcome {
    /// The state is wrong before any further save. The search of crash states reports it.
    FailsCheck,
    Saved,
    Harmed {
        harm: Harm,
        says: String,
        rerun: Arc<Rerun>,
    },
    Untested(Untested),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Harm {
    /// The program reports success, and the observer does not show what it has saved.
    Lost,
    /// The observer fails after the program has run.
    Unreadable,
    /// The program fails on a torn write, and works on the whole one.
    NoRestart,
}

/// A run of the program on a state, and the data before and after it.
pub(super) struct Rerun {
    pub saves: Saves,
    /// It has ended like the recorded run.
    has_succeeded: bool,
    has_timed_out: bool,
    pub ending: String,
    /// If the first attempt has failed: how. All else is about the retry.
    pub first_ending: Option<String>,
    duration: Duration,
}

/// Files that no crash has touched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Acknowledged(usize),
    /// After this many events, for a state that only `--in-between` accepts.
    Between(usize),
}

pub(super) type Controls = BTreeMap<Origin, Arc<Rerun>>;

pub(super) struct Judge<'a, 'c> {
    pub checker: &'a Checker<'c>,
    pub recording: &'a Recording,
    pub explore: &'a Explore,
    pub program: &'a [OsString],
}

impl<'c> Judge<'_, 'c> {
    /// The files without a crash after so many acknowledgements.
    pub fn reference(&self, acknowledged: usize) -> &SimFs {
        let files = self.checker.oracle.reference_state(acknowledged);
        files.expect("only an observer's program is run again")
    }

    /// Also returns whether the program has run into its time limit.
    pub fn outcome(
        &self,
        state: &Sampled,
        controls: &mut Controls,
    ) -> Result<(Outcome, bool), Stop> {
        if !self.checker.budget.has_time() {
            return Err(Stop::OutOfTime);
        }
        let request = CheckRequest::new(&state.disk, state.acknowledged, state.crash.at);
        match self.checker.verdict(&request)? {
            Verdict::Pass => (),
            Verdict::Stopped => return Err(Stop::OutOfTime),
            _ => return Ok((Outcome::FailsCheck, false)),
        }
        let origins = self.origins(state)?;
        let Some(&origin) = origins.first() else {
            return Ok((Outcome::Untested(Untested::Unlike), false));
        };
        let control = self.control(origin, controls)?;
        let failure = match control.saves.end.view.error() {
            _ if !control.has_succeeded => Some(control.ending.clone()),
            error => error.map(|error| format!("the observer: {error}")),
        };
        if let Some(how) = failure {
            let outcome = Outcome::Untested(Untested::ControlFails(how));
            return Ok((outcome, control.has_timed_out));
        }
        let rerun = Arc::new(self.after_crash(state, &state.disk, &control)?);
        let outcome = match self.compare(state, &rerun, &origins, controls)? {
            Outcome::Saved if !control.saves.changes_data() => {
                Outcome::Untested(Untested::ControlIdle)
            }
            outcome => outcome,
        };
        Ok((outcome, rerun.has_timed_out))
    }

    /// The controls of a state. The first one shows the same data. The program may also begin by
    /// completing or undoing the interrupted save, and so act like one of the others.
    fn origins<'s>(&'s self, state: &'s Sampled) -> Result<Vec<(Origin, &'s SimFs)>, Stop> {
        let (data, files) = (self.view(&state.disk)?, files_of(&state.disk));
        let around = [state.acknowledged, state.acknowledged + 1];
        let around = around.map(|count| (Origin::Acknowledged(count), self.reference(count)));
        let between = [
            (Origin::Between(state.crash.at - 1), &state.before),
            (Origin::Between(state.crash.at), &state.after),
        ];
        for (origin, disk) in around.into_iter().chain(between) {
            if files_of(disk) != files && self.view(disk)?.has_data_of(&data) {
                let others = around.into_iter().filter(|(other, _)| *other != origin);
                return Ok([(origin, disk)].into_iter().chain(others).collect());
            }
        }
        Ok(Vec::new())
    }

    fn compare(
        &self,
        state: &Sampled,
        rerun: &Arc<Rerun>,
        origins: &[(Origin, &SimFs)],
        controls: &mut Controls,
    ) -> Result<Outcome, Stop> {
        let control = self.control(origins[0], controls)?;
        if rerun.has_succeeded && rerun.saves.includes(&control.saves) {
            return Ok(Outcome::Saved);
        }
        let mut harm = self.harm(rerun, &control);
        if harm.is_none() && !rerun.has_succeeded {
            // A program may refuse to start while a lock is there. A kill leaves the lock too.
            let is_torn = state.tear != Tear::None && !rerun.has_timed_out;
            if !is_torn
                || !self
                    .after_crash(state, &state.after, &control)?
                    .has_succeeded
            {
                return Ok(Outcome::Untested(Untested::Refused(rerun.ending.clone())));
            }
            harm = Some((Harm::NoRestart, rerun.ending.clone()));
        }
        // A run that has saved nothing must not be excused by a control with nothing to save.
        let may_excuse = harm.is_none() || rerun.saves.changes_data();
        if may_excuse && rerun.has_succeeded && rerun.saves.end.view.is_readable() {
            for origin in &origins[1..] {
                let other = self.control(*origin, controls)?;
                if other.has_succeeded && rerun.saves.compared_with(&other.saves) == Saved::Alike {
                    return Ok(Outcome::Saved);
                }
            }
        }
        // The data may have times or random names in it, and then differs from run to run.
        let again = self.run(
            origins[0].1,
            self.explore.check_limit,
            /* retries */ false,
        )?;
        let Some((harm, mut says)) = harm else {
            let is_varying = !again.saves.end.view.has_data_of(&control.saves.end.view);
            let has_lost_nothing = is_varying && rerun.saves.claims_as_much_as(&control.saves);
            return Ok(if has_lost_nothing || self.explore.integrity {
                Outcome::Saved
            } else {
                Outcome::Untested(Untested::Unlike)
            });
        };
        if !again.has_succeeded || self.harm(&again, &control).is_some() {
            return Ok(Outcome::Untested(Untested::Unlike));
        }
        if self.checker.budget.left() < rerun.duration {
            says += " (no time was left to confirm it)";
        } else {
            let repeat = self.after_crash(state, &state.disk, &control)?;
            let recurs = match harm {
                Harm::NoRestart => !repeat.has_succeeded,
                Harm::Lost | Harm::Unreadable => self.harm(&repeat, &again).is_some(),
            };
            if !recurs {
                return Ok(Outcome::Untested(Untested::Unlike));
            }
        }
        let rerun = rerun.clone();
        Ok(Outcome::Harmed { harm, says, rerun })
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

    fn control(
        &self,
        (origin, files): (Origin, &SimFs),
        controls: &mut Controls,
    ) -> Result<Arc<Rerun>, Stop> {
        if let Some(known) = controls.get(&origin) {
            return Ok(known.clone());
        }
        let control =
            Arc::new(self.run(files, self.explore.check_limit, /* retries */ false)?);
        controls.insert(origin, control.clone());
        Ok(control)
    }

    /// Runs the program on `files`, which are those of the state or of a kill at its crash point.
    fn after_crash(&self, state: &Sampled, files: &SimFs, control: &Rerun) -> Result<Rerun, Stop> {
        // A program may wait for some time before it takes over a stale lock. That is worth the
        // wait only for an interrupted append.
        let mut limit = self.explore.check_limit.saturating_add(control.duration);
        limit = limit.saturating_mul(2);
        if !state.is_append {
            limit = limit.min(SUSPICIOUS + 10 * control.duration);
        }
        // A user tries again after an error. The failed save may have buried the torn record, so
        // that the next one makes the damage visible.
        self.run(files, limit, /* retries */ state.tear != Tear::None)
    }

    /// Like a check, a run may go on for one `--check-limit` after the end of the search.
    fn run(&self, disk: &SimFs, limit: Duration, retries: bool) -> Result<Rerun, Stop> {
        let (budget, start) = (self.checker.budget, self.view(disk)?);
        let overrun = budget.limit_of_repeat(self.explore.check_limit);
        let allowed = budget
            .left()
            .saturating_add(overrun.ok_or(Stop::OutOfTime)?);
        let has_timed_out = |run: &ProgramRun| run.end == Some(End::Stopped);
        let has_succeeded = |run: &ProgramRun| {
            let is_usual = |end: &End| *end == End::Exit(0) || *end == self.recording.end;
            !has_timed_out(run) && run.end.as_ref().is_some_and(is_usual)
        };
        let must_retry = |run: &ProgramRun| retries && !has_succeeded(run) && !has_timed_out(run);
        let (program, recording) = (self.program, self.recording);
        let ended =
            self.executor()
                .rerun(disk, program, recording, limit.min(allowed), must_retry)?;
        let (run, view) = ended.ok_or(Stop::OutOfTime)?;
        if has_timed_out(&run) && allowed < limit {
            return Err(Stop::OutOfTime);
        }
        Ok(Rerun {
            has_succeeded: has_succeeded(&run),
            has_timed_out: has_timed_out(&run),
            ending: run.ending,
            first_ending: run.first_ending,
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

    fn view(&self, disk: &SimFs) -> Result<View, Stop> {
        self.executor().view(disk)?.ok_or(Stop::OutOfTime)
    }

    fn executor(&self) -> &Executor<'c> {
        let executor = self.checker.oracle.executor();
        executor.expect("an observer is a command")
    }
}
