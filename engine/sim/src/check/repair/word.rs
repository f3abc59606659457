//! A member's word does not count for what it may have forgotten. This checks each vote and each
//! commit, because few wrong ones go on to lose an entry.

use afterimage_engine::repair::{Doubt, Position};
use afterimage_engine::{Index, NodeId, Term};
use afterimage_sim::check::ClusterModel;
use afterimage_sim::check::model::is_majority;
use afterimage_sim::member::Claim;
use afterimage_sim::verdict::RuleId;

use super::{Judged, RepairCheck, breaks, durable_position};

impl RepairCheck {
    /// Forgets a loss of entries that is made good. Call this before the loss is used.
    pub(super) fn review(&mut self, id: NodeId, model: &ClusterModel) {
        self.has_on_disk(id, durable_position(&model.node(id).store));
        let member = self.member(id);
        // A leader may also tell it that the lost entries were never committed.
        if member.doubt.is_none() && member.gaps.is_empty() {
            member.lost = None;
        }
    }

    /// A durable log that reaches the lost entry, or one of a later term, makes the loss good. A
    /// leader may cut that log later, as it may cut that of a member that has lost nothing.
    pub(super) fn has_on_disk(&mut self, id: NodeId, last: Position) {
        let lost = &mut self.member(id).lost;
        lost.take_if(|lost| *lost <= Doubt::Entries(last));
    }

    /// The sender may have lost, at its restart, what an earlier message acknowledges.
    pub(super) fn is_of_newest(&mut self, to: NodeId, from: NodeId, incarnation: u64) -> Judged {
        match self.member(to).newest_heard.insert(from, incarnation) {
            Some(newest) if newest > incarnation => breaks(
                RuleId::OldMessagesIgnored,
                format!(
                    "it has heard n{from} after a restart, and takes a message from before that"
                ),
            ),
            _ => Ok(()),
        }
    }

    /// A doubt stands in for a committed entry until that is on the member's disk again.
    pub(super) fn may_lower_doubt(
        &mut self,
        id: NodeId,
        doubt: Option<Doubt>,
        model: &ClusterModel,
    ) -> Judged {
        self.review(id, model);
        let member = self.member(id);
        if let Some(Doubt::Entries(lost)) = member.lost
            && (doubt < member.lost && member.lost <= member.doubt)
            && is_committed(lost, model)
        {
            return breaks(
                RuleId::DoubtLasts,
                format!(
                    "it has lost the committed {lost}, and ends its doubt before that is durable again"
                ),
            );
        }
        Ok(())
    }

    #[inline]
    pub(super) fn sends(
        &mut self,
        id: NodeId,
        to: NodeId,
        claim: Claim,
        model: &ClusterModel,
    ) -> Judged {
        if let Claim::Votes(term, _) | Claim::Accepts(term, _) = claim {
            let word = &mut self.member(id).word;
            word.term = word.term.max(term);
        }
        if let Claim::Accepts(_, index) = claim {
            self.acknowledges(id, index, model);
        }
        match claim {
            Claim::Accepts(term, _) | Claim::Answers(term) => {
                self.may_act_by_answer(id, (term, to), model)
            }
            _ => Ok(()),
        }
    }

    fn acknowledges(&mut self, id: NodeId, index: Index, model: &ClusterModel) {
        if let Some(term) = model.node(id).store.term(index) {
            let word = &mut self.member(id).word;
            word.entry = word.entry.max(Position::new(term, index));
            word.term = word.term.max(term);
        }
    }

    pub(super) fn votes(
        &mut self,
        id: NodeId,
        (term, candidate): (Term, NodeId),
        model: &ClusterModel,
    ) -> Judged {
        self.review(id, model);
        let member = self.member(id);
        let last = if candidate == id {
            model.node(id).store.last_position()
        } else {
            member.candidate
        };
        if member.barred.is_some() {
            return breaks(
                RuleId::DoubtLimitsVotes,
                format!("it votes for n{candidate}, and may have forgotten a vote"),
            );
        }
        let is_unnoticed = !member.gaps.is_empty() && member.lost > member.doubt;
        if let Some(Doubt::Entries(lost)) = member.lost.filter(|_| !is_unnoticed)
            && is_committed(lost, model)
            && candidate != id
            && last < lost
        {
            return breaks(
                RuleId::DoubtLimitsVotes,
                format!(
                    "it has lost the committed {lost}, and votes for n{candidate}, whose log ends with {last}"
                ),
            );
        }
        self.may_act_by_vote(id, (term, candidate), last, model)
    }

    pub(super) fn commits(&mut self, id: NodeId, index: Index, model: &ClusterModel) -> Judged {
        self.review(id, model);
        let node = model.node(id);
        let (Some(term), Some((_, membership))) = (node.leader_term, &node.membership) else {
            return Ok(());
        };
        self.committed = self.committed.max(Position::new(term, index));
        // If the answers of the others suffice, the leader may not have heard of its latest syncs.
        let leader = &self.members[&id];
        let has_answered = |other: NodeId| {
            leader.acknowledged_by.get(&other) >= Some(&(term, index))
                && self.doubt(other) != Some(Doubt::Votes)
        };
        let [long_durable, _] = leader.durable_before;
        if !is_majority(membership, has_answered) {
            self.acknowledges(id, index.min(node.store.durable_index()), model);
        } else if long_durable.term == term {
            self.acknowledges(id, index.min(long_durable.index), model);
        }
        let mut unbarred = Vec::new();
        for (other, member) in &mut self.members {
            let is_new = |ends: &mut super::Ends| ends.get(&term) < Some(&index);
            if member.barred.take_if(is_new).is_some() {
                member.must_doubt_votes = false;
                unbarred.push(*other);
            }
            if member.doubt == Some(Doubt::Votes) && member.barred.is_none() {
                member.lost_doubts.repair = Some((member.incarnation, term));
            }
        }
        let counts = |other: NodeId| {
            let store = &model.node(other).store;
            let has_it = store.snapshot_index() >= index
                || (store.durable_index() >= index && store.term(index) == Some(term));
            // It may have acknowledged the entry, and lost it since.
            let has_lost = self.members.get(&other).is_some_and(|it| it.lost.is_some());
            (has_it || has_lost) && !unbarred.contains(&other)
        };
        match unbarred.first() {
            Some(other) if !is_majority(membership, counts) => breaks(
                RuleId::DoubtLimitsCommits,
                format!(
                    "it commits {index} with the word of n{other}, which may have forgotten a vote"
                ),
            ),
            _ => Ok(()),
        }
    }
}

fn is_committed(entry: Position, model: &ClusterModel) -> bool {
    model.committed.get(entry.index).map(|it| it.entry.term) == Some(entry.term)
}
