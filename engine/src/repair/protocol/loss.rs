//! Ends a doubt that no copy can end, once an operator has accepted the loss.
//!
//! The member does not simply vote by what it has: the first majority to start would then decide
//! what survives. It waits until it hears all members, and has the best log that they can put
//! together. Then it refuses, as any voter does, each candidate with less.

use std::collections::BTreeMap;

use super::awaited::knows_voters;
use super::{Context, Protocol};
use crate::defensive::defensive;
use crate::ids::{NodeId, Term};
use crate::raft::Raft;
use crate::repair::holdings::{Salvage, known_upto};
use crate::repair::{Holdings, Outlook, Position, RepairEvent};
use crate::rule::rule;

impl Protocol {
    /// Called with fresh holdings of this member.
    pub(super) fn review_loss(&mut self, cx: &mut Context<'_>) {
        if cx.raft.doubt().is_none() {
            return;
        }
        let (own, mut all) = (self.memory.id, self.gather.holdings.clone());
        let is_hasty = self.memory.agreed_index.is_some() && !rule!(TheBestLogWinsAfterALoss);
        all.retain(|id, _| *id == own || !is_hasty);
        let Some(best) = Salvage::of(&all) else {
            return;
        };
        let knows_members = self.knows_members(cx.raft);
        let misses_peer = !self.unheard(cx.raft).is_empty();
        if !is_hasty && (misses_peer || !knows_members) {
            // The members may have seemed complete before a peer with a longer log was heard.
            let outdated = self
                .memory
                .outlook
                .take_if(|shown| shown.kept < best.end.index);
            self.is_save_due |= outdated.is_some();
        }
        if !is_hasty && misses_peer {
            return;
        }
        let outlook = Outlook {
            kept: best.end.index,
            known: known_upto(&all, best.end).max(self.memory.committed_anywhere()),
        };
        if knows_members || !rule!(OutlooksNeedMembers) {
            self.is_save_due |= self.memory.outlook.replace(outlook) != Some(outlook);
        }
        if !self.memory.accepts_loss() && !is_hasty {
            return;
        }
        self.gather.best = Some(best.end);
        let has_best = all[&own].end() == Some(best.end) && cx.raft.may_adopt(cx.log);
        defensive!("loss-awaits-best-log", !has_best);
        if self.outrank(&all, cx.raft) && has_best && self.suits_all(&best, &all) {
            assert!(self.memory.accepts_loss() || is_hasty);
            let term = cx.raft.term();
            cx.raft.give_up_doubt();
            self.gather.outranked.clear();
            self.gather.best = None;
            self.forgive(Position::open_ended(Term(term.0 - 1)), cx);
            self.outputs.events.push(RepairEvent::LossAccepted(outlook));
        }
    }

    /// Enters a term after those of all members, in which no forgotten vote can have been given.
    /// Returns whether that is durable.
    fn outrank(&mut self, all: &BTreeMap<NodeId, Holdings>, raft: &mut Raft) -> bool {
        let outranked = &mut self.gather.outranked;
        if all.keys().all(|id| outranked.contains(id)) {
            let knows_members = knows_voters(raft);
            defensive!("loss-at-joiner-without-log", !knows_members);
            return knows_members && raft.promised().is_some();
        }
        outranked.extend(all.keys());
        let terms = self.memory.peers.values().map(|peer| peer.promised.term);
        // A term that is left only in a file set aside must not get a second leader either.
        let terms = terms.chain(all.values().flat_map(|it| &it.spans).map(|span| span.term));
        raft.enter_term_after(terms.fold(raft.term(), Term::max));
        false
    }

    /// Whether no member would win against the best log, or has committed another entry than it.
    /// Only a deposed leader's entries can do that, after the loss of all that came after them.
    fn suits_all(&self, best: &Salvage, all: &BTreeMap<NodeId, Holdings>) -> bool {
        all.iter().all(|(id, held)| {
            let promised = self.memory.peers.get(id).map(|peer| peer.promised);
            let committed = promised.unwrap_or(self.memory.promised).committed;
            let committed = held.position_at(committed.min(held.last_index));
            let keeps_commit = committed.is_none_or(|entry| best.has(entry));
            defensive!("best-log-contradicts-commit", !keeps_commit);
            held.end().is_some_and(|end| end <= best.end) && keeps_commit
        })
    }
}
