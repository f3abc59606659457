//! What a stopped search hands to the next one. A search is deterministic, so the next one takes
//! the same path, and gets to the same point without running the checks that have passed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Progress;
use super::checker::Verdict;
use super::crash::StateKey;

/// The states of one recording that one checker has accepted. They hold at any level and on any
/// profile. Failures are not kept, so a report quotes only checks that its own search has run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    passed: BTreeSet<StateKey>,
    suppressed: BTreeSet<StateKey>,
    /// How far the search had come.
    checks: u64,
    states: u64,
}

impl Checkpoint {
    /// How many verdicts it has.
    pub fn verdicts(&self) -> u64 {
        (self.passed.len() + self.suppressed.len()) as u64
    }

    /// Whether a resumed search has come as far as the one that was stopped.
    pub fn is_reached(&self, progress: &Progress) -> bool {
        progress.checks >= self.checks && progress.states >= self.states
    }

    pub(super) fn verdict(&self, key: &StateKey) -> Option<Verdict> {
        let passed = self.passed.contains(key).then_some(Verdict::Pass);
        passed.or_else(|| self.suppressed.contains(key).then_some(Verdict::Suppressed))
    }

    pub(super) fn with(&self, results: &BTreeMap<StateKey, Verdict>, progress: Progress) -> Self {
        let mut checkpoint = Checkpoint {
            checks: progress.checks,
            states: progress.states,
            ..self.clone()
        };
        for (key, verdict) in results {
            match verdict {
                Verdict::Pass => checkpoint.passed.insert(*key),
                Verdict::Suppressed => checkpoint.suppressed.insert(*key),
                Verdict::Fail(_) | Verdict::Stopped => false,
            };
        }
        checkpoint
    }
}
