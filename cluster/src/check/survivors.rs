//! Follows whether the clients read any value that had to survive the end of a node's process.
//!
//! A client that overwrites each key before it reads it covers up each loss.

use std::collections::BTreeMap;

use afterimage_history::LiveEntry;

use crate::model::{GapKind, RunGaps};

#[derive(Default)]
pub(crate) struct Survivors {
    /// For each key, the line of the history that invoked the write of its present value.
    written: BTreeMap<Option<String>, usize>,
    /// The length of the history at each stop of a node that came after a write.
    stops: Vec<usize>,
    has_read_one: bool,
}

impl Survivors {
    pub fn note_stop(&mut self, history_lines: usize) {
        if !self.written.is_empty() {
            self.stops.push(history_lines);
        }
    }

    /// For an operation that has succeeded. An append keeps the earlier value of its key.
    pub fn follow(&mut self, entry: &LiveEntry, is_append: bool) {
        if let Some(written) = self.written.get(&entry.key)
            && (!entry.is_write || entry.is_conditional)
        {
            let is_between = |stop: &usize| (*written..entry.invoked).contains(stop);
            self.has_read_one |= self.stops.iter().any(is_between);
        }
        if entry.is_write && !(is_append && self.written.contains_key(&entry.key)) {
            self.written.insert(entry.key.clone(), entry.invoked);
        }
    }

    pub fn add_gaps(&self, gaps: &mut RunGaps) {
        if !self.stops.is_empty() {
            gaps.decide(!self.has_read_one, GapKind::OverwrittenKeys);
        }
    }
}
