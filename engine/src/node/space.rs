//! What a node does about the space on its disk at each tick: it asks for a snapshot. If none
//! would help, it drops the entries that hold up a vote or an install, and lets the log write those without which
//! nothing can be committed. `shared/space.rs` has the figures.

use crate::defensive::defensive;
use crate::error::Result;
use crate::raft::LogView;
use crate::rule::rule;
use crate::shared::reserve::Overdraft;
use crate::shared::space::Usage;

use super::save::Saving;
use super::{Node, StateMachine};

/// The pause after a futile save is at most 2⁶ election timeouts.
const DOUBLINGS_MAX: u32 = 6;

/// A save is *futile* if it finds no space, or if it frees hardly any on a full disk. A state that
/// is too large for its disk would be saved without end, so the pause after such a save doubles.
#[derive(Debug, Default)]
pub(super) struct SpaceWatch {
    /// As of the last tick. `None` after a snapshot.
    usage: Option<Usage>,
    /// When the last save began.
    at_save: Option<Usage>,
    futile_in_a_row: u32,
    /// An install has failed since the log's writer began to wait for space.
    pub has_failed_install: bool,
}

impl SpaceWatch {
    pub fn wants_snapshot(&self) -> bool {
        self.usage.is_some_and(|usage| usage.wants_snapshot())
    }

    pub fn save_begins(&mut self) {
        self.at_save = self.usage;
    }

    /// Returns the pause until the next save, in election timeouts.
    pub fn save_ended(&mut self, found_no_space: bool) -> u32 {
        self.usage = None;
        let is_futile =
            |u: Usage| found_no_space || (u.is_full && u.freeable < u.worthwhile_bytes());
        if !self.at_save.is_some_and(is_futile) {
            self.futile_in_a_row = 0;
            return 0;
        }
        self.futile_in_a_row = self.futile_in_a_row.saturating_add(1);
        1 << (self.futile_in_a_row - 1).min(DOUBLINGS_MAX)
    }

    /// Takes new figures. Returns whether a pause ends because the disk has got more space.
    fn update(&mut self, usage: Usage) -> bool {
        self.usage = Some(usage);
        self.has_failed_install &= usage.is_full;
        let has_grown =
            |then: Usage| usage.capacity.saturating_sub(then.capacity) > then.worthwhile_bytes();
        let ends_pause = self.futile_in_a_row > 0 && self.at_save.is_some_and(has_grown);
        if ends_pause {
            self.futile_in_a_row = 0;
        }
        ends_pause
    }
}

impl<S: StateMachine> Node<S> {
    pub(super) fn watch_space(&mut self) -> Result<()> {
        let is_saving = !matches!(self.save, Saving::Nothing);
        let applied = self.applied_index();
        let Some(usage) = self.store.review_space(applied, is_saving) else {
            return Ok(());
        };
        if self.space.update(usage) {
            self.save_delay_ticks = 0;
        }
        let has_applied_all = applied >= self.commit_index().min(self.raft.durable_index());
        let is_stuck = usage.is_full && usage.freeable == 0 && has_applied_all && !is_saving;
        defensive!("full-log-stuck", is_stuck);
        let overdraft = if is_stuck && !self.drop_unwritten()? && rule!(FullLogsCanCommit) {
            self.overdraft()?
        } else {
            None
        };
        defensive!("commit-overdraft", overdraft == Some(Overdraft::Commit));
        defensive!("purge-overdraft", overdraft == Some(Overdraft::Purge));
        self.store.allow_overdraft(overdraft);
        Ok(())
    }

    /// A term or a vote needs no space, and an install frees some, but each comes after the entries that
    /// wait. Any number of those may wait, so no share of the reserve is sure to take them. Returns whether any were dropped.
    fn drop_unwritten(&mut self) -> Result<bool> {
        if !self.receiving.may_apply() || !rule!(FullLogsCanVote) {
            return Ok(false);
        }
        let Some(from) = self
            .raft
            .drop_unwritten(&self.store, self.space.has_failed_install)
        else {
            return Ok(false);
        };
        defensive!("unwritten-entries-dropped");
        self.clients.replaced(from, &mut self.outputs);
        self.store.truncate_suffix(from)?;
        Ok(true)
    }

    /// Whether a full log that no snapshot would shorten must write before it can be purged.
    fn overdraft(&self) -> Result<Option<Overdraft>> {
        let durable = self.store.durable_index();
        if durable <= self.saved_index {
            // The last segment is purged only once another one follows it.
            return Ok(Some(Overdraft::Purge));
        }
        // After a restart nothing is known to be committed until an entry of the new term is. And
        // an election or an install waits for what could not be dropped: a truncation, or the entries of a repair.
        let is_needed = self.store.term(durable)? < self.term()
            || !self.raft.is_in_lease()
            || self.space.has_failed_install;
        Ok(is_needed.then_some(Overdraft::Commit))
    }
}
