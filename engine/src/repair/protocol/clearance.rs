//! Ends a doubt under a leader. The leader names the end of a log that has all that the member may
//! have lost, and `raft/doubt.rs` says when it can.
//!
//! | the member's doubt | its file `member` | its [`Recall`] | it votes | its answers count |
//! |---|---|---|---|---|
//! | of its votes | any | `Lost` | no | no |
//! | lowered by a clearance | still doubts its votes | `Lost` | yes | no |
//! | lowered by a clearance | has the lowered doubt | `Regained` | yes | yes |

use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::error::Result;
use crate::ids::{Index, NodeId};
use crate::repair::envelope::{Note, Recall};
use crate::repair::{Doubt, Position};
use crate::rule::rule;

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
            assert!(cx.raft.doubt() <= Some(Doubt::Entries(last)));
            self.has_clearance = true;
            if restores_vote {
                self.forgive(last, cx);
            }
        }
    }

    pub(super) fn has_only_begun_empty(&self, cx: &Context<'_>) -> bool {
        let has_no_entry = cx.raft.history.last == Index(0) && cx.disk.spans_aside().is_empty();
        cx.raft.doubt() == Some(Doubt::Votes) && has_no_entry && !self.has_met_witness
    }

    /// Whatever this member had promised up to `upto` no longer binds it.
    pub(super) fn forgive(&mut self, upto: Position, cx: &Context<'_>) {
        assert!(cx.raft.doubt() != Some(Doubt::Votes));
        self.memory.forgive(upto, (cx.random)());
        if self.recall != Recall::Lost {
            self.announce_lineage(cx);
        }
    }

    /// Lets the member count again, once no restart can bring back the doubt of its votes. Otherwise
    /// a leader could promote a new member, which a crash then leaves without a vote: a cluster of two
    /// would wait for ever.
    #[inline]
    pub(super) fn review_recall(&mut self, cx: &Context<'_>) {
        if self.recall != Recall::Lost || cx.raft.doubt() == Some(Doubt::Votes) {
            return;
        }
        let is_saved = cx.disk.possible_doubt() != Some(Doubt::Votes);
        if is_saved || !rule!(DoubtsEndWhenDurable) {
            self.recall = Recall::Regained;
            self.announce_lineage(cx);
        }
    }

    /// Only a hello tells a peer of a new lineage.
    fn announce_lineage(&mut self, cx: &Context<'_>) {
        for id in self.peers(cx.raft) {
            self.sessions.entry(id).or_default().is_confirmed = false;
            self.greet(id, None, true, cx);
        }
    }
}
