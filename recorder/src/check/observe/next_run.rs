//! Checks the crash states of a *next run*: the run of the program that follows a first crash.
//!
//! Such a run has marks like the first one, and they are compared in the same way. Only the time before
//! its first save is different: until then, the acknowledgements of the first run hold.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{self, CheckError, CheckRequest, Progress, StateChecker};

use super::diff::{closest_difference, lines_added};
use super::early::first_word;
use super::{LAST, Moment, NEXT, Observation, Observer};
use crate::check::executor::Cache;
use crate::check::oracle::Halt;
use crate::check::{Checker, Executor, Trouble, Verdict};
use crate::recording::Recording;

pub(crate) struct NextRun {
    /// After a kill, it begins with the events of the first run, whose unsynced changes are still unsynced.
    pub recording: Recording,
    /// The number of those events.
    pub earlier_events: usize,
    /// The number of acknowledgements before the first crash.
    pub acknowledged: usize,
}

impl NextRun {
    pub fn earlier_lines(&self) -> usize {
        let earlier = self.recording.events[..self.earlier_events].iter();
        earlier.filter(|event| event.op.is_print()).count()
    }
}

pub(crate) struct NextRunCheck<'a, 'c> {
    first: &'a Checker<'c>,
    executor: &'a Executor<'c>,
    observer: Observer<'a>,
    run: &'a NextRun,
    earlier_lines: usize,
    /// The index of the mark at which the run starts.
    start: usize,
    /// The number of lines before the first that acknowledges a save.
    greetings: usize,
    /// No check starts once the search has spent this time.
    until: Duration,
}

impl<'a, 'c> NextRunCheck<'a, 'c> {
    /// `saving`: lines that have acknowledged a save in the first run. `None` if the time is up.
    pub fn new(
        first: &'a Checker<'c>,
        run: &'a NextRun,
        saving: &[&str],
        until: Duration,
    ) -> Result<Option<Self>, Trouble> {
        let (Some(model), Some(executor)) = (first.oracle.observer(), first.oracle.executor())
        else {
            return Err(Trouble::Play(io::Error::other(
                "a next run needs an observer",
            )));
        };
        let restart = (run.earlier_events > 0).then_some(run.earlier_events);
        let observer = Observer::new(
            model.command,
            model.accepts_in_between,
            &run.recording,
            restart,
        );
        let earlier_lines = run.earlier_lines();
        let mut check = NextRunCheck {
            first,
            executor,
            observer: observer.map_err(Trouble::Play)?,
            run,
            earlier_lines,
            start: earlier_lines + usize::from(restart.is_some()),
            greetings: 0,
            until,
        };
        let greetings = crate::check::oracle::unless_halted(check.count_greetings(saving))?;
        Ok(greetings.map(|greetings| {
            check.greetings = greetings;
            check
        }))
    }

    /// A line that reads like a save counts even if it adds nothing: the program may have found the
    /// data in the page cache.
    fn count_greetings(&self, saving: &[&str]) -> Result<usize, Halt> {
        let words = BTreeSet::from_iter(saving.iter().map(|line| first_word(line)));
        let lines = self.run.recording.printed().skip(self.earlier_lines);
        let mut count = 0;
        for (line, mark) in lines.zip(&self.observer.marks[self.start + 1..]) {
            if words.contains(&first_word(line))
                || !self.has_only_recovered(&mark.disk, Cache::Use)?
            {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Whether the first crash itself could have left this data.
    fn has_only_recovered(&self, disk: &SimFs, cache: Cache) -> Result<bool, Halt> {
        Ok((self
            .first
            .oracle
            .check(disk, self.run.acknowledged, cache)?)
        .is_ok())
    }

    fn look(&self, mark: usize) -> Result<Observation, Halt> {
        let Moment { disk, seen, .. } = &self.observer.marks[mark];
        if let Some(known) = seen.get() {
            return Ok(known.clone());
        }
        let observed = self.executor.observe_in_time(disk, Cache::Use)?;
        Ok(seen.get_or_init(|| observed).clone())
    }

    /// `lines`: how many the next run has printed.
    fn verdict(&self, disk: &SimFs, lines: usize, cache: Cache) -> Result<Verdict, Halt> {
        let seen = self.executor.observe(disk, /* acknowledged */ 0, cache)?;
        if seen.timeout().is_some() {
            return Ok(seen.verdict);
        }
        let mark = self.start + lines;
        let is_recovery = lines <= self.greetings;
        let name_of_last = if lines == 0 {
            "before the next run"
        } else {
            LAST
        };
        let is_final = mark + 2 == self.observer.marks.len();
        let name_of_next = if is_final { "at the end" } else { NEXT };
        let marks = [
            (name_of_last, self.look(mark)?),
            (name_of_next, self.look(mark + 1)?),
        ];
        if seen.verdict.is_ok() && marks.iter().any(|(_, expected)| *expected == seen)
            || is_recovery && self.has_only_recovered(disk, Cache::Use)?
            || self.is_in_between(&seen, mark, is_recovery)?
            || self.first.explore.integrity && self.is_earlier(disk, &seen, mark)?
        {
            return Ok(Ok(()));
        }
        Ok(seen
            .verdict
            .clone()
            .and_then(|()| Err(closest_difference(&marks, &seen))))
    }

    /// A recovery may commit a record of its own before the first save, so a state that the run passes
    /// through then is right if it lacks nothing.
    fn is_in_between(
        &self,
        seen: &Observation,
        mark: usize,
        is_recovery: bool,
    ) -> Result<bool, Halt> {
        let lacks_nothing = lines_added(seen, &self.look(self.start)?) == 0;
        if seen.verdict.is_err()
            || !(self.observer.accepts_in_between || is_recovery && lacks_nothing)
        {
            return Ok(false);
        }
        for state in self.observer.states_after(mark).map_err(Trouble::Play)? {
            if self.executor.observe_in_time(&state.disk, Cache::Use)? == *seen {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the state is right for fewer acknowledgements, of either run.
    fn is_earlier(&self, disk: &SimFs, seen: &Observation, mark: usize) -> Result<bool, Halt> {
        for earlier in self.start..mark {
            if self.look(earlier)? == *seen
                || self.is_in_between(seen, earlier, earlier == self.start)?
            {
                return Ok(true);
            }
        }
        for acknowledged in 0..=self.run.acknowledged {
            if self
                .first
                .oracle
                .check(disk, acknowledged, Cache::Use)?
                .is_ok()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl StateChecker for NextRunCheck<'_, '_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, CheckError> {
        let verdict = self.verdict(request.disk, request.acknowledged, Cache::of(request));
        Ok(self.first.conclude(request.disk, verdict)?)
    }

    fn acknowledged(&self, _events: usize, printed: usize) -> usize {
        printed.saturating_sub(self.earlier_lines)
    }

    fn go_on(&self, progress: &Progress) -> bool {
        let budget = self.first.budget;
        budget.has_time()
            && (progress.explaining || progress.findings > 0 || budget.spent() < self.until)
    }
}
