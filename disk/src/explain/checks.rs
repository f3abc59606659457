//! All calls of the checker. Each state is checked once, and no check starts after the search was
//! told to stop. A state without a verdict is neither a pass nor a failure: a caller that concludes
//! something from the absence of a failure must look at `is_stopped`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use super::checker::{CheckError, CheckRequest, Verdict};
use super::crash::Crash;
use super::outcome::SearchError;
use super::search::{Failure, Search};
use super::timeline::ReplayedDisk;
use crate::disk::Keep;
use crate::parallel;

/// All that the result of a check depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StateKey {
    /// The hash of the disk.
    pub image: u64,
    /// What the program had acknowledged before the crash.
    pub promised: usize,
    /// See `StateChecker::context`.
    pub context: u64,
}

/// A state, and how to make it: a power cut at `moment` that keeps `keep`.
pub(super) type Unchecked<'m> = (StateKey, &'m ReplayedDisk, Keep);

impl Search<'_> {
    pub fn go_on(&mut self) -> bool {
        self.is_stopped = self.is_stopped || !self.checker.go_on(&self.progress);
        !self.is_stopped
    }

    /// Ends the search with an error.
    pub fn fail(&mut self, error: SearchError) {
        self.is_stopped = true;
        self.error.get_or_insert(error);
    }

    pub fn key(&self, moment: &ReplayedDisk, image: u64) -> StateKey {
        StateKey {
            image,
            promised: self.checker.acknowledged(moment.at, moment.promised),
            context: self.checker.context(moment.at),
        }
    }

    /// Puts the verdicts of these states into `results`, as far as the search may go on.
    pub fn check_all(&mut self, mut states: Vec<Unchecked<'_>>) {
        states.retain(|(key, ..)| !self.results.contains_key(key));
        // A batch may have one state twice: during the program's setup, and after it.
        let mut keys = BTreeSet::new();
        states.retain(|(key, ..)| keys.insert(*key));
        let (checker, progress) = (self.checker, self.progress);
        let is_stopped = AtomicBool::new(self.is_stopped);
        let answers = parallel::map(self.options.jobs, states, |(key, moment, keep)| {
            let answer = if is_stopped.load(Ordering::Relaxed) || !checker.go_on(&progress) {
                Ok(Verdict::Stopped)
            } else {
                let disk = moment.crashed_keeping(keep);
                checker.check(&CheckRequest::new(&disk, key.promised, moment.at))
            };
            if matches!(answer, Ok(Verdict::Stopped) | Err(_)) {
                is_stopped.store(true, Ordering::Relaxed);
            }
            (key, answer)
        });
        for (key, answer) in answers {
            if let Some(verdict) = self.accept(answer) {
                self.results.insert(key, verdict);
            }
        }
    }

    fn accept(&mut self, answer: Result<Verdict, CheckError>) -> Option<Verdict> {
        match answer {
            Ok(Verdict::Stopped) => self.is_stopped = true,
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
        self.check_all(vec![(state, moment, predictor.keep(crash))]);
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
        self.suppression(moment, &failure)
            .is_none()
            .then_some(failure)
    }

    /// The same, unless the crash has a loss that is already known to fail by itself.
    pub fn new_failure_of(&mut self, moment: &ReplayedDisk, crash: &Crash) -> Option<Failure> {
        let failure = self.failure_of(moment, crash)?;
        (!self.has_harmful_loss(moment, &failure)).then_some(failure)
    }

    /// Checks a failing state again, and ends the search if it passes now.
    pub fn detect_flaky(&mut self, moment: &ReplayedDisk, failure: &Failure) {
        if !self.go_on() {
            return;
        }
        let disk = moment.crashed(&failure.crash);
        let answer = self.checker.check(&CheckRequest {
            is_repeat: true,
            ..CheckRequest::new(&disk, failure.state.promised, moment.at)
        });
        match self.accept(answer) {
            Some(Verdict::Pass) => self.fail(SearchError::Flaky(failure.message.clone())),
            Some(Verdict::Fail(message)) => {
                self.messages_vary |= !self.read_alike(&message, &failure.message);
            }
            Some(Verdict::Suppressed | Verdict::Stopped) | None => (),
        }
    }
}
