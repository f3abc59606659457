//! How long a machine is down between a crash and the restart.

use std::time::Duration;

use super::schedule::{NS_PER_S, USUAL_DOWNTIME_NS};
use crate::numbers::plural;

/// Each outlasts some common timeout, or changes a name that is made of the time.
const STEPS_S: [u64; 4] = [2, 90, 3600, 25 * 3600];

/// The downtimes that an exploration tries, in nanoseconds and ascending.
pub(super) struct Downtimes(Vec<u64>);

impl Downtimes {
    pub fn within([min_ns, max_ns]: [u64; 2]) -> Self {
        let steps = STEPS_S.map(|seconds| (seconds * NS_PER_S).clamp(min_ns, max_ns));
        let mut all = [&[min_ns], &steps[..], &[max_ns]].concat();
        all.dedup();
        Downtimes(all)
    }

    pub fn all(&self) -> &[u64] {
        &self.0
    }

    pub fn bounds(&self) -> [u64; 2] {
        [self.0[0], self.0[self.0.len() - 1]]
    }

    /// The nearest to the downtime that a replay key need not name.
    pub fn usual(&self) -> u64 {
        let [min_ns, max_ns] = self.bounds();
        USUAL_DOWNTIME_NS.clamp(min_ns, max_ns)
    }

    pub fn draw(&self, random: u64) -> u64 {
        self.0[(random % self.0.len() as u64) as usize]
    }
}

/// Such as `90 seconds` or `3 days`.
pub(super) fn in_words(ns: u64) -> String {
    let units = [
        (86_400, "day"),
        (3600, "hour"),
        (60, "minute"),
        (1, "second"),
    ];
    let mut units = units.into_iter().map(|(s, name)| (s * NS_PER_S, name));
    match units.find(|(unit_ns, _)| ns.is_multiple_of(*unit_ns)) {
        _ if ns == 0 => "0 seconds".to_owned(),
        Some((unit_ns, name)) => plural(ns / unit_ns, name),
        None => format!("{:?}", Duration::from_nanos(ns)),
    }
}
