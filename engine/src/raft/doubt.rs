//! The rules for a member that may have forgotten what it promised (`docs/internals/repair.md`).
//!
//! Raft is safe because a voter refuses each candidate whose log ends before its own. So a member
//! that may have lost entries judges candidates, itself included, by an upper bound of where its log
//! ended. The doubt ends when its log reaches that bound.
//!
//! A member that may have forgotten a vote counts for nothing, until a leader has created an entry
//! and committed it without that member. No candidate that it voted for has that entry, so none can
//! win any more. From then on, that entry is its bound.

use super::core::{Raft, State};
use super::history::blank_data;
use super::{Body, LogView, Message, quorum};
use crate::defensive::defensive;
use crate::entry::{Entry, EntryKind};
use crate::error::Result;
use crate::event::Why;
use crate::ids::{Index, NodeId, Term};
use crate::membership::Membership;
use crate::repair::memory::Promised;
use crate::repair::{Doubt, Position};
use crate::rule::rule;

impl Raft {
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }

    pub(crate) fn raise_doubt(&mut self, doubt: Option<Doubt>) {
        self.doubt = self.doubt.max(doubt);
        if self.doubt == Some(Doubt::Votes) && !matches!(self.state, State::Follower) {
            defensive!("votes-doubted-while-not-follower");
            self.become_follower(self.term(), None, None);
        }
    }

    /// For a member that repairs itself, whose log ends at `last`.
    ///
    /// It gives no new vote in the present term. Peers remember a member's term and not its vote, so
    /// none would notice that a disk has gone back to between the two.
    pub(crate) fn begin_incarnation(&mut self, last: Position, doubt: Option<Doubt>) {
        self.raise_doubt(doubt);
        self.withheld_term = rule!(ForgetfulMembersDoNotVote).then_some(self.term());
        self.term_from = (last.term == self.term()).then_some(last.index);
    }

    /// An operator has accepted the loss.
    pub(crate) fn give_up_doubt(&mut self) {
        self.doubt = None;
    }

    pub(crate) fn enter_term_after(&mut self, term: Term) {
        self.wait_in_term(term.next());
    }

    /// Stops following this member, if it is the leader.
    pub(crate) fn distrust(&mut self, id: NodeId) {
        if self.leader == Some(id) {
            defensive!("own-leader-distrusted");
            self.become_follower(self.term(), None, None);
        }
    }

    /// Whether neither the snapshot nor the log has a membership.
    pub(crate) fn has_configured_members(&self) -> bool {
        self.members.changed_at() == Index(0)
    }

    /// The index of the newest change of the members, or the snapshot's end if that is later.
    pub(crate) fn members_changed_at(&self) -> Index {
        self.members.changed_at()
    }

    /// The membership before the newest change, unless that change is known to be committed.
    pub(crate) fn membership_if_undone(&self) -> Option<&Membership> {
        let may_be_undone = self.members.changed_at() > self.commit_index;
        self.members.previous().filter(|_| may_be_undone)
    }

    pub(crate) fn is_majority(&self, belongs: impl Fn(NodeId) -> bool) -> bool {
        quorum::holds_for_majority(self.membership(), belongs)
    }

    /// Whether a log that ends at `last` has all that this member may have forgotten.
    pub(super) fn vouches_for(&self, last: Position) -> bool {
        match self.doubt {
            None => true,
            Some(Doubt::Entries(bound)) => last >= bound || !rule!(LostEntriesStillCountInVotes),
            Some(Doubt::Votes) => !rule!(ForgetfulMembersDoNotVote),
        }
    }

    /// A member in doubt may have the best log, and can win if the others alone are a majority.
    pub(super) fn may_campaign_in_doubt(&self) -> bool {
        match self.doubt {
            None => true,
            Some(Doubt::Entries(_)) => {
                quorum::holds_for_majority(self.membership(), |id| id != self.config.id)
            }
            Some(Doubt::Votes) => false,
        }
    }

    /// Ends the doubt once the durable log has reached its bound.
    pub(crate) fn review_doubt(&mut self, log: &dyn LogView) -> Result<()> {
        if let Some(Doubt::Entries(bound)) = self.doubt
            && !self.is_finishing_install()
        {
            let index = if rule!(DoubtsEndWhenDurable) {
                self.durable_index()
            } else {
                self.view(log).last_index()
            };
            let term = self.view(log).term_if_kept(index)?;
            if term.is_some_and(|term| Position::new(term, index) >= bound) {
                self.doubt = None;
            }
        }
        Ok(())
    }

    /// `None` while the term is not durable.
    pub(crate) fn promised(&self) -> Option<Promised> {
        let durable = self.durable_index();
        let promised = Promised {
            term: self.term(),
            index: self.if_of_this_term(durable),
            committed: self.commit_index.min(durable),
        };
        (self.durability.hard_state_waits_for().is_none()).then_some(promised)
    }

    /// What a message of this member promises.
    pub(crate) fn promised_by(&self, message: &Message) -> Promised {
        let index = match message.body {
            _ if message.term != self.term() => return Promised::default(),
            Body::AppendAccepted { match_index } => self.if_of_this_term(match_index),
            Body::Vote { .. } | Body::VoteReply { granted: true } => Index(0),
            _ => return Promised::default(),
        };
        Promised {
            term: message.term,
            index,
            committed: Index(0),
        }
    }

    /// `index`, or else 0. Only an entry of this term can't be replaced in it, and only its
    /// acknowledgement can commit anything.
    fn if_of_this_term(&self, index: Index) -> Index {
        let is_of_this_term = self.term_from.is_some_and(|from| from <= index);
        if is_of_this_term { index } else { Index(0) }
    }

    /// A new incarnation of the member may have less than the last one has acknowledged.
    pub(crate) fn member_restarted(&mut self, id: NodeId, log: &dyn LogView) {
        self.sender_restarted(id);
        let progress = self.new_progress(self.view(log).last_index().next());
        if let State::Leader(leader) = &mut self.state
            && let Some(known) = leader.progress.get_mut(&id)
            && rule!(LeadersProbeRestartedMembers)
        {
            defensive!(
                "handover-target-restarted",
                leader.handover.as_ref().is_some_and(|it| it.to == id)
            );
            defensive!("receiver-restarted-in-transfer", known.is_transfer());
            *known = progress;
            // It was chosen for a state that it now has to load again.
            leader.handover.take_if(|handover| handover.to == id);
        }
    }

    /// Whether the member's answers count for commits, reads and the leader's quorum.
    pub(crate) fn count_member(&mut self, id: NodeId, is_counted: bool) {
        if let State::Leader(leader) = &mut self.state
            && let Some(progress) = leader.progress.get_mut(&id)
        {
            progress.is_counted = is_counted || !rule!(ForgetfulMembersDoNotCount);
        }
    }

    /// On a leader: the end of a log that has all that member `id` may have lost. If it has lost its
    /// votes, that is known only once a new entry is committed.
    pub(crate) fn clearance(
        &mut self,
        id: NodeId,
        restores_vote: bool,
        log: &dyn LogView,
    ) -> Result<Option<Position>> {
        let (term, last_index) = (self.term(), self.view(log).last_index());
        let may_propose = self.proposing_leader().is_ok();
        let State::Leader(leader) = &mut self.state else {
            return Ok(None);
        };
        let Some(progress) = leader.progress.get_mut(&id) else {
            defensive!("clearance-for-unknown-member");
            return Ok(None);
        };
        if !restores_vote || !rule!(VotesReturnAfterANewCommit) {
            return Ok(Some(Position::new(term, last_index)));
        }
        if progress.fence.is_none() && may_propose {
            progress.fence = Some(last_index.next());
            self.append_blank(log)?;
            return Ok(None);
        }
        let fence = progress.fence.filter(|index| *index <= self.commit_index);
        Ok(fence.map(|index| Position::new(term, index)))
    }

    /// Lowers the bound to what the leader has named. Returns whether it has done so.
    pub(crate) fn take_clearance(
        &mut self,
        from: NodeId,
        last: Position,
        restores_vote: bool,
    ) -> bool {
        // The term must be durable. Otherwise a restart could acknowledge the entries of an earlier
        // leader, against a forgotten vote.
        let is_current = (self.leader, self.term()) == (Some(from), last.term)
            && self.durability.hard_state_waits_for().is_none();
        let is_valid = is_current && restores_vote == (self.doubt == Some(Doubt::Votes));
        defensive!("clearance-not-current", !is_current);
        defensive!("clearance-for-other-doubt", is_current && !is_valid);
        if is_valid {
            self.doubt = self.doubt.min(Some(Doubt::Entries(last)));
        }
        is_valid
    }

    /// From now on, a blank entry has this nonce, and names the term of the entry before it.
    pub(crate) fn link_terms(&mut self, nonce: u64) {
        self.nonce = Some(nonce);
    }

    /// No client has proposed this entry, so it has no timestamp.
    pub(super) fn append_blank(&mut self, log: &dyn LogView) -> Result<Index> {
        let (_, prev_term) = self.view(log).last()?;
        let data = self
            .nonce
            .map_or_else(Vec::new, |it| blank_data(prev_term, it));
        self.append_own(EntryKind::Blank, data.into(), 0, log)
    }

    /// Whether entries or a snapshot may be taken from a member that does not lead.
    pub(crate) fn may_adopt(&self, log: &dyn LogView) -> bool {
        !self.is_in_lease()
            && !self.is_finishing_install()
            && self.durable_index() == self.view(log).last_index()
    }

    /// Appends entries that the leader of `term` had, after a part of this log. That is as safe as if
    /// its message had come earlier.
    pub(crate) fn adopt(&mut self, term: Term, entries: &[Entry], log: &dyn LogView) -> Result<()> {
        self.become_follower(term.max(self.term()), None, None);
        self.append(entries, log)
    }

    /// A leader that is about to stop asks its best follower to take over.
    pub(crate) fn abdicate(&mut self, why: impl Into<Option<Why>>) {
        let State::Leader(leader) = &self.state else {
            return;
        };
        let voters = leader.progress.iter().filter(|(id, _)| self.is_voter(**id));
        // A member that is down may have been ready when it was last heard.
        let is_able =
            |id| self.unready.is_empty() || (!self.unready.contains(&id) && self.keeps_up(id));
        let successor =
            voters.max_by_key(|(id, progress)| (is_able(**id), progress.counted_index()));
        if let Some((&to, _)) = successor {
            self.send(to, Body::TimeoutNow);
        }
        self.become_follower(self.term(), None, why);
    }
}
