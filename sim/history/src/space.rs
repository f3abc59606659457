//! The state space of the linearizability search for one key: each value that an operation saw gets
//! a number, its *state*. Time is counted in *rounds*; in each, one operation returns. Once no
//! later operation can see a value, its state merges into `OTHER`, which shrinks the search.

use std::collections::BTreeMap;
use std::ops::Range;

use super::trie::Trie;

/// A value that an operation saw or compared with, or [`OTHER`].
pub(super) type State = u32;

/// Stands for all values that no later operation can tell apart.
pub(super) const OTHER: State = u32::MAX;

#[derive(Debug)]
pub(super) struct Space {
    values: Values,
    /// For each state, the last round in which it differs from [`OTHER`].
    matters_until: Vec<usize>,
    pub initial: State,
}

#[derive(Debug)]
enum Values {
    /// Without appends, each distinct value is one state.
    Flat(BTreeMap<String, State>),
    /// With appends, a state is a prefix of a value that was read.
    Trie(Trie),
}

impl Space {
    /// `seen`: each observed value, with the last round in which it is needed. `appends`: whether
    /// the history has append operations.
    pub fn new<'a>(
        initial: &str,
        appends: bool,
        seen: impl Iterator<Item = (&'a str, usize)>,
    ) -> Self {
        let mut matters_until: Vec<usize> = Vec::new();
        let values = if appends {
            let mut trie = Trie::new();
            matters_until.push(0); // for the root, the empty string
            for (value, last_round) in seen {
                extend_to(&mut matters_until, trie.insert(value), last_round);
            }
            // Seeing a value also needs its prefixes. A parent has a lower number than its child.
            for node in (1..trie.len()).rev() {
                let parent = trie.parent(node as u32) as usize;
                matters_until[parent] = matters_until[parent].max(matters_until[node]);
            }
            Values::Trie(trie)
        } else {
            let mut numbers = BTreeMap::new();
            for (value, last_round) in seen {
                let next = numbers.len() as State;
                let state = *numbers.entry(value.to_owned()).or_insert(next);
                extend_to(&mut matters_until, state, last_round);
            }
            Values::Flat(numbers)
        };
        let mut space = Space {
            values,
            matters_until,
            initial: OTHER,
        };
        space.initial = space.find(initial);
        space
    }

    /// The state that holds this value.
    pub fn find(&self, value: &str) -> State {
        match &self.values {
            Values::Flat(numbers) => numbers.get(value).copied().unwrap_or(OTHER),
            Values::Trie(trie) => trie.walk(0, value).unwrap_or(OTHER),
        }
    }

    pub fn append(&self, state: State, value: &str) -> State {
        match &self.values {
            Values::Trie(trie) if state != OTHER => trie.walk(state, value).unwrap_or(OTHER),
            _ => OTHER,
        }
    }

    /// Keeps `state` distinct from [`OTHER`] up to `last_round` at least.
    pub fn keep(&mut self, state: State, last_round: usize) {
        extend_to(&mut self.matters_until, state, last_round);
    }

    /// `state` if it still matters in this round, or else [`OTHER`].
    pub fn as_of(&self, state: State, round: usize) -> State {
        match self.matters_until.get(state as usize) {
            Some(last_round) if *last_round >= round => state,
            _ => OTHER,
        }
    }

    pub fn len(&self) -> usize {
        self.matters_until.len()
    }

    /// Intervals that tell whether one state is a prefix of another: see [`Trie::ranges`].
    pub fn ranges(&self) -> Option<Vec<Range<u32>>> {
        match &self.values {
            Values::Trie(trie) => Some(trie.ranges()),
            Values::Flat(_) => None,
        }
    }
}

fn extend_to(matters_until: &mut Vec<usize>, state: State, last_round: usize) {
    let at = state as usize;
    matters_until.resize(matters_until.len().max(at + 1), 0);
    matters_until[at] = matters_until[at].max(last_round);
}
