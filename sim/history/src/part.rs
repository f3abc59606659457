//! The input of one search.

use std::collections::BTreeSet;

use super::history::{Done, History, Operation};
use super::semantics::Semantics;

/// The part of a history to decide: some operations, up to a line. The outcome of some of them may
/// be ignored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Part<'a> {
    pub history: &'a History,
    pub semantics: &'a Semantics,
    /// Indexes into the operations of the history.
    pub operations: &'a [usize],
    /// An operation that ended after this line counts as not ended.
    pub end: usize,
    /// The outcome of these operations is ignored, as if they had never ended.
    pub unknown: &'a BTreeSet<usize>,
}

impl<'a> Part<'a> {
    /// Each operation, with the line of its end and its outcome if they count in this part.
    pub fn with_ends(self) -> impl Iterator<Item = (&'a Operation, Option<(usize, Done)>)> {
        self.operations.iter().map(move |index| {
            let operation = &self.history.operations[*index];
            let is_known = !self.unknown.contains(index);
            (operation, operation.ended_by(self.end).filter(|_| is_known))
        })
    }

    pub fn initial(&self) -> &'a str {
        self.semantics.initial(self.history.model)
    }
}
