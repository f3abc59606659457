//! The simulator's events and the programs' lines as one trace. The lines are numbered after all events.

use std::collections::BTreeMap;

use afterimage_sim::report::RunReport;
use afterimage_sim::walkthrough::{TraceLine, Walkthrough};

use crate::model::{LineKind, OldestLoss, ProgramLine, ProgramOutcome, ProgramTrace};

pub(super) struct WholeTrace<'a> {
    pub walkthrough: &'a Walkthrough,
    pub events: &'a [TraceLine],
    /// The number of early events that a long run has dropped.
    omitted: u64,
    pub programs: &'a ProgramTrace,
    pub oldest_losses: &'a [OldestLoss],
}

impl<'a> WholeTrace<'a> {
    /// `None` if the run has kept no trace.
    pub fn of(outcome: &'a RunReport) -> Option<Self> {
        let walkthrough = outcome.walkthrough.as_ref()?;
        Some(WholeTrace {
            walkthrough,
            events: &walkthrough.events,
            omitted: outcome.omitted_events(),
            programs: &outcome.programs().trace,
            oldest_losses: &outcome.programs().oldest_losses,
        })
    }

    /// The time of an event or a line, and its order within that time.
    pub fn moment(&self, at: usize) -> (u64, u64) {
        let Some(index) = at.checked_sub(self.events.len()) else {
            return (
                self.events[at].record.time_us,
                2 * (self.omitted + at as u64) + 1,
            );
        };
        let (events_before, line) = &self.programs.lines[index];
        (line.time_us, 2 * events_before)
    }

    /// The entries of the history by their line in it, each with its number in a story.
    pub fn history_lines(&self) -> BTreeMap<usize, (usize, &ProgramLine)> {
        let lines = (self.events.len()..).zip(&self.programs.lines);
        let entries = lines.filter_map(|(at, (_, entry))| match entry.kind {
            LineKind::History { line, .. } => Some((line, (at, entry))),
            _ => None,
        });
        entries.collect()
    }
}
