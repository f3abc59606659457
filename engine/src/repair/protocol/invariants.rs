//! What holds after each step of the protocol. The host calls `Protocol::review` after each input,
//! so a mistake stops the member before its messages leave.
//!
//! No message and no file can break these conditions; only the code of this module can.

use super::{Context, Protocol};
use crate::event::Role;
use crate::repair::Doubt;
use crate::repair::envelope::Recall;

impl Protocol {
    #[inline]
    pub(super) fn assert_invariants(&self, cx: &Context<'_>) {
        let doubt = cx.raft.doubt();
        let doubts_votes = doubt == Some(Doubt::Votes);
        assert!(
            !doubts_votes || cx.raft.role() == Role::Follower,
            "a member that doubts its votes campaigns or leads"
        );
        if self.memory.is_diverged {
            // It takes no message any more, and tells its peers nothing.
            return;
        }
        assert!(
            !doubts_votes || self.recall == Recall::Lost,
            "a member doubts its votes, and does not tell its peers"
        );
        assert!(
            !doubts_votes || !self.has_clearance,
            "a member doubts its votes, and asks for no clearance"
        );
        assert!(
            !self.has_met_witness || self.recall != Recall::Kept,
            "a member has met a witness of its loss, and says that it has lost nothing"
        );
        assert!(
            doubts_votes || self.recall == Recall::Kept || self.memory.forgiven.is_some(),
            "a member has regained its vote without a repair"
        );
        assert!(
            doubt.is_none() || self.is_repairing,
            "a member is in doubt, and may remove the files that it has set aside"
        );
    }
}
