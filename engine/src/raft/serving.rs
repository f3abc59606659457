//! The rules by which a healthy majority keeps serving, whatever the other members suffer. They
//! need no message of their own. Each node has them. A bare core lacks them, so that it can be
//! compared with other Rafts step by step.
//!
//! A leader's heartbeats keep the others from electing another one. So it must go by itself when it
//! is the obstacle, and stay when nobody could do better. `window.rs` and `catch_up.rs` have the
//! rules for members that are far away or behind.

use std::collections::VecDeque;
use std::fmt;

use super::core::{Raft, State};
use super::leader::Leader;
use super::progress::Progress;
use super::quorum;
use super::window::Window;
use super::{Body, LogView, Message};
use crate::defensive::defensive;
use crate::ids::{Index, NodeId, Term};
use crate::rule::rule;

// In election timeouts.
/// A batch that is not durable after this long is *stalled*.
const STALLED_TIMEOUTS: u64 = 2;
/// After this long, a leader that is stalled or commits nothing steps down. It then leaves the
/// next election to the others for as long.
const STUCK_TIMEOUTS: u64 = 4;

/// What the rules need to know of the store.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Serving {
    pub(super) chunk_bytes: usize,
}

/// What a leader remembers of its recent commits.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Pace {
    /// The commit index at each tick of the last election timeout, oldest first.
    commits: VecDeque<Index>,
    /// For how long entries have waited without any commit.
    stuck_ticks: u64,
}

/// Removing this voter would leave no majority of voters that work. The cluster could then commit
/// nothing, not even the change that undoes the removal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub struct MajorityAtRisk {
    pub removed: NodeId,
    /// The remaining voters that have not answered for an election timeout.
    pub silent: Vec<NodeId>,
    /// Those that may soon work again: they lag, or have missed a few heartbeats.
    pub lagging: Vec<NodeId>,
}

impl fmt::Display for MajorityAtRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let removed = self.removed;
        write!(
            f,
            "without member {removed}, no majority of the voters works"
        )?;
        let silent = self.silent.iter().map(|id| (id, "does not answer"));
        let lagging = self.lagging.iter().map(|id| (id, "is behind"));
        for (at, (id, what)) in silent.chain(lagging).enumerate() {
            write!(f, "{} member {id} {what}", if at == 0 { ":" } else { "," })?;
        }
        Ok(())
    }
}

impl Leader {
    /// What was committed an election timeout ago. A member that has it *keeps up*: Raft thesis,
    /// 4.2.1. It must also have an entry of this term, because a new leader knows no older commits.
    fn recent_commit(&self) -> Index {
        let oldest = self.pace.commits.front().copied().unwrap_or_default();
        oldest.max(self.first_own_index)
    }
}

impl Raft {
    pub(crate) fn keep_serving(&mut self, chunk_bytes: usize) {
        self.serving = Some(Serving { chunk_bytes });
    }

    pub(super) fn new_progress(&self, next_index: Index) -> Progress {
        let window = self
            .serving
            .map(|serving| Window::new(&self.config, serving.chunk_bytes));
        Progress::new(next_index, window)
    }

    fn timeouts(&self, count: u64) -> u64 {
        count * u64::from(self.config.election_ticks)
    }

    /// Whether a write has been waiting for the disk for two election timeouts.
    pub(crate) fn is_stalled(&self) -> bool {
        self.counts_as_stalled(self.durability.waited_ticks())
    }

    pub(crate) fn counts_as_stalled(&self, waited_ticks: u64) -> bool {
        waited_ticks >= self.timeouts(STALLED_TIMEOUTS)
    }

    /// Whether this member leaves elections to the others.
    pub(super) fn abstains(&self) -> bool {
        self.serving.is_some() && (self.abstain_ticks > 0 || self.is_stalled())
    }

    /// A follower answers an `Append` only once it is durable. One whose disk is slow to do that
    /// repeats its last answer, so that the leader can tell it from one that gets no entries.
    pub(super) fn answers_early(&self) -> bool {
        self.serving.is_some() && self.durability.waited_ticks() >= self.timeouts(1)
    }

    /// The same for an `Append` that has to wait for the state machine, as others have for so long.
    pub(crate) fn answer_held(&mut self, append: &Message, waited_ticks: u64) {
        if self.serving.is_some()
            && waited_ticks >= self.timeouts(1)
            && (self.leader, self.term()) == (Some(append.from), append.term)
            && !self.is_leader()
            && !self.is_finishing_install()
            && rule!(BusyFollowersAnswer)
        {
            defensive!("held-append-answered");
            self.acknowledge(append.from);
        }
    }

    /// Called on each tick of a leader.
    pub(super) fn tick_serving(&mut self, log: &dyn LogView) {
        let last_index = self.view(log).last_index();
        let State::Leader(leader) = &mut self.state else {
            return;
        };
        let (pace, election_ticks) = (&mut leader.pace, self.config.election_ticks);
        let is_stuck =
            last_index > self.commit_index && pace.commits.back() == Some(&self.commit_index);
        pace.stuck_ticks = if is_stuck { pace.stuck_ticks + 1 } else { 0 };
        pace.commits.push_back(self.commit_index);
        if pace.commits.len() > election_ticks as usize {
            pace.commits.pop_front();
        }
        // `check_removal` needs the commits on any node.
        if self.serving.is_none() {
            return;
        }
        let recent_commit = leader.recent_commit();
        for progress in leader.progress.values_mut() {
            progress.review_catch_up(recent_commit, last_index, election_ticks);
        }
        self.dismiss_removed();
        if self.is_outrun() && rule!(StalledLeadersHandOver) {
            defensive!("stalled-leader-outrun");
            self.hand_over_or_resign();
        } else if self.is_in_the_way() && rule!(StuckLeadersStepDown) {
            defensive!("stuck-leader-resigns");
            self.resign();
        }
    }

    /// Whether the others commit without this leader's disk, and are well ahead of it. The leader
    /// then answers no client, because it applies only what is durable here.
    fn is_outrun(&self) -> bool {
        let State::Leader(leader) = &self.state else {
            return false;
        };
        let earlier_commit = leader.pace.commits.front();
        self.is_stalled() && earlier_commit.is_some_and(|commit| *commit > self.durable_index())
    }

    fn hand_over_or_resign(&mut self) {
        let Ok(leader) = self.proposing_leader() else {
            return; // it is handing over
        };
        let working = leader.progress.iter();
        let working = working.filter(|(id, _)| self.is_voter(**id) && self.keeps_up(**id));
        let successor = working
            .max_by_key(|(id, progress)| (!self.unready.contains(id), progress.match_index()));
        match successor.map(|(id, _)| *id) {
            Some(to) if self.durability.waited_ticks() < self.timeouts(STUCK_TIMEOUTS) => {
                let began = self.transfer_leadership(to);
                began.expect("it takes proposals, and the successor is another voter");
            }
            _ => {
                defensive!("stalled-leader-resigns");
                self.resign();
            }
        }
    }

    /// Whether nothing is committed, and the other voters may have a majority that could commit:
    /// those that have the next entry, and those that this leader's entries don't reach. Members
    /// that answer and lack it are stalled or catching up, and no other leader would change that.
    fn is_in_the_way(&self) -> bool {
        let State::Leader(leader) = &self.state else {
            return false;
        };
        let may_be_able = |progress: &Progress| {
            progress.counted_index() > self.commit_index
                || progress.unanswered_ticks() >= self.timeouts(STALLED_TIMEOUTS)
        };
        leader.pace.stuck_ticks >= self.timeouts(STUCK_TIMEOUTS)
            && quorum::holds_for_majority(self.membership(), |id| {
                leader.progress.get(&id).is_some_and(may_be_able)
            })
            && !(self.is_about_to_commit(leader) && rule!(LeadersWaitForThoseWhoCatchUp))
    }

    /// Whether a majority has the next entry, or is on its way there. Another leader would begin
    /// each snapshot again.
    fn is_about_to_commit(&self, leader: &Leader) -> bool {
        quorum::holds_for_majority(self.membership(), |id| match leader.progress.get(&id) {
            Some(progress) => {
                progress.counted_index() > self.commit_index
                    || progress.ticks_without_advance() < self.timeouts(STUCK_TIMEOUTS)
            }
            None => !self.is_stalled(),
        })
    }

    /// See `Node::step_down`.
    pub(crate) fn step_down(&mut self) {
        if self.is_leader() {
            self.abstain_ticks = self.timeouts(STUCK_TIMEOUTS);
            self.abdicate(None);
        }
    }

    fn resign(&mut self) {
        self.abstain_ticks = self.timeouts(STUCK_TIMEOUTS);
        self.become_follower(self.term(), None, None);
    }

    /// Another member has won a pre-vote, so the others can elect a leader. They may need several
    /// attempts, and the one that has resigned would win in between with its longer log.
    ///
    /// A candidate that is no voter leads only for one commit, and may then need this member.
    pub(super) fn prolong_abstention(&mut self, candidate: NodeId) {
        if self.abstain_ticks > 0 && self.may_be_voter(candidate) {
            defensive!("abstention-prolonged");
            self.abstain_ticks = self.timeouts(STUCK_TIMEOUTS);
        }
    }

    /// On a leader: whether member `id` answers, and is at most an election timeout behind.
    pub(super) fn keeps_up(&self, id: NodeId) -> bool {
        let State::Leader(leader) = &self.state else {
            return false;
        };
        let Some(progress) = leader.progress.get(&id) else {
            return id == self.config.id && !self.is_stalled();
        };
        // One or two heartbeats may get lost.
        let silent_ticks_max = (3 * u64::from(self.config.heartbeat_ticks)).min(self.timeouts(1));
        progress.silent_ticks() <= silent_ticks_max
            && progress.counted_index() >= leader.recent_commit()
    }

    /// See `Node::check_removal`.
    pub(crate) fn check_removal(&self, removed: NodeId) -> Result<(), MajorityAtRisk> {
        let State::Leader(leader) = &self.state else {
            return Ok(());
        };
        let mut after = self.membership().clone();
        after.voters.retain(|id| *id != removed);
        // `change_membership` has its own answers for a removal that is not possible.
        if !self.is_voter(removed)
            || after.voters.is_empty()
            || quorum::holds_for_majority(&after, |id| self.keeps_up(id))
            || !rule!(ChangesKeepAWorkingMajority)
        {
            return Ok(());
        }
        let is_silent = |id: &NodeId| {
            let progress = leader.progress.get(id);
            progress.is_some_and(|progress| progress.silent_ticks() >= self.timeouts(1))
        };
        after.voters.retain(|id| !self.keeps_up(*id));
        let (silent, lagging) = after.voters.into_iter().partition(is_silent);
        Err(MajorityAtRisk {
            removed,
            silent,
            lagging,
        })
    }

    /// Whether the leader goes on replicating to a member that it has removed. Otherwise that
    /// member would never learn of its removal, and campaign forever.
    pub(super) fn tells_removed(&self) -> bool {
        self.serving.is_some() && rule!(RemovedMembersAreTold)
    }

    /// A server that is no member asks for pre-votes, so it has missed its removal. `term` is the
    /// one after its own. If its own is newer than this leader's, its answers would depose the leader.
    pub(super) fn tell_if_removed(&mut self, from: NodeId, term: Term, log: &dyn LogView) {
        if !self.is_leader()
            || !self.tells_removed()
            || term > self.term().next()
            || quorum::is_member(self.membership(), from)
        {
            return;
        }
        let progress = self.new_progress(self.view(log).last_index().next());
        if let State::Leader(leader) = &mut self.state {
            defensive!("removed-member-asks-for-pre-vote");
            leader.progress.entry(from).or_insert(progress);
        }
    }

    /// Ends the replication to each removed member that has its removal, or is gone. If the last
    /// heartbeat gets lost, the member campaigns, and is told again.
    fn dismiss_removed(&mut self) {
        let (changed_at, gone_ticks) = (self.members.changed_at(), self.timeouts(STALLED_TIMEOUTS));
        let State::Leader(leader) = &mut self.state else {
            return;
        };
        let is_done = |id: &NodeId, progress: &mut Progress| {
            !quorum::is_member(self.members.current(), *id)
                && (progress.match_index().min(self.commit_index) >= changed_at
                    || progress.silent_ticks() >= gone_ticks)
        };
        let done: Vec<_> = leader.progress.extract_if(.., is_done).collect();
        for (id, progress) in done {
            let commit = self.commit_index.min(progress.match_index());
            // Round 0 confirms no read.
            self.send(id, Body::Heartbeat { commit, round: 0 });
        }
    }

    /// Whether this node was a member, and knows that its removal is committed.
    pub(crate) fn is_removed(&self) -> bool {
        let has_it = |membership| quorum::is_member(membership, self.config.id);
        !has_it(self.membership())
            && !self.change_is_pending()
            && (has_it(&self.config.membership) || self.members.all().any(has_it))
    }

    /// Whether this node is a voter or a learner by its own log.
    pub(crate) fn is_member(&self) -> bool {
        quorum::is_member(self.membership(), self.config.id)
    }

    /// The first entry that a member needs which is catching up.
    pub(crate) fn needed_from(&self) -> Option<Index> {
        let State::Leader(leader) = &self.state else {
            return None;
        };
        let needs = leader.progress.values().filter_map(Progress::needed_from);
        needs.min().filter(|_| rule!(LogsAreKeptForCatchingUp))
    }

    /// How much of the snapshot is to go into the next piece for `to`. `None`: one chunk.
    pub(crate) fn piece_bytes(&self, to: NodeId) -> Option<usize> {
        let State::Leader(leader) = &self.state else {
            return None;
        };
        let bytes = leader.progress.get(&to)?.piece_bytes();
        bytes.filter(|_| rule!(PiecesFollowTheLink))
    }
}
