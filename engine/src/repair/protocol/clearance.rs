//! Ends a doubt under a leader. The leader names the end of a log that has all that the member may
//! have lost, and `raft/doubt.rs` says when it can.

use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::error::Result;
use crate::ids::NodeId;
use crate::repair::Position;
use crate::repair::envelope::{Note, Recall};

impl Protocol {
    pub(super) fn offer_clearance(&mut self, to: NodeId, cx: &mut Context<'_>) -> Result<()> {
        let Some(session) = self.sessions.get(&to).filter(|it| it.needs_clearance) else {
            return Ok(());
        };
        let restores_vote = session.recall == Recall::Lost;
        if let Some(last) = cx.raft.clearance(to, restores_vote, cx.log)? {
            defensive!("clearance-restores-vote", restores_vote);
            let note = Note::Clearance {
                last,
                restores_vote,
            };
            self.send_note(to, note, cx.raft);
        }
        Ok(())
    }

    pub(super) fn take_clearance(
        &mut self,
        from: NodeId,
        last: Position,
        restores_vote: bool,
        cx: &mut Context<'_>,
    ) {
        if cx.raft.take_clearance(from, last, restores_vote) {
            defensive!("clearance-repeated", self.has_clearance);
            self.has_clearance = true;
            if restores_vote {
                self.forgive(last, cx);
            }
        }
    }

    /// Whatever this member had promised up to `upto` no longer binds it.
    pub(super) fn forgive(&mut self, upto: Position, cx: &Context<'_>) {
        if self.recall == Recall::Lost {
            self.recall = Recall::Regained;
        }
        self.memory.forgive(upto, (cx.random)());
        // Only a hello tells a peer of the new lineage.
        for id in self.peers(cx.raft) {
            self.sessions.entry(id).or_default().is_confirmed = false;
            self.greet(id, None, true, cx);
        }
    }
}
