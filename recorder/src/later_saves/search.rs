//! Searches the crashes of a next run, with the code that searches those of the first.

use std::collections::BTreeSet;
use std::time::Duration;

use afterimage_disk::explain::Crash;
use afterimage_disk::recording::{Outline, role};

use super::Stop;
use crate::check::{Checker, NextRun, NextRunCheck};
use crate::omission::Omission;
use crate::recording::Recording;
use crate::recovery::{Continued, Recovery, SecondRun};

/// So many events of a next run are crashed even if they repeat those of the first.
const EVENTS_MIN: usize = 64;

/// The operations up to an acknowledgement or the exit, each as its kind and the [`role`] of its file.
type Save = Vec<(&'static str, String)>;

pub(super) struct NextRunSearch<'a, 'c> {
    checker: &'a Checker<'c>,
    /// Some lines with which the first run acknowledges a save.
    saving_lines: Vec<&'a str>,
    /// The saves of the first run.
    searched: BTreeSet<Save>,
}

impl<'a, 'c> NextRunSearch<'a, 'c> {
    pub fn new(checker: &'a Checker<'c>, first: &Recording, saving_lines: Vec<&'a str>) -> Self {
        NextRunSearch {
            checker,
            saving_lines,
            searched: saves(first, /* from */ 0)
                .into_iter()
                .map(|(save, _)| save)
                .collect(),
        }
    }

    /// Returns the run with its findings if it has any, and adds its gaps to `left_out`.
    pub fn search(
        &self,
        first: &Crash,
        run: &NextRun,
        until: Duration,
        left_out: &mut BTreeSet<Omission>,
    ) -> Result<Option<Recovery>, Stop> {
        let check = NextRunCheck::new(self.checker, run, &self.saving_lines, until)?;
        let check = check.ok_or(Stop::OutOfTime)?;
        let continued = Continued {
            run: SecondRun::Program,
            first: first.clone(),
            program_events: run.earlier_events,
            recording: run.recording.until(self.end_of_news(run)),
        };
        let searched = continued.search(self.checker.explore.options, &check)?;
        if searched.failed.is_none() {
            if searched.is_stopped {
                return Err(Stop::OutOfTime);
            }
            left_out.extend(searched.gaps);
        }
        Ok(searched.failed)
    }

    /// The number of events to search. A run that has recovered repeats the saves of the first, and would
    /// take as long each time. So the search ends one save after the last that is unlike all of those.
    fn end_of_news(&self, run: &NextRun) -> usize {
        let all = run.recording.events.len();
        let saves = saves(&run.recording, run.earlier_events);
        let last_new = saves
            .iter()
            .rposition(|(save, _)| !self.searched.contains(save));
        let end = saves.get(last_new.map_or(0, |index| index + 1));
        end.map_or(all, |(_, end)| *end)
            .max(run.earlier_events + EVENTS_MIN)
            .min(all)
    }
}

/// Each save from this event on, with the number of events at its end.
fn saves(recording: &Recording, from: usize) -> Vec<(Save, usize)> {
    let outline = Outline::of(recording);
    let (mut saves, mut save) = (Vec::new(), Save::new());
    for (index, event) in recording.events.iter().enumerate().skip(from) {
        save.push((event.op.kind(), role(&outline.steps[index].path)));
        if event.op.is_print() || index + 1 == recording.events.len() {
            // The number of writes depends on the data.
            save.dedup();
            saves.push((std::mem::take(&mut save), index + 1));
        }
    }
    saves
}
