//! Measures how long an entry waits from the end of the log to its commit, on one entry at a time.

use std::time::Duration;

use crate::{Index, rt};

#[derive(Default)]
pub(super) struct CommitTime {
    sample: Option<(Index, rt::Instant)>,
}

impl CommitTime {
    /// For how long the entry that is being measured has waited.
    pub fn so_far(&self) -> Duration {
        self.sample
            .map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Call it whenever either index may have changed.
    pub fn observe(&mut self, last_index: Index, commit_index: Index) {
        // A truncation ends the sample too.
        (self.sample).take_if(|(index, _)| last_index.min(*index) <= commit_index);
        if self.sample.is_none() && last_index > commit_index {
            self.sample = Some((last_index, rt::now()));
        }
    }
}
