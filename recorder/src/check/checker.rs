//! Gives a search its verdicts: asks the [`Oracle`], and applies `--integrity` and `--known`.
//!
//! A *state* is what one crash left on the disk. A [`Trouble`] means that checking itself does not
//! work, not that a state is bad.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{
    self, CheckError, CheckRequest, Progress, SearchError, StateChecker,
};

use super::compare::{Checking, Expected};
use super::executor::{Cache, Executor};
use super::observe::Observing;
use super::oracle::{Halt, Oracle};
use super::runner::Method;
use super::written::WrittenCheck;
use super::{Budget, SearchOptions, Trouble, Verdict};
use crate::lock;
use crate::recording::Recording;

pub(crate) struct Checker<'a> {
    pub oracle: Arc<dyn Oracle<'a> + 'a>,
    pub budget: &'a Budget<'a>,
    pub explore: &'a SearchOptions,
    recording: &'a Recording,
    /// How many failures were suppressed because they match a `--known` text.
    set_aside: AtomicU64,
    /// Those texts, by the hash of the state that has failed.
    matches: Mutex<BTreeMap<u64, BTreeSet<&'a String>>>,
}

/// The error that ended a search, if there was one.
pub(crate) fn trouble_in(error: Option<SearchError>) -> Result<(), Trouble> {
    match error {
        None => Ok(()),
        Some(SearchError::Flaky(message)) => Err(Trouble::Flaky(message)),
        Some(SearchError::Play(error)) => Err(Trouble::Play(error)),
        Some(SearchError::Check(error)) => {
            Err(*error.downcast().expect("`check` returns no other"))
        }
        Some(other) => Err(Trouble::Play(std::io::Error::other(other))),
    }
}

impl<'a> Checker<'a> {
    /// `expected`: the comparison that `checking` asks for, prepared for this recording.
    pub fn new(
        explore: &'a SearchOptions,
        checking: &'a Checking,
        expected: Option<Expected<'a>>,
        recording: &'a Recording,
        budget: &'a Budget<'a>,
    ) -> Result<Self, Trouble> {
        let oracle: Arc<dyn Oracle<'a>> = match expected {
            None => Arc::new(WrittenCheck {
                check: &explore.check,
                executor: Executor::of_check(&explore.check, explore, checking, recording, budget)?,
            }),
            Some(Expected::Observed(observer)) => {
                let method = Method::Observe(observer.clone());
                let executor = Executor::new(method, explore, checking, recording, budget)?;
                Arc::new(Observing::new(observer, executor))
            }
            Some(Expected::OldOrNew(rules)) => rules,
        };
        Ok(Checker {
            oracle,
            budget,
            explore,
            recording,
            set_aside: AtomicU64::new(0),
            matches: Mutex::default(),
        })
    }

    /// Tries the check on the files as the program left them.
    pub fn begin(&self, files: &SimFs) -> Result<(), Trouble> {
        let all = self.recording.printed().count();
        let verdict = || self.unless_known(files, self.of_oracle(files, all, Cache::Bypass)?);
        self.oracle.begin(files, &verdict)
    }

    /// Fails if no verdict so far can be trusted: the recording's bytes could not be read, or the
    /// sandbox has refused a check.
    pub fn verify(&self) -> Result<(), Trouble> {
        self.recording.verify_bytes().map_err(Trouble::Play)?;
        let executor = self.oracle.executor();
        executor.map_or(Ok(()), Executor::verify_sandbox)
    }

    pub fn set_aside(&self) -> u64 {
        self.set_aside.load(Ordering::Relaxed)
    }

    /// Whether a failure of this state is known. If so, it is counted.
    pub fn suppresses(&self, state: &SimFs, mentions: impl Fn(&str) -> bool) -> bool {
        let texts = Vec::from_iter(self.explore.known.iter().filter(|text| mentions(text)));
        if texts.is_empty() {
            return false;
        }
        self.set_aside.fetch_add(1, Ordering::Relaxed);
        let image = state.image_hash();
        lock(&self.matches).entry(image).or_default().extend(texts);
        true
    }

    /// Keeps only the matches of these states, so that they do not depend on what was checked ahead.
    pub fn keep_matches_of(&self, images: &BTreeSet<u64>) {
        let mut matches = lock(&self.matches);
        matches.retain(|image, _| images.contains(image));
        for image in images {
            // A resumed search does not check a state again, so any text may have matched.
            (matches.entry(*image)).or_insert_with(|| self.explore.known.iter().collect());
        }
    }

    /// The `--known` texts that have matched a failure.
    pub fn matched(&self) -> BTreeSet<String> {
        let matches = lock(&self.matches);
        matches.values().flatten().copied().cloned().collect()
    }

    pub fn slow_checks(&self) -> u64 {
        self.oracle.executor().map_or(0, Executor::slow_checks)
    }

    pub fn verdict(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, Trouble> {
        let interval = self.oracle.interval(request.acknowledged, request.events);
        self.conclude(
            request.disk,
            self.of_oracle(request.disk, interval, Cache::of(request)),
        )
    }

    /// Applies `--known` to a verdict on this state, and gives it the form that a search takes.
    pub fn conclude(
        &self,
        disk: &SimFs,
        verdict: Result<Verdict, Halt>,
    ) -> Result<explain::Verdict, Trouble> {
        Ok(
            match verdict.and_then(|verdict| self.unless_known(disk, verdict)) {
                Ok(Ok(())) => explain::Verdict::Pass,
                Ok(Err(failure)) => explain::Verdict::Fail(failure.message),
                Err(Halt::Known) => explain::Verdict::Suppressed,
                Err(Halt::Stopped) => explain::Verdict::Stopped,
                Err(Halt::Trouble(trouble)) => return Err(trouble),
            },
        )
    }

    fn of_oracle(&self, disk: &SimFs, interval: usize, cache: Cache) -> Result<Verdict, Halt> {
        self.with_integrity(interval, |interval| {
            self.oracle.check(disk, interval, cache)
        })
    }

    /// `--integrity` accepts a state that is right for fewer acknowledgements.
    pub fn with_integrity(
        &self,
        interval: usize,
        check: impl Fn(usize) -> Result<Verdict, Halt>,
    ) -> Result<Verdict, Halt> {
        let verdict = check(interval)?;
        for earlier in (0..interval).take_while(|_| verdict.is_err() && self.explore.integrity) {
            if !self.budget.has_time() {
                return Err(Halt::Stopped);
            }
            if check(earlier)?.is_ok() {
                return Ok(Ok(()));
            }
        }
        Ok(verdict)
    }

    fn unless_known(&self, disk: &SimFs, verdict: Verdict) -> Result<Verdict, Halt> {
        match verdict {
            // Slurm ends a job by signalling all its processes, so the signal may have killed the check.
            Err(failure) if !failure.is_timeout && self.budget.is_cancelled() => Err(Halt::Stopped),
            Err(failure) if self.suppresses(disk, |text| failure.mentions(text)) => {
                Err(Halt::Known)
            }
            verdict => Ok(verdict),
        }
    }
}

impl StateChecker for Checker<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, CheckError> {
        Ok(self.verdict(request)?)
    }

    fn context(&self, _events: usize) -> u64 {
        self.oracle.context()
    }

    fn go_on(&self, progress: &Progress) -> bool {
        self.budget.go_on(progress)
    }

    fn expect_second_search(&self) {
        self.budget.keep_time_for_fix();
    }

    fn may_reject_initial_files(&self) -> bool {
        self.oracle.may_reject_initial_files()
    }
}
