//! Decides whether a whole history is linearizable.

use std::collections::BTreeMap;

use super::explain::{self, Explanation};
use super::history::History;
use super::search::GaveUp;
use super::semantics::Semantics;

/// The result of checking a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    Linearizable,
    /// Not linearizable. The explanation names a failing prefix, usually the shortest.
    Fails(Explanation),
    /// The search was given up: there were too many orders to try.
    Undecided {
        configurations: u64,
    },
}

/// Decides `history` with [`Semantics::strict`], as the simulator does.
pub fn check(history: &History) -> Judgement {
    check_with(history, &Semantics::strict())
}

/// Decides `history`, key by key: it has a linearization exactly if each key
/// has one (Herlihy and Wing, 1990: linearizability is local).
pub fn check_with(history: &History, semantics: &Semantics) -> Judgement {
    match failing_key(history, semantics) {
        Ok(None) => Judgement::Linearizable,
        Ok(Some((indexes, end))) => {
            Judgement::Fails(explain::explain(history, semantics, &indexes, end))
        }
        Err(GaveUp { configurations }) => Judgement::Undecided { configurations },
    }
}

/// For the key that fails earliest: the indexes of its operations, and the line of the history at
/// which it fails. `None` if all keys are linearizable.
fn failing_key(
    history: &History,
    semantics: &Semantics,
) -> Result<Option<(Vec<usize>, usize)>, GaveUp> {
    let mut keys: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, operation) in history.operations.iter().enumerate() {
        let key = operation.key.as_deref().unwrap_or("");
        keys.entry(key).or_default().push(at);
    }
    let mut first: Option<(Vec<usize>, usize)> = None;
    let mut gave_up = None;
    for operations in keys.into_values() {
        // Lines after the earliest failure so far need no search.
        let last_line = first.as_ref().map_or(usize::MAX, |(_, end)| *end);
        match explain::smallest_prefix(history, semantics, &operations, last_line) {
            Ok(None) => {}
            Ok(Some(end)) => first = Some((operations, end)),
            Err(error) => gave_up = Some(error),
        }
    }
    // One failing key decides the history, even if the search gave up on another.
    match (first, gave_up) {
        (None, Some(error)) => Err(error),
        (first, _) => Ok(first),
    }
}
