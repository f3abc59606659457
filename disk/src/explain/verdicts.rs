//! The verdicts on states. Each state is checked once, and no check starts after the search was
//! told to stop. A state without a verdict is neither a pass nor a failure: a caller that concludes
//! something from the absence of a failure must look at `is_stopped`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::rc::Rc;

use super::Progress;
use super::checker::{CheckError, SearchError, Verdict};
use super::checkpoint::Checkpoint;
use super::crash::{CrashSpec, FailedState, StateKey};
use super::events::Events;
use super::setup::{Setup, Suppression};
use super::timeline::{ReplayedDisk, Syncs, Timeline};
use super::workers::{Task, Workers};
use crate::disk::Keep;

/// All parts of a search share it, on one thread.
pub(super) struct Verdicts<'a> {
    workers: &'a Workers<'a>,
    earlier: &'a Checkpoint,
    known: RefCell<Known>,
}

#[derive(Default)]
struct Known {
    results: BTreeMap<StateKey, Verdict>,
    progress: Progress,
    /// The states that failed and then passed. They prove neither a failure nor its cure.
    intermittent: BTreeSet<StateKey>,
    /// Both messages of each state that failed twice.
    repeats: Vec<[String; 2]>,
    setup: Option<Rc<Setup>>,
    /// Until then, `setup` may be missing or last too long.
    is_setup_known: bool,
    is_stopped: bool,
    error: Option<SearchError>,
}

impl<'a> Verdicts<'a> {
    pub fn new(workers: &'a Workers<'a>, earlier: &'a Checkpoint) -> Self {
        Verdicts {
            workers,
            earlier,
            known: RefCell::default(),
        }
    }

    pub fn workers(&self) -> &'a Workers<'a> {
        self.workers
    }

    pub fn progress(&self) -> Progress {
        self.known.borrow().progress
    }

    pub fn count(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.known.borrow_mut().progress);
    }

    pub fn is_stopped(&self) -> bool {
        self.known.borrow().is_stopped
    }

    pub fn go_on(&self) -> bool {
        if !self.is_stopped() && !self.workers.checker().go_on(&self.progress()) {
            self.stop(None);
        }
        !self.is_stopped()
    }

    pub fn stop(&self, error: Option<SearchError>) {
        let mut known = self.known.borrow_mut();
        known.is_stopped = true;
        known.error = known.error.take().or(error);
        self.workers.stop();
    }

    /// The states that the checker has suppressed.
    pub fn suppressed(&self) -> BTreeSet<StateKey> {
        let known = self.known.borrow();
        let results = known.results.iter();
        let suppressed = results.filter(|(_, verdict)| **verdict == Verdict::Suppressed);
        suppressed.map(|(state, _)| *state).collect()
    }

    /// The checkpoint, and the error.
    pub fn finish(self) -> (Checkpoint, Option<SearchError>) {
        let known = self.known.into_inner();
        (
            self.earlier.with(&known.results, known.progress),
            known.error,
        )
    }

    pub fn key(&self, moment: &ReplayedDisk, image: u64) -> StateKey {
        let checker = self.workers.checker();
        StateKey {
            image,
            promised: checker.acknowledged(moment.at, moment.promised),
            context: checker.context(moment.at),
        }
    }

    pub fn has(&self, key: &StateKey) -> bool {
        self.known.borrow().results.contains_key(key)
    }

    pub fn needs_check(&self, key: &StateKey) -> bool {
        !self.has(key) && self.earlier.verdict(key).is_none()
    }

    /// The verdict on a state. A check that has begun counts even if the search was stopped since.
    pub fn ask(&self, key: StateKey, task: impl FnOnce() -> Task) -> Option<Verdict> {
        if !self.has(&key) {
            let verdict = self.accept(match self.earlier.verdict(&key) {
                Some(verdict) if self.go_on() => Ok(verdict),
                _ => self.workers.ask(key, &self.progress(), task),
            })?;
            self.known.borrow_mut().results.insert(key, verdict);
        }
        self.known.borrow().results.get(&key).cloned()
    }

    /// The same, but what a job happens to have checked ahead takes a stopped search no further.
    pub fn check(&self, key: StateKey, moment: &ReplayedDisk, keep: Keep) -> Option<Verdict> {
        (self.has(&key) || self.go_on()).then(|| self.ask(key, || task(key, moment, keep)))?
    }

    fn accept(&self, answer: Result<Verdict, CheckError>) -> Option<Verdict> {
        match answer {
            Ok(Verdict::Stopped) => self.stop(None),
            Ok(verdict) => {
                self.count(|progress| progress.checks += 1);
                return Some(verdict);
            }
            Err(error) => self.stop(Some(SearchError::Check(error))),
        }
        None
    }

    /// The state that a crash leaves, and the verdict on it.
    pub fn check_crash(
        &self,
        moment: &ReplayedDisk,
        crash: &CrashSpec,
    ) -> (StateKey, Option<Verdict>) {
        let mut predictor = moment.predictor();
        let state = self.key(moment, predictor.image(crash));
        let is_new = !self.has(&state);
        self.count(|progress| progress.states += u64::from(is_new));
        (state, self.check(state, moment, predictor.keep(crash)))
    }

    /// The failure after this crash, if there is one that counts.
    pub fn failure_of(&self, moment: &ReplayedDisk, crash: &CrashSpec) -> Option<FailedState> {
        let (state, Some(Verdict::Fail(message))) = self.check_crash(moment, crash) else {
            return None;
        };
        let failure = FailedState {
            crash: crash.clone(),
            state,
            message,
        };
        let is_reliable = !self.intermittent().contains(&state);
        (is_reliable && self.suppression(moment, &failure).is_none()).then_some(failure)
    }

    /// Checks a failing state again. `None` if there is no answer.
    pub fn fails_again(&self, moment: &ReplayedDisk, failure: &FailedState) -> Option<bool> {
        if !self.go_on() {
            return None;
        }
        self.count(|progress| progress.states += 1);
        let keep = || moment.predictor().keep(&failure.crash);
        let answer = self.workers.ask(failure.state, &self.progress(), || Task {
            is_repeat: true,
            ..task(failure.state, moment, keep())
        });
        match self.accept(answer)? {
            Verdict::Pass => Some(false),
            Verdict::Fail(message) => {
                let both = [message, failure.message.clone()];
                self.known.borrow_mut().repeats.push(both);
                Some(true)
            }
            Verdict::Suppressed | Verdict::Stopped => None,
        }
    }

    pub fn repeats(&self) -> Vec<[String; 2]> {
        self.known.borrow().repeats.clone()
    }

    pub fn intermittent(&self) -> BTreeSet<StateKey> {
        self.known.borrow().intermittent.clone()
    }

    pub fn distrust(&self, state: StateKey) {
        self.known.borrow_mut().intermittent.insert(state);
    }

    /// The setup, if it matters for this state: nothing is acknowledged yet.
    pub fn setup_of(&self, state: StateKey) -> Option<Rc<Setup>> {
        let setup = self.known.borrow().setup.clone();
        setup.filter(|_| state.promised == 0)
    }

    /// `None` if the failure counts.
    pub fn suppression(&self, moment: &ReplayedDisk, failure: &FailedState) -> Option<Suppression> {
        self.setup_of(failure.state)?.suppression(moment, failure)
    }

    /// Finds the setup, if the check rejects the initial files. If its end is not found within
    /// `checks_max` checks, it lasts until the first acknowledgement, and a call without a limit
    /// goes on.
    pub fn find_setup(
        &self,
        events: &Events<'_>,
        timeline: &Timeline<'_>,
        checks_max: u64,
    ) -> io::Result<()> {
        let is_spent = self.known.borrow().setup.is_some() && checks_max < u64::MAX;
        if is_spent
            || std::mem::replace(&mut self.known.borrow_mut().is_setup_known, true)
            || !self.workers.checker().may_reject_initial_files()
        {
            return Ok(());
        }
        let checks_end = self.progress().checks.saturating_add(checks_max);
        let kill = |of: &ReplayedDisk| self.check_crash(of, &of.kill());
        let initial = timeline.moment(&Syncs::new(), 0)?;
        if self.key(&initial, 0).promised > 0 {
            return Ok(());
        }
        let Some(Verdict::Fail(message)) = kill(&initial).1 else {
            return Ok(());
        };
        let (mut end, mut is_known, mut is_committed) = (events.len() + 1, true, false);
        timeline.walk(&Syncs::new(), 1..end, |moment| {
            if self.key(moment, 0).promised == 0 && self.go_on() {
                is_known &= self.progress().checks < checks_end;
                is_committed = is_known
                    && !events.is_within_write_back(moment.at)
                    && kill(moment).1 == Some(Verdict::Pass);
                if !is_committed {
                    return ControlFlow::Continue(());
                }
            }
            end = moment.at;
            ControlFlow::Break(())
        })?;
        let mut known = self.known.borrow_mut();
        known.setup = Some(Setup::new(events, &initial.disk, message, end, is_committed).into());
        known.is_setup_known = is_known;
        Ok(())
    }
}

fn task(key: StateKey, moment: &ReplayedDisk, keep: Keep) -> Task {
    let moment = moment.fork();
    Task {
        key,
        at: moment.at,
        crash: Box::new(move || moment.crashed_keeping(keep)),
        is_repeat: false,
    }
}
