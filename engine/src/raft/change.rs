//! Changes of the membership, by one server at a time (Raft thesis, chapter 4).
//!
//! Joint consensus is not used: it could replace any members in one step, but elections, reads,
//! snapshots and restarts would all need a second kind of quorum. If two sets differ by only one
//! member, any majority of one overlaps any majority of the other. These rules make that safe (in
//! the code, `rule!(X)` is true unless a test breaks that rule on purpose):
//!
//! * A membership is in effect from the moment it is in a log, committed or not. If a member
//!   waited for the commit, it could count quorums of two memberships that need not overlap,
//!   without knowing it.
//! * So a membership is undone when it is truncated, and a restart finds it again in the snapshot
//!   and the log; see `Members`.
//! * One change at a time: the next one is refused until the previous one is committed
//!   ([`Refused::ChangePending`]). Two uncommitted changes could make two sets that differ by two
//!   servers.
//! * A leader changes nothing before it has committed an entry of its own term
//!   ([`Refused::CommitUnknown`]). Without this rule, the uncommitted changes of two leaders may
//!   both start from the same membership. For example, from {1,2,3,4}, leader 1 changes to
//!   {1,2,3,4,5}, and leader 2 to {1,2,3}. Then 1 leads again with the votes of {1,5,4}, and
//!   contradicts what 2 has decided with {2,3}. (Ongaro's mail "bug in single-server membership
//!   changes" of 2015.)
//! * A new server is a learner first, and votes only once it has caught up. Otherwise a quorum
//!   that needs it would have to wait for it (4.2.1). Learners change no quorum, but they are
//!   added by the same kind of change.
//! * A member that is asked for a vote decides only by the candidate's log. It votes even for a
//!   candidate that is not in its own membership, and even if it is not a voter itself: the log
//!   entry that changes this may still be on its way (4.1; etcd #8501). The candidate counts only
//!   voters of its own membership.
//! * A leader that removes itself continues to lead, without counting itself, until that change
//!   is committed (4.2.2). A server whose removal is not committed may still have the only log
//!   that can win, so it still campaigns.
//! * A learner may have the only log that can win, too. From {1,2,3}, leader 1 appends the promotion
//!   of 4, which nobody gets. Then 2 leads, sends its first entry only to 4, and dies. Now 1 needs
//!   the vote of 4, and 3 that of 1, and each is refused. So a learner that refuses a candidate for
//!   its log *stands in*: it campaigns, and leads without counting itself until its first commit.
//! * A removed server that does not learn of its removal campaigns in vain: members that hear
//!   from a leader ignore it, and a pre-vote raises no member's term (4.2.3). With the rules of
//!   `serving.rs`, the leader tells it.

use std::collections::BTreeMap;

pub use afterimage_host::raft::{Change, Refused};

use super::LogView;
use super::core::{Raft, State};
use super::quorum;
use crate::defensive::defensive;
use crate::entry::EntryKind;
use crate::error::Result;
use crate::event::Why;
use crate::ids::{Index, NodeId, Term};
use crate::membership::{Membership, encode_membership};
use crate::rule::rule;

impl Raft {
    /// Proposes a change of the membership, and returns its position. The change is in effect
    /// here at once. It is done when it is committed, and undone if another leader replaces it
    /// before that.
    pub fn change_membership(
        &mut self,
        change: Change,
        timestamp_ms: i64,
        log: &dyn LogView,
    ) -> Result<Result<(Index, Term), Refused>> {
        let allowed = self.check_change();
        let next = match allowed.and_then(|()| self.membership_after(change)) {
            Ok(next) => next,
            Err(refused) => return Ok(Err(refused)),
        };
        // A server that is added again may have been told of its removal until now.
        if let (Change::AddLearner(id), State::Leader(leader)) = (change, &mut self.state) {
            defensive!(
                "learner-added-while-dismissed",
                leader.progress.contains_key(&id)
            );
            leader.progress.remove(&id);
        }
        let data = encode_membership(&next).into();
        let index = self.append_own(EntryKind::Membership, data, timestamp_ms, log)?;
        self.replicate_to_members(index.next());
        Ok(Ok((index, self.term())))
    }

    fn check_change(&self) -> Result<(), Refused> {
        let leader = self.proposing_leader()?;
        if self.commit_index < leader.first_own_index && rule!(LeadersCommitBeforeTheyChange) {
            defensive!("change-before-first-commit");
            return Err(Refused::CommitUnknown);
        }
        let index = self.members.changed_at();
        if index > self.commit_index && rule!(OneChangeAtATime) {
            defensive!("change-while-change-pending");
            return Err(Refused::ChangePending { index });
        }
        Ok(())
    }

    fn membership_after(&self, change: Change) -> Result<Membership, Refused> {
        let mut next = self.membership().clone();
        match change {
            Change::AddLearner(id) => {
                if quorum::is_member(&next, id) {
                    return Err(Refused::IsMember(id));
                }
                next.learners.push(id);
            }
            Change::Promote(id) => {
                if !next.learners.contains(&id) {
                    return Err(Refused::NotLearner(id));
                }
                if !self.has_caught_up(id) {
                    return Err(Refused::NotCaughtUp(id));
                }
                next.learners.retain(|&other| other != id);
                next.voters.push(id);
            }
            Change::Remove(id) => {
                if !quorum::is_member(&next, id) {
                    return Err(Refused::NotMember(id));
                }
                if next.voters == [id] {
                    return Err(Refused::LastVoter(id));
                }
                next.learners.retain(|&other| other != id);
                next.voters.retain(|&other| other != id);
            }
        }
        // An entry must be sorted. The configured membership, and a snapshot of it, need not be.
        next.voters.sort_unstable();
        next.learners.sort_unstable();
        next.learners.dedup();
        Ok(next)
    }

    /// Whether all committed entries are durable on member `id`. Under load that is never true of
    /// a distant member, so the rules of `serving.rs` only ask that it keeps up.
    fn has_caught_up(&self, id: NodeId) -> bool {
        if self.serving.is_some() && rule!(LearnersThatKeepUpArePromoted) {
            return self.keeps_up(id);
        }
        let State::Leader(leader) = &self.state else {
            return false;
        };
        let progress = leader.progress.get(&id);
        progress.is_some_and(|other| other.counted_index() >= self.commit_index)
    }

    /// Makes the leader replicate to the new members. Added ones start at `next_index`.
    pub(super) fn replicate_to_members(&mut self, next_index: Index) {
        let others = quorum::others(self.members.current(), self.config.id);
        let mut others: BTreeMap<_, _> = others
            .map(|id| (id, self.new_progress(next_index)))
            .collect();
        let tells_removed = self.tells_removed();
        let State::Leader(leader) = &mut self.state else {
            unreachable!("it has just proposed");
        };
        leader
            .progress
            .retain(|id, _| others.remove(id).is_some() || tells_removed);
        leader.progress.extend(others);
    }

    /// A leader that has removed itself steps down once that is committed, and a learner at its first
    /// commit. The voter with the highest matching index takes over, so that nobody waits for a timeout.
    pub(super) fn step_down_if_removed(&mut self) {
        let is_removed = !self.is_voter(self.config.id) && !self.change_is_pending();
        if is_removed && rule!(RemovedLeadersStepDown) {
            self.abdicate((!self.is_learner()).then_some(Why::Removed));
        }
    }

    /// Whether the membership in effect here is not known to be committed.
    pub fn change_is_pending(&self) -> bool {
        self.members.changed_at() > self.commit_index
    }

    /// The membership in effect at `index`, to be stored in a snapshot that ends there. `index`
    /// must not be before the last snapshot.
    pub fn membership_at(&self, index: Index) -> &Membership {
        if !rule!(SnapshotsHaveChangedMembers) {
            &self.config.membership
        } else if !rule!(SnapshotsHaveTheMembersOfTheirEnd) {
            self.membership()
        } else {
            self.members.at(index)
        }
    }

    /// A snapshot that ends at `last_index` was saved, so earlier memberships are no longer
    /// needed.
    pub fn snapshot_saved(&mut self, last_index: Index) {
        self.history.snapshot_saved(last_index);
        self.members.forget_before(last_index);
    }
}
