//! Majority arithmetic for elections, commits and reads. The caller passes the membership;
//! `members.rs` and `change.rs` explain which one is in effect.

use std::collections::BTreeMap;

use crate::ids::NodeId;
use crate::membership::Membership;
use crate::rule::rule;

/// The state of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tally {
    Won,
    /// So many voters refused that no majority is possible any more.
    Lost,
    Open,
}

/// `votes` has the answers so far: `true` if the vote was granted.
pub(super) fn tally(membership: &Membership, votes: &BTreeMap<NodeId, bool>) -> Tally {
    if holds_for_majority(membership, |id| votes.get(&id) == Some(&true)) {
        Tally::Won
    } else if holds_for_majority(membership, |id| votes.get(&id) != Some(&false)) {
        Tally::Open
    } else {
        Tally::Lost
    }
}

pub(super) fn holds_for_majority(
    membership: &Membership,
    condition: impl Fn(NodeId) -> bool,
) -> bool {
    let count = electors(membership).filter(|&id| condition(id)).count();
    2 * count > membership.voters.len()
}

/// The highest `n` such that `value(id) >= n` for a majority of the voters, such as a commit index.
pub(super) fn reached_by_majority(membership: &Membership, value: impl Fn(NodeId) -> u64) -> u64 {
    let mut values: Vec<u64> = electors(membership).map(value).collect();
    // Sorted from the highest down: the first `majority` values belong to a majority.
    values.sort_unstable_by(|a, b| b.cmp(a));
    let majority = membership.voters.len() / 2 + 1;
    values.get(majority - 1).copied().unwrap_or(0)
}

/// The voters. Learners are included only when a test breaks the rule on purpose.
pub(super) fn electors(membership: &Membership) -> impl Iterator<Item = NodeId> {
    let Membership { voters, learners } = membership;
    let voting_learners = learners.iter().filter(|_| !rule!(LearnersDoNotVote));
    voters.iter().chain(voting_learners).copied()
}

pub(super) fn is_voter(membership: &Membership, id: NodeId) -> bool {
    membership.voters.contains(&id)
}

pub(super) fn is_member(membership: &Membership, id: NodeId) -> bool {
    is_voter(membership, id) || membership.learners.contains(&id)
}

/// All members except `id`, voters first.
pub(super) fn others(membership: &Membership, id: NodeId) -> impl Iterator<Item = NodeId> {
    let members = membership.voters.iter().chain(&membership.learners);
    members.copied().filter(move |&other| other != id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(values: &[u64], expected: u64) {
        let membership = Membership {
            voters: (1..=values.len() as u64).map(NodeId).collect(),
            learners: vec![NodeId(99)],
        };
        let value = |id: NodeId| values[id.0 as usize - 1];
        assert_eq!(
            reached_by_majority(&membership, value),
            expected,
            "{values:?}"
        );
        // The two ways to count agree.
        assert!(holds_for_majority(&membership, |id| value(id) >= expected));
        assert!(!holds_for_majority(&membership, |id| value(id) > expected));
    }

    #[test]
    fn a_majority_has_reached_the_median() {
        check(&[7], 7);
        check(&[7, 3], 3);
        check(&[9, 3, 5], 5);
        check(&[9, 3, 5, 4], 4);
        check(&[1, 9, 9, 2, 9], 9);
        check(&[1, 9, 8, 2, 3], 3);
    }

    #[test]
    fn an_election_is_open_until_a_majority_is_won_or_out_of_reach() {
        let membership = Membership {
            voters: vec![NodeId(1), NodeId(2), NodeId(3), NodeId(4)],
            learners: vec![NodeId(5)],
        };
        let result = |yes: &[u64], no: &[u64]| {
            let vote = |id: &u64| (NodeId(*id), yes.contains(id));
            tally(&membership, &yes.iter().chain(no).map(vote).collect())
        };
        assert_eq!(result(&[], &[]), Tally::Open);
        assert_eq!(result(&[1, 2], &[]), Tally::Open);
        assert_eq!(result(&[1, 2, 5], &[]), Tally::Open);
        assert_eq!(result(&[1, 2, 3], &[]), Tally::Won);
        assert_eq!(result(&[1], &[2]), Tally::Open);
        assert_eq!(result(&[1], &[2, 3]), Tally::Lost);
    }
}
