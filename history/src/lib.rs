#![doc = include_str!("../README.md")]
//!
//! [`HistoryFile::read`] reads a history, and [`check_with`] decides it.
//!
//! An order of the operations that shows this is a *linearization*. The search builds one operation
//! by operation; a partial result is a *configuration*. An operation is *unknown* if its client
//! never learned the outcome: it may take effect at any later time, or never.
//!
//! The search is Wing and Gong's with Lowe's two improvements: an operation is placed as late as
//! possible ("just-in-time"), and no configuration is looked at twice (`config.rs`). `search.rs`
//! describes what else keeps the search short.

mod collection;
mod config;
mod counts;
mod explain;
mod history;
mod lines;
mod live;
mod lookahead;
mod numbers;
mod parse;
mod problem;
mod read;
mod search;
mod semantics;
mod space;
mod transactions;
mod trie;
mod unwritten;

/// What the other crates of this workspace need. It is outside of the promise of compatibility.
#[doc(hidden)]
pub mod __private {
    pub use crate::collection::{Collection, CollectionHistory, CollectionVerdict};
    pub use crate::live::{
        DataModel, LiveEntry, LiveHistory, ModelName, Operations, is_invocation,
    };
    pub use crate::transactions::{
        Anomaly, AnomalyKind, Isolation, IsolationVerdict, TransactionHistory,
    };
}

use std::collections::{BTreeMap, BTreeSet};

pub use explain::Explanation;
pub use history::{Call, Done, History, Model, Operation};
pub use parse::{InputError, Wrong};
use problem::Problem;
pub use read::{HistoryFile, ReadError, Unit};
use search::Search;
pub use semantics::Semantics;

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

/// The search for one key gives up after this many configurations, which take a few seconds and a
/// few hundred megabytes. A very long history gets eight for each operation.
pub const CONFIGURATIONS_MAX: u64 = 2_000_000;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct GaveUp {
    configurations: u64,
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

/// The part of a history to decide: some operations, up to a line. The outcome of some of them may
/// be ignored.
#[derive(Debug, Clone, Copy)]
struct Part<'a> {
    history: &'a History,
    semantics: &'a Semantics,
    /// Indexes into the operations of the history.
    operations: &'a [usize],
    /// An operation that ended after this line counts as not ended.
    end: usize,
    /// The outcome of these operations is ignored, as if they had never ended.
    unknown: &'a BTreeSet<usize>,
}

impl<'a> Part<'a> {
    /// Each operation, with the line of its end and its outcome if they count in this part.
    fn with_ends(self) -> impl Iterator<Item = (&'a Operation, Option<(usize, Done)>)> {
        self.operations.iter().map(move |index| {
            let operation = &self.history.operations[*index];
            let is_known = !self.unknown.contains(index);
            (operation, operation.ended_by(self.end).filter(|_| is_known))
        })
    }

    fn initial(&self) -> &'a str {
        self.semantics.initial(self.history.model)
    }

    fn linearizable(&self, limit: u64) -> Result<bool, GaveUp> {
        // A shortcut: a read returned a value that no operation can have written.
        if unwritten::first_line(self).is_some() {
            return Ok(false);
        }
        Search::new(&Problem::new(self), limit).run()
    }
}
