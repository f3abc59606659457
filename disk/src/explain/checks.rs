//! All calls of the checker. Each state is checked once, and no check starts after the search was
//! told to stop. A state without a verdict is neither a pass nor a failure: a caller that concludes
//! something from the absence of a failure must look at `is_stopped`.

use serde::{Deserialize, Serialize};

use super::checker::{CheckError, Verdict};
use super::crash::Crash;
use super::outcome::SearchError;
use super::search::{Failure, Search};
use super::timeline::ReplayedDisk;
use super::workers::Task;
use crate::disk::Keep;

/// All that the result of a check depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StateKey {
    /// The hash of the disk.
    pub image: u64,
    /// What the program had acknowledged before the crash.
    pub promised: usize,
    /// See `StateChecker::context`.
    pub context: u64,
}

impl Search<'_> {
    pub fn go_on(&mut self) -> bool {
        if !self.is_stopped && !self.checker.go_on(&self.progress) {
            self.stop();
        }
        !self.is_stopped
    }

    fn stop(&mut self) {
        self.is_stopped = true;
        self.workers.stop();
    }

    /// Ends the search with an error.
    pub fn fail(&mut self, error: SearchError) {
        self.stop();
        self.error.get_or_insert(error);
    }

    pub fn key(&self, moment: &ReplayedDisk, image: u64) -> StateKey {
        StateKey {
            image,
            promised: self.checker.acknowledged(moment.at, moment.promised),
            context: self.checker.context(moment.at),
        }
    }

    /// Puts the verdict of a state into `results`, if the search may go on. What a job happens to
    /// have checked ahead must not take a stopped search further.
    pub fn check(&mut self, key: StateKey, task: impl FnOnce() -> Task) {
        if !self.results.contains_key(&key) && self.go_on() {
            self.check_lined_up(key, task);
        }
    }

    /// The same, but a check that has begun counts even if the search was stopped since.
    pub fn check_lined_up(&mut self, key: StateKey, task: impl FnOnce() -> Task) {
        if self.results.contains_key(&key) {
            return;
        }
        let answer = match self.earlier.verdict(&key) {
            Some(verdict) if self.go_on() => Ok(verdict),
            _ => self.workers.ask(key, &self.progress, task),
        };
        if let Some(verdict) = self.accept(answer) {
            self.results.insert(key, verdict);
        }
    }

    fn accept(&mut self, answer: Result<Verdict, CheckError>) -> Option<Verdict> {
        match answer {
            Ok(Verdict::Stopped) => self.stop(),
            Ok(verdict) => {
                self.progress.checks += 1;
                return Some(verdict);
            }
            Err(error) => self.fail(SearchError::Check(error)),
        }
        None
    }

    /// The state that a crash leaves. Its verdict is in `results`, unless the search is stopped.
    pub fn check_crash(&mut self, moment: &ReplayedDisk, crash: &Crash) -> StateKey {
        let mut predictor = moment.predictor();
        let state = self.key(moment, predictor.image(crash));
        self.progress.states += u64::from(!self.results.contains_key(&state));
        self.check(state, || task(state, moment, predictor.keep(crash)));
        state
    }

    /// The failure after this crash, if there is one that counts.
    pub fn failure_of(&mut self, moment: &ReplayedDisk, crash: &Crash) -> Option<Failure> {
        let state = self.check_crash(moment, crash);
        let Verdict::Fail(message) = self.results.get(&state)? else {
            return None;
        };
        let failure = Failure {
            crash: crash.clone(),
            state,
            message: message.clone(),
        };
        let counts =
            !self.intermittent.contains(&state) && self.suppression(moment, &failure).is_none();
        counts.then_some(failure)
    }

    /// The same, unless the crash has a loss that is already known to fail by itself.
    pub fn new_failure_of(&mut self, moment: &ReplayedDisk, crash: &Crash) -> Option<Failure> {
        let failure = self.failure_of(moment, crash)?;
        (!self.has_harmful_loss(moment, &failure)).then_some(failure)
    }

    /// Checks a failing state again. `None` if there is no answer.
    pub fn fails_again(&mut self, moment: &ReplayedDisk, failure: &Failure) -> Option<bool> {
        if !self.go_on() {
            return None;
        }
        self.progress.states += 1;
        let keep = || moment.predictor().keep(&failure.crash);
        let answer = self.workers.ask(failure.state, &self.progress, || Task {
            is_repeat: true,
            ..task(failure.state, moment, keep())
        });
        match self.accept(answer)? {
            Verdict::Pass => Some(false),
            Verdict::Fail(message) => {
                self.messages_vary |= !self.read_alike(&message, &failure.message);
                Some(true)
            }
            Verdict::Suppressed | Verdict::Stopped => None,
        }
    }
}

pub(super) fn task(key: StateKey, moment: &ReplayedDisk, keep: Keep) -> Task {
    let moment = moment.fork();
    Task {
        key,
        at: moment.at,
        crash: Box::new(move || moment.crashed_keeping(keep)),
        is_repeat: false,
    }
}
