//! Checks the rule `membership-safety` on a run's trace (Raft thesis, chapter 4 and 5.1):
//! - Elections and commits have a quorum of the membership at that time.
//! - The quorums before and after a change overlap.
//! - A change is in effect as long as its entry is in the log.
//! - A leader commits nothing more once its removal is committed. A learner that leads commits once.
//! - A snapshot has the membership as of its last entry.

use std::collections::BTreeMap;

use afterimage_host::{
    EntryId, Event, HardState, Index, Membership, NodeId, Role, SnapshotMeta, Term,
};

use super::model::is_majority;
use super::{CheckResult, Checker, ClusterModel, NodeModel, NodeState, broken};
use crate::model::trace::TraceEvent;
use crate::model::trace::names::node_names;

/// This checks each decision, not its consequences: two disjoint quorums hardly ever get to
/// contradict each other in a random run. `model` and `node` are the state *before* the event.
/// `node.membership` is the one that the node uses, with the index of its entry (0: the initial
/// one). `model.members` is the newest committed one.
#[derive(Default, Clone)]
pub struct MembershipSafety {
    /// Durable votes: for each term, the candidate that each node votes for.
    votes: BTreeMap<Term, BTreeMap<NodeId, NodeId>>,
    /// Entries that change the membership, ordered by index. An `EntryId` has no data, so the new
    /// membership is taken from the leader's `MembershipChanged` event.
    changes: BTreeMap<EntryId, Membership>,
    /// A leader's change whose entry is not in its store yet. The append moves it to `changes`.
    proposed: BTreeMap<NodeId, (Index, Membership)>,
    /// The committed memberships, by the index from which each counts.
    history: BTreeMap<Index, Membership>,
    /// Whether followers too must use the membership of their logs.
    pub(super) checks_followers: bool,
}

impl Checker for MembershipSafety {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        if let Some((index, membership)) = &model.members
            && !self.history.contains_key(index)
        {
            self.history.insert(*index, membership.clone());
        }
        match what {
            TraceEvent::Boot { .. } => drop(self.proposed.remove(&id)),
            TraceEvent::Up(contents) => self.note_vote(id, contents.hard_state),
            TraceEvent::Engine(event) => self.check_event(id, event, model)?,
            _ => {}
        }
        Ok(())
    }
}

impl MembershipSafety {
    fn check_event(&mut self, id: NodeId, event: &Event, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match event {
            Event::Appended { entries } => self.note_entries(id, entries),
            Event::HardStateDurable { hard_state } => self.note_vote(id, *hard_state),
            Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. } => {
                self.check_snapshot(meta)?;
            }
            Event::RoleChanged { term, role, .. } if *role == Role::Leader => {
                self.check_election(id, node(), *term)?;
                self.check_uses_its_log(node())?;
            }
            Event::MembershipChanged { index, membership } => {
                self.note_change(id, node(), *index, membership);
                if let (Some(term), Some(former)) = (node().leader_term, &node().membership) {
                    check_change(node(), term, former, membership)?;
                }
            }
            Event::Committed { index, .. } if node().leader_term.is_some() => {
                check_commit(model, node(), *index)?;
                self.check_uses_its_log(node())?;
                check_not_removed(id, node())?;
            }
            // By then it has reported the membership of the entries that it has appended. That of an
            // installed snapshot comes with the snapshot's commit.
            Event::Durable { .. }
                if self.checks_followers
                    && model.is_healthy(id)
                    && node().state == NodeState::Up
                    && node().store.snapshot_index() <= node().commit =>
            {
                self.check_uses_its_log(node())?;
            }
            _ => {}
        }
        Ok(())
    }

    fn note_vote(&mut self, id: NodeId, HardState { term, vote }: HardState) {
        if let Some(candidate) = vote {
            self.votes.entry(term).or_default().insert(id, candidate);
        }
    }

    fn check_election(&self, id: NodeId, node: &NodeModel, term: Term) -> CheckResult {
        let votes = self.votes.get(&term);
        let voted = |voter: NodeId| votes.and_then(|votes| votes.get(&voter)) == Some(&id);
        match &node.membership {
            Some((_, membership)) if !is_majority(membership, voted) => broken(format!(
                "leads in term {term} without the votes of a quorum"
            )),
            _ => Ok(()),
        }
    }

    /// Notes a leader's new membership. The leader's own entry at that index holds it, and may not
    /// be in its store yet.
    fn note_change(&mut self, id: NodeId, node: &NodeModel, index: Index, membership: &Membership) {
        if node.leader_term.is_none() {
            return;
        }
        match node.store.entry(index) {
            Some(entry) => drop(self.changes.insert(entry, membership.clone())),
            None => drop(self.proposed.insert(id, (index, membership.clone()))),
        }
    }

    fn note_entries(&mut self, id: NodeId, entries: &[EntryId]) {
        let proposed = self.proposed.get(&id).map(|(index, _)| *index);
        if let Some(entry) = entries.iter().find(|entry| Some(entry.index) == proposed)
            && let Some((_, membership)) = self.proposed.remove(&id)
        {
            self.changes.insert(*entry, membership);
        }
    }

    /// A membership counts from the moment its entry is in the log, committed or
    /// not, until it is truncated.
    fn check_uses_its_log(&self, node: &NodeModel) -> CheckResult {
        let Some((_, own)) = &node.membership else {
            return Ok(());
        };
        let mut newest_first = self.changes.iter().rev();
        let change = newest_first.find(|(entry, _)| node.store.entry(entry.index) == Some(**entry));
        let logged = match change {
            Some((entry, membership)) => Some((entry.index, membership)),
            None => self.membership_at(node.store.snapshot_index()),
        };
        match logged {
            Some((_, membership))
                if node.leader_term.is_none() && self.is_unknown(own, membership) =>
            {
                Ok(())
            }
            Some((index, membership)) if membership != own => broken(format!(
                "{} by {}, and its log has {} of index {index}",
                if node.leader_term.is_some() {
                    "leads"
                } else {
                    "goes"
                },
                in_words(own),
                in_words(membership)
            )),
            _ => Ok(()),
        }
    }

    /// A snapshot must hold the membership in force at its last entry. Up to the first change it
    /// may hold none, because a late joiner does not know the initial members (*founders*).
    fn check_snapshot(&self, meta: &SnapshotMeta) -> CheckResult {
        let Some((index, membership)) = self.membership_at(meta.last_index) else {
            return Ok(());
        };
        if self.is_unknown(&meta.membership, membership) || *membership == meta.membership {
            return Ok(());
        }
        broken(format!(
            "a snapshot up to {} has {}, but {} counts from {index} on",
            meta.last_index,
            in_words(&meta.membership),
            in_words(membership)
        ))
    }

    /// Whether `own` is that of a late joiner, which was never told the initial members.
    fn is_unknown(&self, own: &Membership, in_force: &Membership) -> bool {
        let founders = self.history.first_key_value().map(|(_, first)| first);
        Some(in_force) == founders && *own == Membership::default()
    }

    /// The committed membership in force at `index`. `None` if the run did not say who takes part.
    fn membership_at(&self, index: Index) -> Option<(Index, &Membership)> {
        let upto = self.history.range(..=index).next_back();
        upto.map(|(index, membership)| (*index, membership))
    }
}

/// A leader that is removed leads until its removal is committed, and commits nothing after that.
fn check_not_removed(id: NodeId, node: &NodeModel) -> CheckResult {
    let is_first_commit = node.store.term(node.commit) != node.leader_term;
    match &node.membership {
        Some((_, membership)) if membership.learners.contains(&id) && is_first_commit => Ok(()),
        // `node.commit` excludes this commit, so the commit of the removal itself passes.
        Some((index, membership)) if *index <= node.commit && !membership.voters.contains(&id) => {
            broken(format!("still leads, though removed with index {index}"))
        }
        _ => Ok(()),
    }
}

/// `(n1 n2)`, or with a learner `(n1 n2 | n3)`.
fn in_words(membership: &Membership) -> String {
    let voters = node_names(&membership.voters).join(" ");
    match &membership.learners[..] {
        [] => format!("({voters})"),
        learners => format!("({voters} | {})", node_names(learners).join(" ")),
    }
}

/// Checks a membership that a leader proposes. It takes effect at once.
fn check_change(
    node: &NodeModel,
    term: Term,
    (former_at, former): &(Index, Membership),
    next: &Membership,
) -> CheckResult {
    if !quorums_overlap(&former.voters, &next.voters) {
        return broken("the old and the new membership have quorums that do not overlap");
    }
    if *former_at > node.commit {
        return broken(format!(
            "changes the membership of index {former_at}, committed is {}",
            node.commit
        ));
    }
    // Without this rule, two leaders could change the same membership in ways that differ by two
    // servers.
    match node.store.term(node.commit) {
        Some(committed) if committed < term => broken(format!(
            "changes the membership in term {term} without a committed entry of it"
        )),
        _ => Ok(()),
    }
}

/// When a leader commits an entry, a quorum must have it durable. A voter with a bad disk counts,
/// because it may have had the entry.
fn check_commit(model: &ClusterModel, node: &NodeModel, index: Index) -> CheckResult {
    let Some((_, membership)) = &node.membership else {
        return Ok(());
    };
    let entry = node.store.entry(index);
    let has = |id: NodeId| {
        let store = &model.node(id).store;
        let same = store.snapshot_index() >= index || store.entry(index) == entry;
        !model.is_healthy(id) || (store.durable_index() >= index && same)
    };
    if is_majority(membership, has) {
        return Ok(());
    }
    broken(format!("commits {index}, which is not on a quorum"))
}

/// Whether every majority of one set shares a member with every majority of the other. The worst
/// case is that each majority first takes the members that the other set does not have.
fn quorums_overlap(one: &[NodeId], other: &[NodeId]) -> bool {
    let common = one.iter().filter(|id| other.contains(id)).count();
    // The fewest common members that a majority of `set` must include.
    let shared = |set: &[NodeId]| {
        let majority = set.len() / 2 + 1;
        majority.saturating_sub(set.len() - common)
    };
    shared(one) + shared(other) > common
}

#[cfg(test)]
mod tests {
    // The tests build traces by hand. "2/3" is the entry of term 2 at index 3. The arguments are
    // `changed(node, index, voters)`, `committed(node, index, term)` and `durable(node, index)`.
    use afterimage_host::Role::Leader;
    use afterimage_host::{Membership, NodeId};

    use super::super::testing::*;
    use super::quorums_overlap;
    use crate::model::trace::TraceEvent;
    use crate::model::verdict::Invariant::MembershipSafety as RULE;

    #[test]
    fn quorums_overlap_if_the_sets_differ_by_one_server() {
        #[track_caller]
        fn overlap(one: &[u64], other: &[u64]) -> bool {
            let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
            let (one, other) = (ids(one), ids(other));
            assert_eq!(quorums_overlap(&one, &other), quorums_overlap(&other, &one));
            quorums_overlap(&one, &other)
        }
        for n in 2..8 {
            let set: Vec<u64> = (1..=n).collect();
            assert!(overlap(&set, &set));
            assert!(overlap(&set, &set[1..]));
        }
        assert!(!overlap(&[1, 2, 3], &[1, 2, 4]));
        assert!(!overlap(&[1, 2, 3], &[1, 2, 3, 4, 5]));
        assert!(overlap(&[1, 2, 3, 4], &[1, 2, 3, 5]));
        assert!(!overlap(&[1], &[2]));
    }

    /// n1 leads {n1, n2, n3} in term 2, elected with n2's vote, with 1/1 in its log.
    fn leader() -> Stream {
        elected(&[1, 2])
    }

    fn elected(by: &[u64]) -> Stream {
        let mut stream = three_members();
        for id in 1..=3 {
            stream = stream.append(id, "1/1").durable(id, 1);
        }
        for id in by {
            stream = stream.hard_state(*id, 2, Some(1));
        }
        stream.role(1, 2, Leader)
    }

    /// The leader has committed 2/2, an entry of its own term, with n2.
    fn settled() -> Stream {
        let own = leader().append(1, "2/2").durable(1, 2);
        own.append(2, "2/2").durable(2, 2).committed(1, 2, 2)
    }

    fn n2_wins(term: u64, stream: Stream) -> Stream {
        let voted = (1..=3).fold(stream, |stream, id| stream.hard_state(id, term, Some(2)));
        voted.role(2, term, Leader)
    }

    #[test]
    fn a_leader_has_the_votes_of_a_quorum() {
        elected(&[2, 3]).passes();
        elected(&[1]).breaks(RULE);
    }

    #[test]
    fn a_committed_entry_is_on_a_quorum() {
        let own = leader().append(1, "2/2").durable(1, 2);
        own.committed(1, 2, 2).breaks(RULE);
        let two = own.append(2, "2/2");
        two.committed(1, 2, 2).breaks(RULE);
        two.durable(2, 2).committed(1, 2, 2).passes();
        own.installed(2, "2/2", DROPS_LOG)
            .committed(1, 2, 2)
            .passes();
        let other = own.append(2, "1/2").durable(2, 2);
        other.committed(1, 2, 2).breaks(RULE);
        // A node with a bad disk may have had the entry.
        own.rotten(2).committed(1, 2, 2).passes();
    }

    #[test]
    fn a_leader_that_left_does_not_count() {
        let left = || {
            let left = settled().changed(1, 3, &[2, 3]).append(1, "2/3");
            left.durable(1, 3).append(2, "2/3").durable(2, 3)
        };
        left().committed(1, 3, 2).breaks(RULE);
        let third = left().append(3, "2/2..3");
        third.durable(3, 3).committed(1, 3, 2).passes();
    }

    #[test]
    fn a_leader_changes_one_member_at_a_time_after_a_commit_in_its_term() {
        leader().changed(1, 2, &[1, 2, 3, 4]).breaks(RULE);
        let changed = settled().changed(1, 3, &[1, 2, 3, 4]).append(1, "2/3");
        changed.passes();
        changed.changed(1, 4, &[1, 2, 3, 4, 5]).breaks(RULE);
        settled().changed(1, 3, &[1, 2, 3, 4, 5]).breaks(RULE);
        // A follower takes the membership that it is sent, and goes back when its entry is
        // truncated.
        let followed = settled().changed(3, 3, &[1, 2, 3, 4, 5]);
        followed.changed(3, 0, &[1, 2, 3]).passes();
    }

    /// n1 leads in term 2, has committed 2/2, and proposes to add n4 with 2/3, which n2 also has
    /// and n3 does not.
    fn proposed() -> Stream {
        let changed = settled().changed(1, 3, &[1, 2, 3, 4]).append(1, "2/3");
        let own = changed.durable(1, 3);
        own.append(2, "2/3").durable(2, 3)
    }

    #[test]
    fn a_change_counts_as_soon_as_it_is_in_the_log() {
        n2_wins(3, proposed()).breaks(RULE);
        n2_wins(3, proposed().changed(2, 3, &[1, 2, 3, 4])).passes();
    }

    #[test]
    fn a_truncated_change_no_longer_counts() {
        // n2's change was replaced by an entry of n3, and n2 leads after that.
        let replaced = || {
            let taken = proposed().changed(2, 3, &[1, 2, 3, 4]);
            let cut = taken.truncate(2, 3).append(2, "3/3");
            cut.truncated(2, 3).durable(2, 3)
        };
        n2_wins(4, replaced()).breaks(RULE);
        n2_wins(4, replaced().changed(2, 0, &[1, 2, 3])).passes();
    }

    #[test]
    fn a_removed_leader_leads_until_its_removal_is_committed() {
        let left = || {
            let left = settled().changed(1, 3, &[2, 3]).append(1, "2/3..4");
            (2..=3).fold(left, |stream, id| {
                let missing = if id == 2 { "2/3..4" } else { "2/2..4" };
                stream.append(id, missing).durable(id, 4)
            })
        };
        left().committed(1, 3, 2).passes();
        left().committed(1, 4, 2).passes();
        left().committed(1, 3, 2).committed(1, 4, 2).breaks(RULE);
    }

    #[test]
    fn a_learner_that_leads_commits_only_once() {
        let learner = || {
            let members = Membership {
                voters: vec![NodeId(2), NodeId(3)],
                learners: vec![NodeId(1)],
            };
            let founded = Stream::new().push(None, TraceEvent::Members(members));
            let known = (1..=3).fold(founded, |stream, id| {
                let up = stream.boot(id).up(id, empty());
                up.append(id, "1/1").durable(id, 1)
            });
            let vote = |stream: Stream, id| stream.hard_state(id, 2, Some(1));
            let leads = (1..=3).fold(known, vote).role(1, 2, Leader);
            (1..=3).fold(leads, |stream, id| {
                stream.append(id, "2/2..3").durable(id, 3)
            })
        };
        learner().committed(1, 2, 2).passes();
        learner().committed(1, 2, 2).committed(1, 3, 2).breaks(RULE);
    }

    #[test]
    fn a_snapshot_has_the_members_at_its_last_entry() {
        let committed = || {
            let known = proposed().append(3, "2/2..3").durable(3, 3);
            known.committed(1, 3, 2)
        };
        let (three, four) = ([1, 2, 3], [1, 2, 3, 4]);
        committed().saved_with(1, "2/2", &three).passes();
        committed().saved_with(1, "2/2", &four).breaks(RULE);
        committed().saved_with(1, "2/3", &four).passes();
        committed().saved_with(1, "2/3", &three).breaks(RULE);
        // A member that joins later does not know the founders, but knows every change.
        committed().saved_with(1, "2/2", &[]).passes();
        committed().saved_with(1, "2/3", &[]).breaks(RULE);
    }
}
