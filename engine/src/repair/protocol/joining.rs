//! Keeps a member that began empty from leading with a membership of the past.
//!
//! Such a member receives its cluster's whole history. Its ID may have been the only voter once:
//! on a disk that is lost, or before the ID was removed. With that part of the history it would
//! elect itself. So it does not campaign until its log reaches its *join index*, the commit index of
//! the peer that began to fill its log. A member that lacks a committed entry could not win a
//! proper election anyway.

use super::{Context, Protocol};
use crate::ids::Index;
use crate::raft::{Body, Raft};
use crate::repair::Envelope;
use crate::rule::rule;

impl Protocol {
    /// The join index that this envelope sets.
    fn offered_join_index(envelope: &Envelope, raft: &Raft) -> Option<Index> {
        if raft.history.last > Index(0) {
            return None;
        }
        let committed = envelope.outline.0.as_ref()?.committed;
        let may_fill_log = envelope.is_from_leader(raft.term())
            || !envelope.entries().is_empty()
            || envelope.snapshot_end().is_some();
        (may_fill_log && committed > Index(0) && rule!(EmptyMembersWaitToCampaign))
            .then_some(committed)
    }

    /// The join index, or else a doubt, must be durable before any entry is. Otherwise a restart
    /// would end the wait.
    pub(super) fn awaits_join_index(&self, envelope: &Envelope, raft: &Raft) -> bool {
        let is_heartbeat =
            (envelope.message()).is_some_and(|it| matches!(it.body, Body::Heartbeat { .. }));
        !self.is_wait_saved && !is_heartbeat && Self::offered_join_index(envelope, raft).is_some()
    }

    /// The envelope is from the peer's present incarnation.
    pub(super) fn note_join_index(&mut self, envelope: &Envelope, raft: &Raft) {
        if self.memory.join_index == Index(0) {
            // A doubt is the stricter bound.
            let offered = Self::offered_join_index(envelope, raft);
            self.memory.join_index = offered
                .filter(|_| raft.doubt().is_none())
                .unwrap_or_default();
            self.is_save_due |= self.memory.join_index > Index(0);
        } else if let Some(outline) = &envelope.outline.0
            && envelope.is_from_leader(raft.term())
            && self.is_of_own_history(envelope, raft)
        {
            // A leader's log is shorter only after an accepted loss.
            self.memory.join_index = outline.history.last.min(self.memory.join_index);
        }
    }

    #[inline]
    pub(super) fn review_joining(&mut self, cx: &mut Context<'_>) {
        let join_index = &mut self.memory.join_index;
        if *join_index <= cx.raft.durable_index() {
            *join_index = Index(0);
        }
        cx.raft.is_joining = *join_index > Index(0);
        self.is_wait_saved = cx.raft.history.last == Index(0)
            && (cx.raft.is_joining && cx.disk.saved_join_index() > Index(0)
                || cx.raft.doubt().is_some() && cx.disk.saved_doubt().is_some());
    }
}
