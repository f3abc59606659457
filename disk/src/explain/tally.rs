//! Counts what the walks on one profile have checked.

use std::collections::BTreeSet;

use super::coverage::{Coverage, GapClass};
use super::crash::{CrashSpec, StateKey};
use super::lineup::Candidate;
use super::setup::Suppression;

#[derive(Default)]
pub(super) struct Tally {
    power_cuts: BTreeSet<StateKey>,
    /// The acknowledgements that were followed by one of these, counted from 0.
    acknowledgements: BTreeSet<usize>,
    /// The states that passed, if the caller wants them, and the crashes of the first ones.
    passed: BTreeSet<StateKey>,
    sound: Vec<(CrashSpec, usize)>,
    suppressed: BTreeSet<StateKey>,
    has_undecided: bool,
    /// While a proof is under way: its states.
    pub proving: Option<BTreeSet<StateKey>>,
}

impl Tally {
    pub fn suppress(&mut self, state: StateKey, why: Suppression) {
        self.suppressed.insert(state);
        self.has_undecided |= why == Suppression::Undecided;
    }

    /// `max`: see [`Options::sound_max`](super::Options::sound_max).
    pub fn count(&mut self, state: &Candidate, has_passed: bool, max: usize) {
        let key = state.key;
        if let Some(states) = &mut self.proving {
            states.insert(key);
        }
        if state.is_power_cut {
            self.power_cuts.insert(key);
            let latest = state.moment().promised.checked_sub(1);
            self.acknowledgements.extend(latest);
        }
        if has_passed && max > 0 && self.passed.insert(key) && self.sound.len() < max {
            self.sound.push((state.crash(), key.promised));
        }
    }

    /// The coverage, the crashes that passed, and the number of suppressed states.
    pub fn finish(self, acknowledgements: usize) -> (Coverage, Vec<(CrashSpec, usize)>, u64) {
        let mut coverage = Coverage::new(acknowledgements, self.acknowledgements.into_iter());
        coverage.power_cut_states = self.power_cuts.len() as u64;
        if self.has_undecided {
            coverage.leave_out(
                GapClass::Blind,
                "crashes while the files are first written: the check fails on them, but also on \
                 the files from before the start; make it accept those",
            );
        }
        if self.passed.len() > self.sound.len() {
            let max = self.sound.len();
            coverage.leave_out(
                GapClass::Sampled,
                format!("second crashes after all but {max} states"),
            );
        }
        (coverage, self.sound, self.suppressed.len() as u64)
    }
}
