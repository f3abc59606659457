//! Finds out what the restart after a fault has to save, if no written check says so.
//!
//! The restart's own states can't show that: a record that it appends to half a line is missing
//! from all of them. So it is compared with *controls*, in which the program starts on files that a
//! run without the fault has left just before the failed save, or just after it.

use std::collections::{BTreeMap, BTreeSet};

use super::baseline::Baseline;
use super::checks::{Checks, after_acks};
use super::launch::FaultRun;
use super::saves::{Point, Saved, Saves};
use super::scan::sampled;
use super::{Stop, Tally};
use crate::check::{View, Viewer};
use crate::recording::Recording;
use crate::run::Run;

/// The files on which a control starts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Initial,
    /// Those of a run that was killed after this many events, the last of which is an acknowledgement.
    Killed(usize),
    Finished,
}

pub(super) struct Restarts<'a> {
    baseline: &'a Baseline<'a>,
    viewer: &'a Viewer,
    /// `None` if the program does not work from that origin.
    controls: BTreeMap<Origin, Option<Saves>>,
}

impl<'a> Restarts<'a> {
    /// `None` if the check is no comparison.
    pub fn new(baseline: &'a Baseline<'a>) -> Option<Self> {
        Some(Restarts {
            baseline,
            viewer: baseline.viewer.as_ref()?,
            controls: BTreeMap::new(),
        })
    }

    /// `None` unless the process ends as usual.
    pub fn saves(
        &self,
        recording: &Recording,
        process: Option<&Run>,
        checks: &Checks<'_>,
    ) -> Result<Option<Saves>, Stop> {
        let Some(Run { events, .. }) = process.filter(|it| self.baseline.succeeds(it)) else {
            return Ok(None);
        };
        let acks = after_acks(recording, events.clone());
        let mut chosen = sampled(Vec::from_iter(0..acks.len()));
        // To old-or-new, a printed line is no acknowledgement.
        chosen.retain(|_| self.baseline.launcher.checks_restarts());
        let mut wanted = vec![events.start];
        wanted.extend(chosen.iter().map(|line| acks[*line]).chain([events.end]));
        let mut points = Vec::new();
        for moment in checks.moments(wanted)? {
            let moment = moment?;
            let view = self.viewer.view(&checks.checker, &moment.disk)?;
            let (at, view) = (moment.at, view.ok_or(Stop::Stopped)?);
            points.push(Point { at, view });
        }
        let earlier = after_acks(recording, 0..events.start).len();
        Ok(Some(Saves {
            after: "fault",
            lines: self.viewer.printed_by(recording)[earlier..][..acks.len()].to_vec(),
            start: points.remove(0).view,
            end: points.pop().expect("the end is wanted"),
            acknowledged: chosen.into_iter().zip(points).collect(),
        }))
    }

    /// `saves`: those of the run's restart. It is right if it does what any of the controls does.
    pub fn compare(&mut self, run: &FaultRun, saves: &Saves) -> Result<Saved, Stop> {
        let mut lost = None;
        for (origin, is_adjacent) in self.origins(run, &saves.start) {
            if !self.controls.contains_key(&origin) {
                self.controls
                    .insert(origin, self.control(origin, self.baseline.clean)?);
            }
            let control = self.controls[&origin].as_ref();
            let control = control.filter(|it| is_adjacent || it.start.has_data_of(&saves.start));
            match control.map(|control| saves.compared_with(control)) {
                Some(Saved::Alike) => return Ok(Saved::Alike),
                Some(loss @ Saved::Lost { .. }) => lost = lost.or(Some((origin, loss))),
                Some(Saved::Unknown) | None => (),
            }
        }
        let Some((origin, loss)) = lost else {
            return Ok(Saved::Unknown);
        };
        // A second run may save the time of day, even if the first one does not.
        let again = match origin {
            Origin::Finished => self.control(origin, &self.baseline.launcher.twice(None)?)?,
            _ => self.control(origin, self.baseline.clean)?,
        };
        let both = again.as_ref().zip(self.controls[&origin].as_ref());
        let repeats = both.is_some_and(|(one, other)| one.compared_with(other) == Saved::Alike);
        Ok(if repeats { loss } else { Saved::Unknown })
    }

    /// The controls for this run, the cheapest first, and whether each borders on the failed save.
    fn origins(&self, run: &FaultRun, start: &View) -> Vec<(Origin, bool)> {
        if matches!(start, View::Files { .. }) {
            return vec![(Origin::Initial, true), (Origin::Finished, true)];
        }
        let clean = self.baseline.clean;
        let acks = after_acks(&clean.recording, clean.first.events.clone());
        let first_lines = |of: &FaultRun| {
            let count = after_acks(&of.recording, of.first.events.clone()).len();
            self.viewer
                .printed_by(&of.recording)
                .into_iter()
                .take(count)
        };
        let usual = BTreeSet::from_iter(first_lines(clean));
        let done = first_lines(run).filter(|line| usual.contains(line)).count();
        let mut origins = vec![
            (Origin::Initial, done == 0),
            (Origin::Finished, done + 1 >= acks.len()),
        ];
        let around = acks.iter().take(done + 1).skip(done.saturating_sub(1));
        origins.extend(around.map(|events| (Origin::Killed(*events), true)));
        origins
    }

    /// `whole`: a run without a fault or a kill.
    fn control(&self, origin: Origin, whole: &FaultRun) -> Result<Option<Saves>, Stop> {
        let run = match origin {
            Origin::Killed(events) => &self.baseline.launcher.twice(Some(events))?,
            Origin::Initial | Origin::Finished => whole,
        };
        let process = match origin {
            Origin::Initial => Some(&run.first),
            Origin::Killed(_) | Origin::Finished => run.restart.as_ref(),
        };
        let (recording, tally) = (&run.recording, &mut Tally::default());
        let saves = self
            .baseline
            .with_checker(recording, Some(run), tally, |checks| {
                self.saves(recording, process, checks)
            })?;
        // The kill may have left the same stale lock as the fault.
        Ok(saves.filter(|it| !run.first.killed || it.changes_data()))
    }
}
