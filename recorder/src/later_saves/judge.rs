//! Decides whether a run of the program on a crash state has lost data. It is compared with two runs:
//!
//! - The *clean restart* starts on the files that the recorded run has left at its exit. Only that
//!   run shows what the program means to do: all other files are those of a killed program. So it
//!   decides whether a restart may fail, and whether it may remove data.
//! - A *control* starts on files that show the same data as the crash state, and that no crash has
//!   torn. It shows what the restart has to save. Neither of the two finds any temporary files.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{CheckRequest, CrashSpec, Verdict};
use afterimage_disk::lines::printable;
use afterimage_disk::recording::quoted;

use super::leftovers::files_of;
use super::rerun::{Ending, Rerun, Rerunner, Start, view};
use super::sample::{LastEvent, Sampled, Tear};
use super::{Stop, reference};
use crate::check::{Checker, LockAge, NextRun, SearchOptions};
use crate::faults::{Saved, Saves};
use crate::omission::Omission;
use crate::recording::Recording;
use crate::resume::Pass;

pub(super) enum Outcome {
    /// The state is wrong before any further save. The search of crash states reports it.
    FailsCheck,
    Passed(Pass),
    Harmed(Box<Harmed>),
    /// No loss is proved, but the run saves other data than a control that always saves the same.
    Differs,
    /// The run has no control, skips an ID, or differs in a way that random data explains.
    Unlike,
    /// The run has lost data as no control has, but not the same in each round. With the loss in words.
    Unsteady(String),
    CannotRun(Omission),
    /// Each further run would take as long.
    Hangs(Omission),
}

pub(super) struct Harmed {
    pub loss: Loss,
    pub rerun: Arc<Rerun>,
    /// The kill that does the harm without the tear of the sampled crash, if it does.
    pub kill: Option<Sampled>,
    pub works_after_exit: bool,
    /// The last operation before the crash has completed a save, so no record is torn.
    pub ends_with_save: bool,
    pub lock_age: LockAge,
}

enum Comparison {
    Decided(Outcome),
    /// The loss is not confirmed yet.
    Lacks(Loss),
}

pub(super) struct Loss {
    pub harm: Harm,
    pub ending: Ending,
    pub says: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Harm {
    /// The program reports success, and the observer does not show what it has saved.
    Lost,
    /// The observer no longer shows what it has shown before the run.
    Dropped,
    /// The observer fails after the program has run.
    Unreadable,
    NoRestart,
}

/// The runs so far.
#[derive(Default)]
pub(super) struct Runs {
    all: BTreeMap<RunKey, Arc<Rerun>>,
    /// The recording of the latest first run after a crash, with that crash.
    latest: Option<(CrashSpec, NextRun)>,
}

impl Runs {
    /// `None` if that run has failed.
    pub fn recording_after(&self, state: &Sampled) -> Option<&NextRun> {
        let (crash, run) = self.latest.as_ref()?;
        (*crash == state.crash).then_some(run)
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RunKey {
    /// The hash of the files that it starts on.
    image: u64,
    lock_age: LockAge,
    /// The number of events before its crash. A control has none.
    crash_at: Option<usize>,
    has_temp_files: bool,
    round: Round,
}

/// The number of a run among those on the same files, from 0.
type Round = usize;

/// A loss counts only if so many runs on the crash state have it, and none of as many controls. The
/// program may save random data. If the crash makes no difference, even a coin splits the runs like
/// that only once in 4^8 = 65,536 tries.
const ROUNDS: Round = 8;
/// The same for a run that hangs, which takes the whole time limit in each round.
const ROUNDS_OF_HANG: Round = 2;

pub(super) struct Judge<'a, 'c> {
    pub checker: &'a Checker<'c>,
    pub recording: &'a Recording,
    pub explore: &'a SearchOptions,
    pub rerunner: Rerunner<'a, 'c, 'c>,
    pub runs: &'a mut Runs,
    /// For the runs on a crash state.
    pub lock_age: LockAge,
}

impl<'a> Judge<'a, '_> {
    pub fn outcome(&mut self, state: &Sampled) -> Result<Outcome, Stop> {
        let outcome = self.outcome_as_sampled(state)?;
        // A finding must not blame a tear that makes no difference.
        if matches!(outcome, Outcome::Harmed(_)) && state.tear != Tear::None {
            let kill = state.without_tear();
            match self.outcome_as_sampled(&kill) {
                Ok(Outcome::Harmed(mut harmed)) => {
                    harmed.kill = Some(kill);
                    return Ok(Outcome::Harmed(harmed));
                }
                Ok(_) | Err(Stop::OutOfTime | Stop::LeftOut(_)) => (),
                Err(trouble @ Stop::Trouble(_)) => return Err(trouble),
            }
        }
        if matches!(outcome, Outcome::Passed(Pass::Saved | Pass::SavedAgain))
            && let Some(harmed) = self.harm_of_fresh_locks(state)?
        {
            return Ok(Outcome::Harmed(harmed));
        }
        Ok(outcome)
    }

    /// A supervisor restarts a killed program before its lock expires. The program may then wait or
    /// fail, but not report a save that it skips. Waiting is slow, so only one kill is tried like that
    /// for the locks in the directory, and one for the temporary files.
    fn harm_of_fresh_locks(&mut self, state: &Sampled) -> Result<Option<Box<Harmed>>, Stop> {
        let is_tried = self.runs.all.keys().any(|key| {
            key.lock_age == LockAge::Fresh && key.has_temp_files == state.temp_files.is_some()
        });
        let has_locks = match &state.temp_files {
            Some(kill) => kill.leaves_lock(),
            None => self.rerunner.has_locks(&state.disk),
        };
        if is_tried || state.tear != Tear::None || !has_locks {
            return Ok(None);
        }
        self.lock_age = LockAge::Fresh;
        let outcome = self.outcome_as_sampled(state);
        self.lock_age = LockAge::AfterReboot;
        Ok(match outcome? {
            Outcome::Harmed(harmed) => Some(harmed),
            _ => None,
        })
    }

    fn outcome_as_sampled(&mut self, state: &Sampled) -> Result<Outcome, Stop> {
        if !self.checker.budget.has_time() {
            return Err(Stop::OutOfTime);
        }
        let request = CheckRequest::new(&state.disk, state.acknowledged, state.crash.at);
        match self.checker.verdict(&request)? {
            Verdict::Pass => (),
            Verdict::Stopped => return Err(Stop::OutOfTime),
            _ => return Ok(Outcome::FailsCheck),
        }
        if state.is_only_unsynced && self.after_crash(state, /* round */ 0)?.has_succeeded {
            return Ok(Outcome::Passed(Pass::SameFiles));
        }
        let origins = self.origins(state)?;
        if let Some(origin) = origins.first() {
            let control = self.control(origin, /* round */ 0)?;
            if let Some(how) = control.failure()
                && !self.works_after_exit()?
            {
                return Ok(cannot_run(Omission::LaterRunFails(how), &control));
            }
        }
        let rerun = self.after_crash(state, /* round */ 0)?;
        if self.lock_age == LockAge::Fresh && !rerun.has_succeeded {
            return Ok(Outcome::Passed(Pass::Idle));
        }
        let mut found = None;
        if self.may_have_destroyed(&rerun)? {
            let works_after_exit = self.works_after_exit()?;
            // A workload that can run only once on its files has no clean restart.
            let model_files = match origins.first() {
                Some(origin) if !works_after_exit => origin,
                _ => self.at_exit(),
            };
            let model = self.control(model_files, /* round */ 0)?;
            if let Some(how) = model.failure() {
                return Ok(cannot_run(Omission::LaterRunFails(how), &model));
            }
            let mut loss = self.destruction(&rerun, &model);
            if loss.is_none() && !rerun.has_succeeded {
                if !works_after_exit && !self.works_without_tear(state, &rerun)? {
                    return Ok(cannot_run(
                        Omission::LaterRunRefuses(rerun.exit.clone()),
                        &rerun,
                    ));
                }
                loss = Some(refusal(&rerun));
            }
            found = loss.map(|loss| (loss, model_files));
        }
        let (mut loss, control_files) = match found {
            Some(found) => found,
            None => match self.compare(state, &rerun, &origins)? {
                Comparison::Decided(outcome) => return Ok(outcome),
                Comparison::Lacks(loss) => (loss, origins[0]),
            },
        };
        if !self.confirm(state, &mut loss, control_files)? {
            return self.unconfirmed(loss, &rerun, control_files);
        }
        Ok(Outcome::Harmed(Box::new(Harmed {
            loss,
            rerun,
            kill: None,
            works_after_exit: std::ptr::eq(control_files, self.at_exit()),
            ends_with_save: state.tear == Tear::None && self.is_about_data(state)?,
            lock_age: self.lock_age,
        })))
    }

    fn at_exit(&self) -> &'a SimFs {
        reference(self.checker, usize::MAX)
    }

    fn works_after_exit(&mut self) -> Result<bool, Stop> {
        let clean = self.control(self.at_exit(), /* round */ 0)?;
        Ok(clean.failure().is_none())
    }

    /// Most runs succeed and remove no lasting data, and then need no clean restart.
    fn may_have_destroyed(&self, rerun: &Rerun) -> Result<bool, Stop> {
        let at_exit = view(self.checker, self.at_exit())?;
        let is_suspect = |saves: &Saves| {
            !saves.end.view.is_readable() || saves.drops_line_of(&[&at_exit]).is_some()
        };
        Ok(!rerun.has_succeeded || rerun.saves.values().any(is_suspect))
    }

    /// The files on which the controls of a state start. The first shows the same data. The program
    /// may also begin by completing or undoing the interrupted save, and so act as on the others.
    fn origins<'s>(&self, state: &'s Sampled) -> Result<Vec<&'s SimFs>, Stop>
    where
        'a: 's,
    {
        if state.temp_files.is_some() {
            return Ok(vec![&state.disk]);
        }
        let data = view(self.checker, &state.disk)?;
        let files = files_of(&state.disk);
        let around = match state.last_event {
            LastEvent::Acknowledgement => vec![self.at_exit()],
            _ => Vec::from_iter(
                [state.acknowledged, state.acknowledged + 1]
                    .map(|count| reference(self.checker, count)),
            ),
        };
        // The last two are for a state that only `--in-between` accepts.
        for origin in around.iter().copied().chain([&state.before, &state.after]) {
            if files_of(origin) != files && view(self.checker, origin)?.has_data_of(&data) {
                let others = around.iter().filter(|other| !std::ptr::eq(**other, origin));
                return Ok([origin].into_iter().chain(others.copied()).collect());
            }
        }
        Ok(Vec::new())
    }

    fn works_without_tear(&mut self, state: &Sampled, rerun: &Rerun) -> Result<bool, Stop> {
        let may_be_the_tear = state.tear != Tear::None && !rerun.has_timed_out;
        Ok(may_be_the_tear && self.control(&state.after, /* round */ 0)?.has_succeeded)
    }

    /// What a run has destroyed, and `model` has not. The two need not start on the same data.
    fn destruction(&self, rerun: &Rerun, model: &Rerun) -> Option<Loss> {
        comparable(rerun, model).find_map(|(ending, ours, theirs)| {
            if let Some(error) = ours.end.view.error() {
                // A run that was killed at its time limit has had a second crash.
                let is_to_blame =
                    rerun.has_succeeded || !rerun.has_timed_out && ours.start.is_readable();
                return is_to_blame.then(|| Loss {
                    harm: Harm::Unreadable,
                    ending,
                    says: error.to_owned(),
                });
            }
            let line = ours.drops_line_of(&[&theirs.start, &theirs.end.view])?;
            let line = quoted(&printable(&line));
            (!self.explore.integrity).then(|| Loss {
                harm: Harm::Dropped,
                ending,
                says: format!(
                    "the output has {line} before the restart, and lacks it afterwards; a restart \
                     without the crash keeps that"
                ),
            })
        })
    }

    /// Whether a run that has succeeded saves what its control saves.
    fn compare(
        &mut self,
        state: &Sampled,
        rerun: &Rerun,
        origins: &[&SimFs],
    ) -> Result<Comparison, Stop> {
        let Some((origin, other_origins)) = origins.split_first() else {
            // No clean exit leaves the data of an early acknowledgement.
            return Ok(Comparison::Decided(match state.last_event {
                LastEvent::Acknowledgement => Outcome::Passed(Pass::Saved),
                _ => Outcome::Unlike,
            }));
        };
        let control = self.control(origin, /* round */ 0)?;
        if let Some(how) = control.failure() {
            return Ok(Comparison::Decided(cannot_run(
                Omission::LaterRunFails(how),
                &control,
            )));
        }
        let mut is_unlike = false;
        let mut only_skips_ids = true;
        for (ending, ours, theirs) in comparable(rerun, &control) {
            if ours.includes(theirs) {
                continue;
            }
            let loss = self.lost_save(ending, ours, theirs);
            // A run that has saved nothing must not be excused by a control with nothing to save.
            let may_excuse = loss.is_none() || ours.changes_data();
            if may_excuse && self.acts_as_on(other_origins, ending, ours)? {
                continue;
            }
            if let Some(loss) = loss {
                return Ok(Comparison::Lacks(loss));
            }
            let again = self.control(origin, /* round */ 1)?;
            let again = again.saves.get(&ending);
            let is_varying =
                again.is_none_or(|again| !again.end.view.has_data_of(&theirs.end.view));
            let has_lost_nothing = is_varying && ours.claims_as_much_as(theirs);
            is_unlike |= !has_lost_nothing && !self.explore.integrity;
            only_skips_ids &=
                has_lost_nothing || ours.end.view.counts_further_than(&theirs.end.view);
        }
        Ok(Comparison::Decided(if is_unlike && only_skips_ids {
            Outcome::Unlike
        } else if is_unlike {
            Outcome::Differs
        } else if self.saves_old_data(control.at_exit())? && self.is_about_data(state)? {
            Outcome::Passed(Pass::SavedAgain)
        } else if !control.saves.values().any(Saves::changes_data) {
            Outcome::Passed(Pass::Idle)
        } else {
            Outcome::Passed(Pass::Saved)
        }))
    }

    fn lost_save(&self, ending: Ending, ours: &Saves, theirs: &Saves) -> Option<Loss> {
        let Saved::Lost { says, .. } = ours.compared_with(theirs) else {
            return None;
        };
        let harm = Harm::Lost;
        (!self.explore.integrity).then_some(Loss { harm, ending, says })
    }

    fn acts_as_on(
        &mut self,
        origins: &[&SimFs],
        ending: Ending,
        ours: &Saves,
    ) -> Result<bool, Stop> {
        for origin in origins {
            let other = self.control(origin, /* round */ 0)?;
            let theirs = other.saves.get(&ending).filter(|_| other.has_succeeded);
            if theirs.is_some_and(|theirs| ours.compared_with(theirs) == Saved::Alike) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a run acknowledges as much as the recorded one, and adds less to the data.
    fn saves_old_data(&self, saves: &Saves) -> Result<bool, Stop> {
        let initial = view(self.checker, reference(self.checker, 0))?;
        let recorded = view(self.checker, self.at_exit())?.lines_added_to(&initial);
        Ok(saves.lines.len() >= self.recording.printed().count()
            && saves.end.view.lines_added_to(&saves.start) < recorded)
    }

    /// False for a crash in a write that the observer does not show, as to a file of messages.
    fn is_about_data(&self, state: &Sampled) -> Result<bool, Stop> {
        Ok(state.last_event == LastEvent::Acknowledgement
            || !view(self.checker, &state.after)?.has_data_of(&view(self.checker, &state.before)?))
    }

    /// A racy recovery loses data only sometimes. Chance explains a loss only if the controls vary too, and one of
    /// them removes as many lines as `rerun`.
    fn unconfirmed(
        &mut self,
        loss: Loss,
        rerun: &Rerun,
        control_files: &SimFs,
    ) -> Result<Outcome, Stop> {
        let removed = |run: &Rerun| (run.at_exit().start).lines_added_to(&run.at_exit().end.view);
        let control = self.control(control_files, /* round */ 0)?;
        let (mut is_varying, mut most_removed) = (false, removed(&control));
        for round in 1..ROUNDS {
            let again = self.control(control_files, round)?;
            is_varying |= again.failure().is_some()
                || self.has_loss(&loss, &again, &control)
                || self.destruction(&again, &control).is_some();
            most_removed = most_removed.max(removed(&again));
            if is_varying && most_removed >= removed(rerun) {
                return Ok(Outcome::Unlike);
            }
        }
        Ok(Outcome::Unsteady(loss.says))
    }

    /// Whether each further run has the loss too, and the runs on `control_files` agree.
    fn confirm(
        &mut self,
        state: &Sampled,
        loss: &mut Loss,
        control_files: &SimFs,
    ) -> Result<bool, Stop> {
        let first = self.after_crash(state, /* round */ 0)?;
        let rounds = if first.has_timed_out {
            ROUNDS_OF_HANG
        } else {
            ROUNDS
        };
        for round in 1..rounds {
            match self.recurs(state, loss, control_files, round) {
                Ok(true) => (),
                Ok(false) => return Ok(false),
                // A slow program's loss must not pass as a search that was merely stopped.
                Err(Stop::OutOfTime) if !self.checker.budget.is_cancelled() => {
                    loss.says += " (no time was left to confirm it)";
                    break;
                }
                Err(stop) => return Err(stop),
            }
        }
        Ok(true)
    }

    fn recurs(
        &mut self,
        state: &Sampled,
        loss: &Loss,
        control_files: &SimFs,
        round: Round,
    ) -> Result<bool, Stop> {
        let control = self.control(control_files, /* round */ 0)?;
        let again = self.control(control_files, round)?;
        if again.failure().is_some() || self.has_loss(loss, &again, &control) {
            return Ok(false);
        }
        if self.checker.budget.left() < self.after_crash(state, /* round */ 0)?.duration {
            return Err(Stop::OutOfTime);
        }
        let repeat = self.after_crash(state, round)?;
        Ok(self.has_loss(loss, &repeat, &again))
    }

    fn has_loss(&self, loss: &Loss, rerun: &Rerun, control: &Rerun) -> bool {
        match loss.harm {
            Harm::NoRestart => !rerun.has_succeeded,
            Harm::Unreadable => self.destruction(rerun, control).is_some(),
            // A workload that changes random records drops another one each time.
            Harm::Dropped => {
                (self.destruction(rerun, control)).is_some_and(|it| it.says == loss.says)
            }
            Harm::Lost => comparable(rerun, control)
                .any(|(ending, ours, theirs)| self.lost_save(ending, ours, theirs).is_some()),
        }
    }

    fn control(&mut self, files: &SimFs, round: Round) -> Result<Arc<Rerun>, Stop> {
        let start = Start {
            disk: files,
            lock_age: LockAge::AfterReboot,
            crash: None,
        };
        self.run(&start, round)
    }

    fn after_crash(&mut self, state: &Sampled, round: Round) -> Result<Arc<Rerun>, Stop> {
        let start = Start {
            disk: &state.disk,
            lock_age: self.lock_age,
            crash: Some(state),
        };
        self.run(&start, round)
    }

    fn run(&mut self, start: &Start<'_>, round: Round) -> Result<Arc<Rerun>, Stop> {
        let key = RunKey {
            image: start.disk.image_hash(),
            lock_age: start.lock_age,
            crash_at: start.crash.map(|state| state.crash.at),
            has_temp_files: start.crash.is_some_and(|state| state.temp_files.is_some()),
            round,
        };
        if let Some(known) = self.runs.all.get(&key) {
            return Ok(known.clone());
        }
        let mut limit = self.explore.check_limit;
        // A program may wait for some time before it takes over a stale lock.
        if !std::ptr::eq(start.disk, self.at_exit()) {
            let successes = self.runs.all.values().filter(|run| run.has_succeeded);
            let usual = successes.map(|run| run.duration).min().unwrap_or_default();
            limit = limit.saturating_add(usual).saturating_mul(2);
        }
        let (rerun, recorded) = self.rerunner.run(start, limit)?;
        if let Some(state) = start.crash
            && (round, start.lock_age) == (0, LockAge::AfterReboot)
        {
            self.runs.latest = rerun.has_succeeded.then(|| (state.crash.clone(), recorded));
        }
        let rerun = Arc::new(rerun);
        self.runs.all.insert(key, rerun.clone());
        Ok(rerun)
    }
}

fn cannot_run(reason: Omission, run: &Rerun) -> Outcome {
    if run.has_timed_out {
        Outcome::Hangs(reason)
    } else {
        Outcome::CannotRun(reason)
    }
}

fn refusal(rerun: &Rerun) -> Loss {
    Loss {
        harm: Harm::NoRestart,
        ending: Ending::Exit,
        says: rerun.exit.clone(),
    }
}

/// The endings that both runs have, and that `control` survives. The search of crash states reports
/// a program that survives no crash at all.
fn comparable<'r>(
    rerun: &'r Rerun,
    control: &'r Rerun,
) -> impl Iterator<Item = (Ending, &'r Saves, &'r Saves)> {
    rerun.saves.iter().filter_map(|(ending, ours)| {
        let theirs = control.saves.get(ending)?;
        theirs
            .end
            .view
            .is_readable()
            .then_some((*ending, ours, theirs))
    })
}
