//! Tells whether a run has put the threads' conflicting accesses into a new order. Only such a run is
//! worth further switches: most schedules merely repeat another one with other step numbers.

use std::collections::{BTreeMap, BTreeSet};

use crate::explore::own::launcher::{Access, SwitchPoint};
use crate::rng::hash;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Novelty {
    /// Two places in the code have met for the first time.
    NewPair,
    /// Known pairs have occurred together for the first time.
    NewCombination,
    Known,
}

#[derive(Default)]
pub(super) struct Orders {
    pairs: BTreeSet<u64>,
    combinations: BTreeSet<u64>,
}

impl Orders {
    /// `digest`: that of the run's file calls.
    pub fn add(&mut self, points: &[SwitchPoint], digest: u64) -> Novelty {
        let pairs = pairs_of(points);
        let combination = hash(&Vec::from_iter(pairs.iter().copied().chain([digest])));
        let known_pairs = self.pairs.len();
        self.pairs.extend(pairs);
        if !self.combinations.insert(combination) {
            Novelty::Known
        } else if self.pairs.len() > known_pairs {
            Novelty::NewPair
        } else {
            Novelty::NewCombination
        }
    }
}

/// For each atomic that directly follows one of another thread on the same word, a hash of both places.
fn pairs_of(points: &[SwitchPoint]) -> BTreeSet<u64> {
    let mut pending = BTreeMap::<u32, &SwitchPoint>::new();
    let mut latest = BTreeMap::<u64, &SwitchPoint>::new();
    let mut pairs = BTreeSet::new();
    for point in points {
        // A thread may give way at a point, so its access has happened only by its next one.
        if let Some(done) = pending.insert(point.thread, point)
            && !done.is_call()
            && let Some(before) = latest.insert(done.address, done)
            && before.thread != done.thread
            && [before.access, done.access] != [Access::Reads; 2]
        {
            pairs.insert(hash(&[before.context, done.context]));
        }
    }
    pairs
}
