//! One member's ledger, among three voters.

use super::*;

fn member() -> Comparisons {
    let comparisons = Comparisons {
        node: 1,
        state_version: Some(0),
        snapshot_delay: Duration::MAX,
        ..Comparisons::default()
    };
    comparisons.open(Marks::default(), false);
    comparisons
}

/// The member's own digest is 1. `votes` are those of the members from 2 on.
fn compare(member: &Comparisons, marker: u64, votes: &[u128]) {
    member.begin(Index(marker), || Box::new(std::io::empty()));
    member.take_frozen();
    member.hashed(Index(marker), 1);
    let ballots = votes.iter().map(|&digest| Ballot {
        digest,
        is_vote: true,
    });
    lock(&member.ledger)
        .rounds
        .back_mut()
        .unwrap()
        .ballots
        .extend((2..).map(NodeId).zip(ballots));
    judge(member);
}

fn judge(member: &Comparisons) {
    member.judge(&[1, 2, 3].map(NodeId), |_| false);
}

#[test]
fn an_open_round_does_not_renew_a_dispute_that_a_majority_has_ended() {
    let member = member();
    for marker in [5, 9] {
        compare(&member, marker, &[2]);
        assert!(member.trust().is_disputed());
        member.yield_to_majority(Index(marker));
        judge(&member);
        assert!(!member.trust().is_disputed());
    }
}

#[test]
fn both_ends_of_a_copy_hold_their_logs_until_a_later_agreement() {
    for copy in [Comparisons::release_snapshot, Comparisons::admit_snapshot] {
        let member = member();
        assert!(!member.holds_log() && copy(&member, NodeId(2), Index(7)));
        compare(&member, 5, &[1, 1]);
        compare(&member, 8, &[]);
        assert!(member.holds_log());
        compare(&member, 9, &[1, 1]);
        assert!(!member.holds_log());

        let without = Comparisons::default();
        assert!(copy(&without, NodeId(2), Index(7)) && !without.holds_log());
    }
}

#[test]
fn a_snapshot_waits_a_while_for_its_senders_digest() {
    let mut member = member();
    compare(&member, 5, &[]);
    assert!(!member.admit_snapshot(NodeId(2), Index(7)));
    member.snapshot_delay = Duration::ZERO;
    assert!(member.admit_snapshot(NodeId(2), Index(7)));
}

#[test]
fn a_later_agreement_settles_a_dispute_unless_a_copy_has_replaced_the_state() {
    for (copied_upto, trust) in [(4, Trust::Whole), (7, Trust::Disputed(Index(5)))] {
        let mut reputation = Reputation::default();
        reputation.admit_snapshot(Index(copied_upto));
        reputation.take(Verdict::Disputed, Index(5));
        reputation.take(Verdict::Agreed, Index(9));
        assert_eq!(reputation.trust, trust);
    }
}
