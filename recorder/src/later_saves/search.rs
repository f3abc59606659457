//! Searches the crashes of a next run, with the code that searches those of the first.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use afterimage_disk::explain::{CrashSpec, StateChecker};
use afterimage_disk::recording::{Outline, role};

use super::Stop;
use crate::check::{Checker, NextRun, NextRunCheck, UnreadWrites};
use crate::omission::Omission;
use crate::recovery::{Continued, Recovery, SecondRun};

/// Returns the run with its findings if it has any, and adds its gaps to `left_out`. `saving_lines`: the
/// indexes of the first run's lines, from its first save to its last.
pub(super) fn search_next_run(
    checker: &Checker<'_>,
    first: &CrashSpec,
    run: &NextRun,
    saves: NewSaves,
    saving_lines: Range<usize>,
    until: Duration,
    left_out: &mut BTreeSet<Omission>,
) -> Result<Option<Recovery>, Stop> {
    let check = NextRunCheck::new(checker, run, saving_lines, until)?.ok_or(Stop::OutOfTime)?;
    search_saves(checker, first, run, saves, &check, left_out)
}

/// The same with any check.
pub(super) fn search_saves(
    checker: &Checker<'_>,
    first: &CrashSpec,
    run: &NextRun,
    saves: NewSaves,
    check: &dyn StateChecker,
    left_out: &mut BTreeSet<Omission>,
) -> Result<Option<Recovery>, Stop> {
    let unread = UnreadWrites::of(checker, &run.recording, run.earlier_events)?;
    for events in saves.events {
        let continued = Continued {
            run: SecondRun::Program,
            first: first.clone(),
            program_events: run.earlier_events,
            recording: run.recording.until(events.end),
        };
        let searched = continued.search(events.start, checker.explore.options, check, &unread)?;
        if searched.failed.is_some() {
            return Ok(searched.failed);
        } else if searched.is_stopped {
            return Err(Stop::OutOfTime);
        }
        left_out.extend(searched.gaps);
    }
    Ok(None)
}

/// The events to crash. A *save* is the operations up to an acknowledgement or the exit. The first of each
/// kind meets what the crash has left, and those that repeat it would take as long as the first search again.
pub(super) struct NewSaves {
    events: Vec<Range<usize>>,
    pub has_repeats: bool,
}

impl NewSaves {
    pub fn of(run: &NextRun) -> Self {
        let mut has_repeats = false;
        let (events, outline) = (&run.recording.events, Outline::of(&run.recording));
        let mut kinds = BTreeSet::new();
        let mut ranges: Vec<Range<usize>> = Vec::new();
        let mut end = run.earlier_events;
        for of_save in events[run.earlier_events..].split_inclusive(|event| event.op.is_print()) {
            let start = end;
            end += of_save.len();
            let operation =
                |event: usize| (events[event].op.kind(), role(&outline.steps[event].path));
            let mut save = Vec::from_iter((start..end).map(operation));
            // The number of writes depends on the data.
            save.dedup();
            // A line alone is cheap, and may promise what the crash has left unsynced.
            if !kinds.insert(save) && of_save.len() > 1 {
                has_repeats = true;
                continue;
            }
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        NewSaves {
            events: ranges,
            has_repeats,
        }
    }
}
