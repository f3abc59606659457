//! Checks the crash states of a *next run*: the run of the program that follows a first crash.
//!
//! Such a run has marks like the first one, and they are compared in the same way. Only the time before
//! its first save is different: until then, the acknowledgements of the first run hold.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::time::Duration;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{self, CheckError, CheckRequest, Progress, StateChecker};

use super::diff::{added_lines, closest_difference, lines_added};
use super::kinds::Kinds;
use super::{LAST, Moment, NEXT, Observation, Observer};
use crate::capture::acks::AckTexts;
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
    /// The files at the last acknowledgement before the first crash, and at the one after it.
    around_crash: [&'a SimFs; 2],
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
    /// `saving`: the indexes of the first run's lines, from its first save to its last. `None` if the time is up.
    pub fn new(
        first: &'a Checker<'c>,
        run: &'a NextRun,
        saving: Range<usize>,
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
            around_crash: [0, 1].map(|more| model.reference_state(run.acknowledged + more)),
            run,
            earlier_lines,
            start: earlier_lines + usize::from(restart.is_some()),
            greetings: 0,
            until,
        };
        let greetings =
            crate::check::oracle::unless_halted(check.count_greetings(model.recording, saving))?;
        Ok(greetings.map(|greetings| {
            check.greetings = greetings;
            check
        }))
    }

    /// A line that reads like a save counts even if it adds nothing: the program may have found the
    /// data in the page cache. But the first run's own greetings may read like that too.
    fn count_greetings(&self, first: &Recording, saving: Range<usize>) -> Result<usize, Halt> {
        // The first run's lines stand for no data, so those of this run excuse no loss.
        if saving.is_empty() && first.printed().next().is_some() {
            return Ok(self.run.recording.printed().count() - self.earlier_lines);
        }
        if AckTexts::of(first).are_given() {
            return Ok(0);
        }
        let of_first = Vec::from_iter(first.printed());
        let kinds = Kinds::of(&of_first);
        let of_saves =
            BTreeSet::from_iter(of_first[saving.clone()].iter().map(|line| kinds.kind(line)));
        let lines = Vec::from_iter(self.run.recording.printed().skip(self.earlier_lines));
        let is_save = |index: &usize| {
            let kind = kinds.kind(lines[*index]);
            of_saves.contains(&kind)
                && !(*index < saving.start && kinds.kind(of_first[*index]) == kind)
        };
        if let Some(first_save) = (0..lines.len()).find(is_save) {
            return Ok(first_save);
        }
        for (index, mark) in self.observer.marks[self.start + 1..][..lines.len()]
            .iter()
            .enumerate()
        {
            if !self.has_only_recovered(&mark.disk, Cache::Use)? {
                return Ok(index);
            }
        }
        Ok(lines.len())
    }

    /// The data at a mark, if the run is right to have it there. At a greeting it is not, if data has only
    /// vanished, or has vanished and is back at the exit.
    fn reference(&self, mark: usize) -> Result<Observation, Halt> {
        let (seen, start) = (self.look(mark)?, self.look(self.start)?);
        if mark > self.start + self.greetings {
            return Ok(seen);
        }
        let end = self.look(self.observer.marks.len() - 1)?;
        let (vanished, back) = (added_lines(&seen, &start), added_lines(&seen, &end));
        let is_loss = !vanished.is_empty() && lines_added(&start, &seen) == 0
            || vanished.iter().any(|line| back.contains(line));
        Ok(if is_loss { start } else { seen })
    }

    /// Whether the state lacks only the save that the kill has interrupted. Nobody has acknowledged that one,
    /// unless the next run does so in place of a save of its own.
    fn undoes_interrupted_save(
        &self,
        seen: &Observation,
        expected: &Observation,
    ) -> Result<bool, Halt> {
        let start = self.look(self.start)?;
        if self.run.earlier_events == 0 || seen.verdict.is_err() || *expected == start {
            return Ok(false);
        }
        let [before, after] = self
            .around_crash
            .map(|disk| self.executor.observe_in_time(disk, Cache::Use));
        let (before, after) = (before?, after?);
        let change =
            |old, new| [added_lines(old, new), added_lines(new, old)].map(BTreeSet::from_iter);
        let save = change(&before, &after);
        Ok(after == start
            && save.iter().any(|lines| !lines.is_empty())
            && change(seen, expected) == save)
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
            (name_of_last, self.reference(mark)?),
            (name_of_next, self.reference(mark + 1)?),
        ];
        if seen.verdict.is_ok() && marks.iter().any(|(_, expected)| *expected == seen)
            || is_recovery && self.has_only_recovered(disk, Cache::Use)?
            || self.undoes_interrupted_save(&seen, &marks[0].1)?
            || self.undoes_interrupted_save(&seen, &marks[1].1)?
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
