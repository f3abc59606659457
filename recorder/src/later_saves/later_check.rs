//! Gives a written check the acknowledgements of a killed run and of the run after it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use afterimage_disk::explain::{self, CheckError, CheckRequest, Progress, StateChecker};

use super::rerun::{after_lines, executor_of};
use crate::capture::acks::AckTexts;
use crate::check::{Acks, Cache, Checker, Halt, NextRun, Trouble, first_word};
use crate::faults::moment;
use crate::recording::{Op, Recording};

/// The next run's lines, as indexes among those of both runs. A recovery may print lines of its own, which the
/// check does not know.
#[derive(Default)]
pub(super) struct LaterLines {
    pub acknowledgements: Vec<usize>,
    /// These follow a change of files, but begin like no line of the first run: with a new key, or as a recovery's line.
    pub unclear: Vec<usize>,
}

impl LaterLines {
    pub fn of(recording: &Recording, run: &NextRun) -> Self {
        let kinds = BTreeSet::from_iter(recording.printed().map(first_word));
        let is_known = |line: &str| kinds.contains(first_word(line));
        let printed = || {
            run.recording
                .printed()
                .enumerate()
                .skip(run.earlier_lines())
        };
        let are_given = AckTexts::of(recording).are_given();
        let has_only_new_keys = !printed().any(|(_, line)| is_known(line));
        let events = &run.recording.events[run.earlier_events..];
        let saves = events.split_inclusive(|event| event.op.is_print());
        let mut lines = LaterLines::default();
        // One save may be followed by several lines.
        let mut follows_change = false;
        for ((index, line), save) in printed().zip(saves) {
            follows_change |= save.iter().any(|event| changes_files(&event.op));
            if are_given || is_known(line) || (follows_change && has_only_new_keys) {
                lines.acknowledgements.push(index);
            } else if follows_change {
                lines.unclear.push(index);
            }
        }
        lines
    }
}

fn changes_files(op: &Op) -> bool {
    !matches!(
        op,
        Op::Print { .. }
            | Op::Sync { .. }
            | Op::SyncFailed { .. }
            | Op::SyncRange { .. }
            | Op::SyncDir { .. }
            | Op::SyncAll
    )
}

pub(super) struct LaterCheck<'a, 'c> {
    first: &'a Checker<'c>,
    run: &'a NextRun,
    earlier_lines: usize,
    /// The kill has prevented a line of the first run.
    has_interrupted_line: bool,
    /// The next run's acknowledgements, and their indexes among the lines of both runs.
    lines: Vec<Vec<u8>>,
    indexes: Vec<usize>,
    /// The next run's saves take the place of the first run's.
    starts_over: bool,
    /// The crash points at which the save of the next line has not begun.
    between_saves: Vec<RangeInclusive<usize>>,
    /// A state has passed only with a line that was not printed yet.
    has_read_ahead: AtomicBool,
}

/// The crash points from each acknowledgement of `run`, and from its start, up to the next change or acknowledgement.
fn between_saves(run: &NextRun, indexes: &[usize]) -> Vec<RangeInclusive<usize>> {
    let after_lines = after_lines(&run.recording);
    let ends = Vec::from_iter(indexes.iter().map(|index| after_lines[*index]));
    let starts = [run.earlier_events].into_iter().chain(ends.clone());
    let first_change = |(start, end): (usize, usize)| {
        let change = (start..end).find(|event| changes_files(&run.recording.events[*event].op));
        start..=change.unwrap_or(end - 1)
    };
    starts.zip(ends).map(first_change).collect()
}

impl<'a, 'c> LaterCheck<'a, 'c> {
    pub fn new(
        first: &'a Checker<'c>,
        recording: &Recording,
        run: &'a NextRun,
        indexes: Vec<usize>,
        starts_over: bool,
    ) -> Self {
        let all = run.recording.printed_bytes().into_iter().enumerate();
        let taken = all.filter(|(index, _)| indexes.binary_search(index).is_ok());
        LaterCheck {
            first,
            run,
            earlier_lines: run.earlier_lines(),
            has_interrupted_line: run.earlier_lines() < recording.printed().count(),
            lines: taken.map(|(_, bytes)| bytes).collect(),
            between_saves: between_saves(run, &indexes),
            indexes,
            starts_over,
            has_read_ahead: AtomicBool::new(false),
        }
    }

    pub fn has_read_ahead(&self) -> bool {
        self.has_read_ahead.load(Ordering::Relaxed)
    }

    fn is_saving(&self, events: usize) -> bool {
        let mut between = self.between_saves.iter();
        !between.any(|points| points.contains(&events))
    }

    /// The lines that a state may stand for, once both runs together have printed `count`. A save may have
    /// happened without its line, and a check that knows one run permits that only for the line that it expects
    /// next. A further line can also excuse a loss, as a deletion does. So it counts only once its save has begun.
    fn readings(&self, count: usize, is_saving: bool) -> Vec<Acks<'_>> {
        let first = count.min(self.earlier_lines);
        let later = &self.lines[..count - first];
        let mut readings = vec![Acks { first, later }];
        if first == self.earlier_lines {
            if self.has_interrupted_line {
                let first = first + 1;
                readings.push(Acks { first, later });
            }
            let with_next = self.lines.get(..=later.len()).filter(|_| is_saving);
            readings.extend(with_next.map(|later| Acks { first, later }));
            // Even then, the old data must stay until there is a new save.
            let own = self
                .lines
                .get(..later.len().max(1))
                .filter(|_| self.starts_over);
            readings.extend(own.map(|later| Acks { first: 0, later }));
        }
        readings
    }

    /// Whether the line that `acks` has in advance stands for a save: the check rejects it on the files from before
    /// that save. A line that only announces a deletion could excuse any loss.
    fn stands_for_save(&self, acks: Acks<'_>) -> Result<bool, Halt> {
        let (at, acks) = if acks.first > self.earlier_lines {
            let lines = after_lines(&self.run.recording);
            let last = self.earlier_lines.checked_sub(1);
            (last.map_or(0, |last| lines[last]), acks.first.into())
        } else {
            (*self.between_saves[acks.later.len() - 1].start(), acks)
        };
        let profile = self.first.explore.options.profile;
        let before = moment(&self.run.recording, profile, at).map_err(Trouble::Play)?;
        let seen = executor_of(self.first).observe(&before.disk, acks, Cache::Use)?;
        Ok(seen.verdict.is_err())
    }
}

impl StateChecker for LaterCheck<'_, '_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<explain::Verdict, CheckError> {
        let executor = executor_of(self.first);
        let verdict = self.first.with_integrity(request.acknowledged, |count| {
            let mut first_failure = None;
            for acks in self.readings(count, self.is_saving(request.events)) {
                let is_ahead = acks.first + acks.later.len() > count;
                let seen = executor.observe(request.disk, acks, Cache::of(request))?;
                match seen.verdict {
                    Ok(()) if is_ahead && !self.starts_over && !self.stands_for_save(acks)? => (),
                    Ok(()) => {
                        self.has_read_ahead.fetch_or(is_ahead, Ordering::Relaxed);
                        return Ok(Ok(()));
                    }
                    Err(failure) => drop(first_failure.get_or_insert(failure)),
                }
            }
            Ok(first_failure.map_or(Ok(()), Err))
        });
        Ok(self.first.conclude(request.disk, verdict)?)
    }

    fn acknowledged(&self, _events: usize, printed: usize) -> usize {
        printed.min(self.earlier_lines) + self.indexes.partition_point(|index| *index < printed)
    }

    fn context(&self, events: usize) -> u64 {
        self.is_saving(events).into()
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }

    fn go_on(&self, _progress: &Progress) -> bool {
        self.first.budget.has_time()
    }
}
