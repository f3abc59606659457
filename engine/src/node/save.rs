//! Saves snapshots of the local state, in steps of `Task::Save` or as a job that the host runs.

use crate::defensive::defensive;
use crate::entry::SnapshotMeta;
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::job::{Job, Step};
use crate::rule::rule;

use super::receive::Receiving;
use super::{Node, StateMachine};

/// Who is saving a snapshot.
#[derive(Debug)]
pub(super) enum Saving {
    Nothing,
    Here(Job<Result<bool>>),
    AtHost,
}

impl<S: StateMachine> Node<S> {
    /// Freezes the state if a snapshot is due, and returns the job that saves it. The host runs it
    /// on any thread, in place of [`Task::Save`](super::Task::Save), and passes its result to
    /// [`Node::end_save`]. Until then no other save begins.
    pub fn begin_save(&mut self) -> Option<Job<Result<bool>>> {
        if !self.is_save_due() || !self.can_snapshot() {
            return None;
        }
        self.save = Saving::AtHost;
        self.space.save_begins();
        let (meta, terms) = (self.applied_meta(), self.applied_terms());
        Some(
            self.store
                .save_with_terms(meta, terms, self.replica.snapshot()),
        )
    }

    /// Makes a snapshot due, unless the current one covers what is applied up to `index`. A save
    /// that fails ends the request.
    pub fn request_snapshot(&mut self, index: Index) {
        self.requested_index = self.requested_index.max(index.min(self.applied_index()));
    }

    /// Whether such a request is open.
    pub fn is_snapshot_requested(&self) -> bool {
        self.requested_index > self.saved_index
    }

    pub(super) fn applied_meta(&self) -> SnapshotMeta {
        let last_index = self.replica.applied_index();
        SnapshotMeta {
            last_index,
            last_term: self.replica.applied_term(),
            // Not the newest membership in the log: that one may still be truncated.
            membership: self.raft.membership_at(last_index).clone(),
        }
    }

    /// Takes the result of the job from [`Node::begin_save`]. `Stalled`: the save failed, and is
    /// due again later. An error is fatal for this node.
    pub fn end_save(&mut self, result: Result<bool>) -> Result<Step> {
        self.save = Saving::Nothing;
        let found_no_space = result.as_ref().is_err_and(Error::is_no_space);
        let timeouts = self.space.save_ended(found_no_space);
        // Writing a failed snapshot again from its beginning is expensive, so it is not tried
        // again at once.
        let timeouts = timeouts.max(result.is_err().into());
        self.save_delay_ticks = timeouts.saturating_mul(self.settings.raft.election_ticks);
        match result {
            // Either this snapshot was saved, or one at least as new was installed first.
            Ok(_) => {
                if let Some(current) = self.store.snapshot() {
                    self.saved_index = current.last_index;
                    self.raft.snapshot_saved(current.last_index);
                }
                Ok(Step::Ran)
            }
            // The previous snapshot is still there.
            Err(error) => {
                defensive!("save-failed");
                self.requested_index = Index(0);
                self.report_if_retryable(error)?;
                if !rule!(FailedSavesAreRepeated) {
                    self.save = Saving::AtHost;
                }
                Ok(Step::Stalled)
            }
        }
    }

    pub(super) fn has_save_work(&self) -> bool {
        matches!(self.save, Saving::Here(_)) || (self.is_save_due() && self.can_snapshot())
    }

    /// Whether enough entries were applied since the last snapshot, or their space is needed. Never
    /// while another snapshot arrives, because that one would be newer.
    pub(super) fn is_save_due(&self) -> bool {
        let unsaved = self.applied_index().0.saturating_sub(self.saved_index.0);
        matches!(self.save, Saving::Nothing)
            && matches!(self.receiving, Receiving::Nothing)
            && self.save_delay_ticks == 0
            && unsaved > 0
            && (unsaved >= self.settings.snapshot_every
                || self.space.wants_snapshot()
                || self.is_snapshot_requested())
    }

    pub(super) fn step_save(&mut self) -> Result<Step> {
        if let Some(job) = self.begin_save() {
            self.save = Saving::Here(job);
        }
        let Saving::Here(job) = &mut self.save else {
            return Ok(Step::Idle);
        };
        match job.step() {
            Some(result) => self.end_save(result),
            None => Ok(Step::Ran),
        }
    }
}
