//! What a search has tested, and what it has left out. Whether a search was complete is decided
//! here and nowhere else.

use std::ops::Range;

use rangemap::RangeSet;
use serde::{Deserialize, Serialize};

/// What a gap in a search means for its verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapClass {
    /// A loss could not have been seen, however long the search ran. The test does not pass.
    Blind,
    /// A budget has ended, or chance has chosen the cases. The test passes, unless it must be complete.
    Sampled,
}

/// What a search has tested, on the chosen profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Coverage {
    /// How many acknowledgements the recording has.
    pub acknowledgements: u64,
    /// How many of them were followed by a checked power cut, before the next one.
    pub acknowledgements_tested: u64,
    /// How many different states that a power cut leaves were checked. What a kill leaves counts
    /// only where a power cut can lose nothing. Shards may count a state once each.
    pub power_cut_states: u64,
    /// Which states of the level were not checked, and why.
    pub left_out: Vec<String>,
    /// The entries of `left_out` that are [blind](GapClass::Blind); the others are sampled. `None`
    /// in a report of version 0.1, which has no classes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blind: Option<Vec<String>>,
    /// Like `left_out`, for the passes that go beyond the level or the profile: two losses at once, and
    /// what only POSIX permits. A search is complete without them.
    pub extras_left_out: Vec<String>,
    /// The tested acknowledgements, counted from 0. Several shards may test the same one.
    tested_ranges: Vec<Range<u64>>,
}

impl Default for Coverage {
    fn default() -> Self {
        Coverage {
            acknowledgements: 0,
            acknowledgements_tested: 0,
            power_cut_states: 0,
            left_out: Vec::new(),
            blind: Some(Vec::new()),
            extras_left_out: Vec::new(),
            tested_ranges: Vec::new(),
        }
    }
}

impl Coverage {
    pub(super) fn new(acknowledgements: usize, tested: impl Iterator<Item = usize>) -> Self {
        let mut coverage = Coverage {
            acknowledgements: acknowledgements as u64,
            ..Coverage::default()
        };
        coverage.add_tested(tested.map(|number| number as u64..number as u64 + 1));
        coverage
    }

    /// Whether every state of the level was checked, at every crash point of the shard. The
    /// exception is a crash point at which a reported kill fails already.
    pub fn is_complete(&self) -> bool {
        self.left_out.is_empty()
    }

    /// Whether the search ended before it had checked a power cut, or one after an acknowledgement
    /// if there are any. Then it means nothing that it found nothing.
    pub fn tested_nothing(&self) -> bool {
        let lacks_acknowledgement = self.acknowledgements > 0 && self.acknowledgements_tested == 0;
        // A complete shard may have no crash point after an acknowledgement: another one has.
        !self.is_complete() && (self.power_cut_states == 0 || lacks_acknowledgement)
    }

    /// Notes that something was not searched, which makes the search incomplete.
    pub fn leave_out(&mut self, class: GapClass, what: impl Into<String>) {
        let what = [what.into()];
        add_new(&mut self.left_out, &what);
        if class == GapClass::Blind {
            add_new(self.blind.get_or_insert_default(), &what);
        }
    }

    /// Each entry of `left_out` with its class. An entry without a class counts as blind.
    pub fn gaps(&self) -> impl Iterator<Item = (GapClass, &String)> {
        self.left_out.iter().map(|what| match &self.blind {
            Some(blind) if !blind.contains(what) => (GapClass::Sampled, what),
            _ => (GapClass::Blind, what),
        })
    }

    /// Adds the coverage of another shard of the same search.
    pub fn merge(&mut self, other: &Coverage) {
        self.acknowledgements = self.acknowledgements.max(other.acknowledgements);
        self.power_cut_states = self.power_cut_states.saturating_add(other.power_cut_states);
        self.add_tested(other.tested_ranges.iter().cloned());
        self.blind.get_or_insert_with(|| self.left_out.clone());
        for (class, what) in other.gaps() {
            self.leave_out(class, what);
        }
        add_new(&mut self.extras_left_out, &other.extras_left_out);
    }

    fn add_tested(&mut self, more: impl Iterator<Item = Range<u64>>) {
        let ranges = std::mem::take(&mut self.tested_ranges)
            .into_iter()
            .chain(more);
        // A report that was read from a file may have any numbers.
        let ranges = ranges.map(|range| range.start..range.end.min(self.acknowledgements));
        let tested: RangeSet<u64> = ranges.filter(|range| !range.is_empty()).collect();
        self.acknowledgements_tested = tested.iter().map(|range| range.end - range.start).sum();
        self.tested_ranges = tested.into_iter().collect();
    }
}

fn add_new(texts: &mut Vec<String>, more: &[String]) {
    for text in more {
        if !texts.contains(text) {
            texts.push(text.clone());
        }
    }
}
