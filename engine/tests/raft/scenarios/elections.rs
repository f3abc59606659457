//! Elections: pre-votes, votes, and what must be durable before a member answers.
//!
//! `elected(n)` is a cluster of n with leader 1. A `slow` member's batches wait for `persist_one`.
//! `step` delivers one `message(from, to, term, body)`. `sent_by` lists undelivered ones. Also:
//! `entry(index, term)`, `vote_request(index, term)`, `append((index, term), commit, entries)`.

use afterimage_engine::raft::Body;
use afterimage_engine::{Index, NodeId, Role, Term};

use crate::raft::lab::{
    ELECTION_TICKS, accepted, append, elected, entry, lab, message, vote_request,
};

#[test]
fn an_isolated_member_does_not_raise_the_term() {
    let mut lab = elected(3);
    lab.isolate(&[3]);
    for _ in 0..50 {
        lab.heartbeat(1);
        lab.tick(3, ELECTION_TICKS);
        lab.deliver_all();
    }
    assert_eq!(lab.core(3).role(), Role::PreCandidate);
    lab.heal();
    lab.heartbeat(1);
    assert!(lab.member(1).is_leader());
    for id in 1..=3 {
        assert_eq!(lab.core(id).term(), Term(1));
        assert_eq!(lab.core(id).leader(), Some(NodeId(1)));
    }
}

#[test]
fn a_live_leader_is_not_disturbed_by_votes() {
    let mut lab = elected(3);
    let (last_index, last_term) = (Index(9), Term(9));
    for body in [
        Body::PreVote {
            last_index,
            last_term,
        },
        vote_request(9, 9),
    ] {
        for to in [1, 2] {
            lab.step(message(3, to, 9, body.clone()));
            assert_eq!(lab.sent_by(to), []);
            assert_eq!(lab.core(to).term(), Term(1));
        }
    }
}

#[test]
fn a_member_with_a_newer_term_is_let_in_again() {
    let mut lab = elected(3);
    // A forged vote request takes member 3 to term 8. Its reply is lost.
    lab.isolate(&[1, 2]);
    lab.tick(3, ELECTION_TICKS);
    lab.step(message(2, 3, 8, vote_request(0, 0)));
    assert_eq!(lab.core(3).term(), Term(8));
    lab.deliver_all();
    lab.heal();
    // Its answer to the old leader's heartbeat ends that leadership ...
    lab.heartbeat(1);
    assert!(!lab.member(1).is_leader());
    // ... and member 2 learns the term in its first campaign, then wins the second.
    lab.campaign(2);
    lab.deliver_all();
    assert_eq!(lab.core(2).term(), Term(8));
    lab.elect(2);
    lab.heartbeat(2);
    assert_eq!(lab.core(3).leader(), Some(NodeId(2)));
    assert_eq!(lab.core(3).term(), Term(9));
}

#[test]
fn a_leader_without_a_quorum_steps_down() {
    let mut lab = elected(5);
    lab.isolate(&[3, 4]);
    for _ in 0..20 {
        lab.heartbeat(1);
    }
    assert!(lab.member(1).is_leader());
    lab.isolate(&[5]);
    for _ in 0..ELECTION_TICKS {
        lab.heartbeat(1);
    }
    assert!(!lab.member(1).is_leader());
    assert_eq!(lab.core(1).leader(), None);
}

#[test]
fn a_second_vote_in_a_term_is_refused() {
    let mut lab = lab(3);
    let body = vote_request(0, 0);
    for (from, granted) in [(1, true), (3, false), (1, true)] {
        lab.wire.clear();
        lab.step(message(from, 2, 1, body.clone()));
        assert_eq!(lab.sent_by(2), [Body::VoteReply { granted }]);
    }
}

#[test]
fn no_message_of_a_term_is_sent_before_the_term_is_durable() {
    let mut lab = lab(3);
    lab.slow(2);
    let body = vote_request(0, 0);
    lab.step(message(1, 2, 1, body.clone()));
    lab.step(message(1, 2, 1, append((0, 0), 0, vec![entry(1, 1)])));
    lab.step(message(1, 2, 1, append((9, 1), 0, vec![])));
    let (commit, round) = (Index(0), 3);
    lab.step(message(1, 2, 1, Body::Heartbeat { commit, round }));
    assert_eq!(lab.sent_by(2), []);
    // The vote first, then the entry of a later batch.
    lab.persist_one(2);
    let sent = lab.sent_by(2);
    assert_eq!(sent[0], Body::VoteReply { granted: true });
    assert!(
        sent.contains(&Body::HeartbeatReply { round: 3 }),
        "{sent:?}"
    );
    assert!(!sent.contains(&accepted(1)), "{sent:?}");
    lab.persist_one(2);
    assert_eq!(lab.sent_by(2).last(), Some(&accepted(1)));
    // A candidate asks for votes only once its own vote is durable.
    lab.slow(3);
    lab.tick(3, 2 * ELECTION_TICKS);
    lab.wire.clear();
    lab.step(message(1, 3, 1, Body::PreVoteReply { granted: true }));
    assert_eq!(
        (lab.core(3).role(), lab.sent_by(3)),
        (Role::Candidate, vec![])
    );
    lab.persist_one(3);
    assert!(matches!(
        lab.sent_by(3)[..],
        [Body::Vote { .. }, Body::Vote { .. }]
    ));
}

#[test]
fn a_candidates_own_vote_counts_once_it_is_durable() {
    let mut lab = lab(3);
    lab.step(message(1, 3, 1, append((0, 0), 0, vec![entry(1, 1)])));
    lab.slow(3);
    lab.step(message(1, 3, 1, append((1, 1), 0, vec![entry(2, 1)])));
    lab.tick(3, 2 * ELECTION_TICKS);
    lab.step(message(2, 3, 2, Body::PreVoteReply { granted: true }));
    lab.step(message(2, 3, 2, Body::VoteReply { granted: true }));
    // First the entry, then the vote.
    lab.persist_one(3);
    assert_eq!(lab.core(3).role(), Role::Candidate);
    lab.persist_one(3);
    assert_eq!(lab.core(3).role(), Role::Leader);
}
