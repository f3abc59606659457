//! Tries the probes of `probes.rs`, and explains each failure before it goes on.

use std::collections::BTreeMap;
use std::io;

use super::lineup::{Lineup, LineupResult};
use super::places::syncs_for;
use super::probes::{Damage, Probe};
use super::run::Run;
use super::search::{Failure, Search};
use super::timeline::{Syncs, Timeline};

/// Before a failure of a probe is explained, so many checks may look for the end of the setup.
const SETUP_CHECKS_MAX: u64 = 16;

impl Run<'_, '_> {
    pub fn probe(&mut self) -> io::Result<()> {
        let first_acknowledged = self.search.acknowledged_moments().first().copied();
        // The setup only matters for crashes before the first acknowledgement.
        if first_acknowledged.is_none() {
            self.search.find_setup(&self.timelines.chosen, u64::MAX)?;
        }
        let start = first_acknowledged.unwrap_or(0);
        let probes = self
            .search
            .probes(start.max(self.search.options.safe_events));
        let mut left = &probes[..];
        self.search.progress.pass += 1;
        while !self.is_over() && self.search.go_on() {
            let (timeline, syncs) = (&self.timelines.chosen, syncs_for(&self.needs()));
            let result = self.search.try_probes(timeline, &syncs, left)?;
            let Some(failure) = result.failure else {
                break;
            };
            // The probe is tried again: the explained failure may have hidden another.
            left = &left[result.points - 1..];
            let failure = self.search.earliest(timeline, &syncs, &left[0], failure)?;
            self.search.find_setup(timeline, SETUP_CHECKS_MAX)?;
            self.explain(&failure)?;
        }
        Ok(())
    }
}

impl<'a> Search<'a> {
    fn try_probes(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        probes: &[Probe],
    ) -> io::Result<LineupResult> {
        let mut lineup = Lineup::new(timeline.profile, u64::MAX);
        let mut wanted: Vec<usize> = probes.iter().map(Probe::at).collect();
        wanted.sort_unstable();
        wanted.dedup();
        let moments = timeline.moments(syncs, &wanted)?;
        let moments: BTreeMap<_, _> = wanted.into_iter().zip(moments).collect();
        for probe in probes {
            let moment = &moments[&probe.at()];
            let mut predictor = moment.predictor();
            let mut choices = self.choices_of(probe.damage, &mut predictor);
            if self.excused.is_in_kill_window(moment.at) {
                choices.choices.clear();
            }
            let loses_all = probe.damage == Damage::Everything;
            self.line_up(&mut lineup, moment, predictor, choices, loses_all);
            if self.advance(&mut lineup).is_break() {
                break;
            }
        }
        Ok(self.conclude(lineup))
    }

    /// Moves a probe's failure to the first event of its series that fails. Less is unsynced there,
    /// so it is cheaper to explain, and the missing sync is added from there on.
    fn earliest(
        &mut self,
        timeline: &Timeline<'a>,
        syncs: &Syncs,
        probe: &Probe,
        mut failure: Failure,
    ) -> io::Result<Failure> {
        let (mut low, mut high) = (0, probe.index);
        while low < high && self.go_on() {
            // Most bugs show the first time.
            let index = if low == 0 {
                0
            } else {
                usize::midpoint(low, high)
            };
            let earlier = Probe {
                index,
                ..probe.clone()
            };
            match self.try_probes(timeline, syncs, &[earlier])?.failure {
                Some(earlier) => (failure, high) = (earlier, index),
                None => low = index + 1,
            }
        }
        Ok(failure)
    }
}
