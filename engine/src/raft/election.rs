//! Elections (Raft thesis, 3.4; pre-vote 9.6; lease 4.2.3 and 6.4), driven by `core.rs`.
//!
//! A timeout leads to `start_pre_vote`, a majority of pre-votes to `start_election`, and a majority
//! of votes to `become_leader`. `send` holds a message until the term and vote are durable;
//! `send_now` does not, and is for messages that promise nothing.

use std::collections::BTreeMap;
use std::mem;

use super::core::{Raft, State};
use super::leader::Leader;
use super::quorum::{self, Tally};
use super::{Body, LogView};
use crate::defensive::defensive;
use crate::error::Result;
use crate::event::{Role, Why};
use crate::ids::{Index, NodeId, Term};
use crate::repair::Position;
use crate::rule::rule;
use crate::sometimes::sometimes;

impl Raft {
    /// Whether this node may start an election now.
    pub(super) fn may_campaign(&self) -> bool {
        self.may_lead()
            // A new leader appends at once, which is not allowed while a snapshot install finishes.
            && !self.is_finishing_install()
            // If the disk is slower than the timeout, elections would raise the term for nothing.
            && self.durability.hard_state_waits_for().is_none()
            && !self.abstains()
            && self.may_campaign_in_doubt()
    }

    /// Whether this node is a voter, one whose removal may still be undone (thesis, 4.2.2), or a
    /// learner that stands in. The log of each may be the only one that can win.
    fn may_lead(&self) -> bool {
        self.may_be_voter(self.config.id) || (self.stands_in && self.is_learner())
    }

    /// Whether the member is a voter, or is one again if the pending change is undone.
    pub(super) fn may_be_voter(&self, id: NodeId) -> bool {
        let is_voter_in = |membership| quorum::is_voter(membership, id);
        is_voter_in(self.membership()) || self.membership_if_undone().is_some_and(is_voter_in)
    }

    pub(super) fn is_learner(&self) -> bool {
        self.membership().learners.contains(&self.config.id)
    }

    pub(super) fn start_pre_vote(&mut self, log: &dyn LogView) -> Result<()> {
        assert!(!self.is_leader());
        let (last_index, last_term) = self.view(log).last()?;
        sometimes!(RemovedCampaigns, !self.is_voter(self.config.id));
        self.leader = None;
        let own_vote = self.vouches_for(Position::new(last_term, last_index));
        self.state = State::PreCandidate(BTreeMap::from([(self.config.id, own_vote)]));
        self.reset_timer();
        self.report_role(Why::Silence);
        let term = self.term().next();
        for to in self.other_voters() {
            let body = Body::PreVote {
                last_index,
                last_term,
            };
            self.send_now(to, term, body);
        }
        self.count_votes(log)
    }

    pub(super) fn start_election(&mut self, why: Why, log: &dyn LogView) -> Result<()> {
        let handover = why == Why::Handover;
        assert!(matches!(self.state, State::PreCandidate(_)) || handover);
        assert!(!self.is_leader());
        let (last_index, last_term) = self.view(log).last()?;
        self.enter_term(self.term().next());
        self.vote_for(self.config.id);
        self.leader = None;
        // No votes yet: `count_own_vote` adds this node's vote once it is durable.
        self.state = State::Candidate(BTreeMap::new());
        self.reset_timer();
        self.report_role(why);
        for to in self.other_voters() {
            let body = Body::Vote {
                last_index,
                last_term,
                handover,
            };
            self.send(to, body);
        }
        Ok(())
    }

    fn become_leader(&mut self, log: &dyn LogView) -> Result<()> {
        assert!(matches!(self.state, State::Candidate(_)));
        assert!(self.hard_state.vote == Some(self.config.id));
        assert!(self.durability.hard_state_waits_for().is_none());
        defensive!("elected-with-change-pending", self.change_is_pending());
        defensive!("elected-in-doubt", self.doubt.is_some());
        let next_index = self.view(log).last_index().next();
        let others = quorum::others(self.membership(), self.config.id);
        let progress = others.map(|id| (id, self.new_progress(next_index)));
        self.state = State::Leader(Leader::new(next_index, progress.collect()));
        self.leader = Some(self.config.id);
        self.stands_in = false;
        self.reset_timer();
        self.report_role(Why::Majority);
        // Only an entry of its own term tells the leader what is committed (thesis, 3.6.2 and
        // 6.4).
        self.append_blank(log)?;
        Ok(())
    }

    /// Enters `term` if it is newer, and follows its `leader` if known.
    pub(super) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        why: impl Into<Option<Why>>,
    ) {
        assert!(term >= self.term());
        if let State::Leader(old) = mem::replace(&mut self.state, State::Follower) {
            defensive!("leader-deposed-by-newer-term", term > self.term());
            self.pending.failed_reads.extend(old.reads.fail());
        }
        if term > self.term() {
            self.enter_term(term);
        }
        self.leader = leader;
        self.reset_timer();
        self.report_role(why);
    }

    /// Handles a message from this term's leader: follows it, and restarts the election timer.
    pub(super) fn follow(&mut self, from: NodeId) {
        assert!(!self.is_leader(), "two leaders in term {}", self.term());
        self.stands_in = false;
        match self.leader {
            Some(leader) => {
                assert_eq!(leader, from, "two leaders in term {}", self.term());
                self.timer.elapsed_ticks = 0;
            }
            None => self.become_follower(self.term(), Some(from), Why::Leader),
        }
    }

    /// Handles a message of a newer term: enters that term if the message requires it. Returns
    /// whether the message is to be processed further.
    pub(super) fn enter_newer_term(&mut self, from: NodeId, term: Term, body: &Body) -> bool {
        match body {
            // These carry a proposed term, which may never begin.
            Body::PreVote { .. } | Body::PreVoteReply { granted: true } => true,
            // Ignore the request, to protect a live leader. The candidate is not stuck in its newer
            // term: its reply to the next heartbeat makes the leader step down.
            Body::Vote {
                handover: false, ..
            } if self.is_in_lease() => {
                sometimes!(VoteInLease);
                false
            }
            Body::Append { .. }
            | Body::Heartbeat { .. }
            | Body::Snapshot { .. }
            | Body::TimeoutNow => {
                self.become_follower(term, Some(from), Why::NewerTerm);
                true
            }
            _ => {
                if matches!(body, Body::Vote { .. }) {
                    self.prolong_abstention(from);
                }
                self.become_follower(term, None, Why::NewerTerm);
                true
            }
        }
    }

    /// Whether a leader ignores the newer term in this answer. True only if a rule is broken on
    /// purpose.
    pub(super) fn ignores_newer_term(&self, body: &Body) -> bool {
        let is_answer = matches!(
            body,
            Body::VoteReply { .. } | Body::AppendRejected { .. } | Body::HeartbeatReply { .. }
        );
        is_answer && self.is_leader() && !rule!(LeadersStepDownForNewerTerms)
    }

    /// Whether an answer of an older term counts in this term. True only if a rule is broken on
    /// purpose.
    pub(super) fn counts_old_answer(&self, body: &Body) -> bool {
        matches!(body, Body::AppendAccepted { .. }) && !rule!(AnswersCountInTheirTerm)
    }

    /// Answers a message of an older term. Its sender must learn of the newer term. Otherwise it
    /// would wait forever, or go on leading without followers.
    pub(super) fn answer_outdated(&mut self, from: NodeId, body: &Body) {
        match body {
            Body::PreVote { .. } => self.send(from, Body::PreVoteReply { granted: false }),
            Body::Vote { .. } => {
                defensive!("vote-request-of-old-term");
                self.send(from, Body::VoteReply { granted: false });
            }
            Body::Append { .. }
            | Body::Heartbeat { .. }
            | Body::Snapshot { .. }
            | Body::TimeoutNow => {
                // Only the reply's term matters. Round 0 confirms no read: their rounds begin at 1.
                self.send(from, Body::HeartbeatReply { round: 0 });
            }
            _ => {}
        }
    }

    /// Answers whether this node would vote for the candidate. Changes no state, because the answer
    /// is not binding. A node answers pre-votes and votes even if it does not know that it is a
    /// voter; see `change.rs`.
    pub(super) fn on_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last_index: Index,
        last_term: Term,
        log: &dyn LogView,
    ) -> Result<()> {
        if self.is_in_lease() {
            self.tell_if_removed(from, term, log);
            return Ok(());
        }
        // It could not store its vote. The elections that fail for lack of that would keep
        // postponing the one of a member that can win.
        if self.serving.is_some() && self.is_stalled() && rule!(StalledMembersPromiseNoVote) {
            defensive!("pre-vote-at-stalled-member");
            return Ok(());
        }
        if term > self.term() && self.is_up_to_date(last_index, last_term, log)? {
            self.send_now(from, term, Body::PreVoteReply { granted: true });
        } else {
            // The candidate counts this learner as a voter, and may not win without it: see `change.rs`.
            let (own_index, own_term) = self.view(log).last()?;
            if self.is_learner() && (own_term, own_index) > (last_term, last_index) {
                defensive!("learner-stands-in");
                self.stands_in = rule!(LearnersStandIn);
            }
            self.send(from, Body::PreVoteReply { granted: false });
        }
        Ok(())
    }

    pub(super) fn on_pre_vote_reply(
        &mut self,
        from: NodeId,
        term: Term,
        granted: bool,
        log: &dyn LogView,
    ) -> Result<()> {
        // A grant carries the term that was proposed, a refusal the voter's own term.
        let proposed_term = self.term().next();
        defensive!(
            "pre-vote-granted-for-other-term",
            granted && term != proposed_term
        );
        if let State::PreCandidate(votes) = &mut self.state
            && (!granted || term == proposed_term)
        {
            votes.insert(from, granted);
            self.count_votes(log)?;
        }
        Ok(())
    }

    pub(super) fn on_vote(
        &mut self,
        from: NodeId,
        last_index: Index,
        last_term: Term,
        log: &dyn LogView,
    ) -> Result<()> {
        // Once this term's leader is known, no new vote is given.
        let vote_is_free = self.leader.is_none()
            && self.withheld_term != Some(self.term())
            && (self.hard_state.vote.is_none() || self.votes_twice());
        // The same candidate may ask again: the first answer may be lost.
        let may_vote = vote_is_free || self.hard_state.vote == Some(from);
        let granted = may_vote && self.is_up_to_date(last_index, last_term, log)?;
        defensive!("vote-refused-for-log-or-doubt", may_vote && !granted);
        defensive!(
            "vote-asked-in-withheld-term",
            self.withheld_term == Some(self.term())
        );
        if granted {
            defensive!("vote-granted-again", self.hard_state.vote == Some(from));
            sometimes!(VoteByStranger, !self.is_voter(self.config.id));
            if self.hard_state.vote != Some(from) {
                self.vote_for(from);
            }
            self.reset_timer();
        }
        let body = Body::VoteReply { granted };
        if rule!(VotesAreDurableWhenAnswered) {
            self.send(from, body);
        } else {
            self.send_now(from, self.term(), body);
        }
        Ok(())
    }

    pub(super) fn on_vote_reply(
        &mut self,
        from: NodeId,
        granted: bool,
        log: &dyn LogView,
    ) -> Result<()> {
        if let State::Candidate(votes) = &mut self.state {
            votes.insert(from, granted);
            self.count_votes(log)?;
        }
        Ok(())
    }

    /// A candidate's vote for itself counts like any other: once it is durable.
    pub(super) fn count_own_vote(&mut self, log: &dyn LogView) -> Result<()> {
        let (last_index, last_term) = self.view(log).last()?;
        let own_vote = self.vouches_for(Position::new(last_term, last_index));
        if let State::Candidate(votes) = &mut self.state
            && self.durability.hard_state_waits_for().is_none()
        {
            votes.insert(self.config.id, own_vote);
            self.count_votes(log)?;
        }
        Ok(())
    }

    /// Counts the votes or the pre-votes, and acts on the result once it is certain.
    fn count_votes(&mut self, log: &dyn LogView) -> Result<()> {
        let (State::PreCandidate(votes) | State::Candidate(votes)) = &self.state else {
            return Ok(());
        };
        match quorum::tally(self.membership(), votes) {
            Tally::Won if self.role() == Role::Candidate => self.become_leader(log)?,
            Tally::Won => self.start_election(Why::Majority, log)?,
            Tally::Lost => {
                defensive!("campaign-lost");
                self.become_follower(self.term(), None, Why::Refused);
            }
            Tally::Open => {}
        }
        Ok(())
    }

    /// The *lease*, during which candidates are ignored: whether this node heard from a leader
    /// within the shortest election timeout. Always true on a leader, until it steps down.
    pub(crate) fn is_in_lease(&self) -> bool {
        self.leader.is_some() && self.timer.elapsed_ticks < self.config.election_ticks
    }

    /// Whether the candidate's log is at least as up to date as this node's (thesis, 3.6.1).
    fn is_up_to_date(&self, last_index: Index, last_term: Term, log: &dyn LogView) -> Result<bool> {
        let (own_index, own_term) = self.view(log).last()?;
        let is_complete = (last_term, last_index) >= (own_term, own_index);
        Ok((is_complete || !rule!(OnlyCompleteLogsAreElected))
            && self.vouches_for(Position::new(last_term, last_index)))
    }

    /// Whether to grant a second vote in one term. True only if a rule is broken on purpose.
    fn votes_twice(&self) -> bool {
        !rule!(OneVoteATerm) && !matches!(self.state, State::Candidate(_))
    }

    pub(super) fn is_voter(&self, id: NodeId) -> bool {
        quorum::is_voter(self.membership(), id)
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let voters = quorum::electors(self.membership());
        voters.filter(|&id| id != self.config.id).collect()
    }
}
