//! Membership changes and leadership transfers (*handovers*), on a `Lab`: a cluster driven by hand.
//! `heartbeat(id)` also delivers all messages. `propose(id, 8)` proposes 8 bytes.

use afterimage_engine::raft::{Body, Change, LogView, NotLeader, Refused};
use afterimage_engine::{Index, NodeId, Role, Term};

use crate::raft::lab::{ELECTION_TICKS, HEARTBEAT_TICKS, Lab, elected};

fn voters(lab: &Lab, id: u64) -> Vec<u64> {
    let voters = &lab.core(id).membership().voters;
    voters.iter().map(|id| id.0).collect()
}

/// A cluster whose voters know that 1 is the leader. `spares` more servers may join it.
fn led_by_1(voters: u64, spares: u64) -> Lab {
    let mut lab = Lab::new(voters, spares);
    lab.elect(1);
    lab.heartbeat(1);
    lab
}

#[test]
fn a_server_joins_as_a_learner_and_is_promoted() {
    let mut lab = led_by_1(3, 1);
    for _ in 0..5 {
        lab.propose(1, 8);
    }
    lab.deliver_all();
    // The new server will have to catch up by installing this snapshot.
    lab.save_snapshot(1);
    let n4 = NodeId(4);
    assert_eq!(
        lab.change(1, Change::Promote(n4)),
        Err(Refused::NotLearner(n4))
    );
    lab.change_and_settle(1, Change::AddLearner(n4));
    assert_eq!(lab.core(4).membership().learners, [n4]);
    assert_eq!(lab.oracle.installs, 1);
    lab.change_and_settle(1, Change::Promote(n4));
    for id in 1..=4 {
        assert_eq!(voters(&lab, id), [1, 2, 3, 4]);
    }
    // The quorum is now three of four, so 1 and 4 can't commit alone.
    lab.isolate(&[2, 3]);
    lab.propose(1, 8);
    let commit = lab.core(1).commit_index();
    lab.heartbeat(1);
    assert_eq!(lab.core(1).commit_index(), commit);
    lab.heal();
    lab.heartbeat(1);
    assert_eq!(lab.core(1).commit_index(), commit.next());
}

#[test]
fn a_founder_keeps_the_first_members_if_a_joiners_snapshot_has_none() {
    let mut lab = led_by_1(3, 1);
    lab.isolate(&[3]);
    for _ in 0..20 {
        lab.propose(1, 8);
    }
    lab.heartbeat(1);
    assert_eq!(lab.change(1, Change::AddLearner(NodeId(4))), Ok(()));
    while lab.core(4).commit_index() < Index(4) {
        assert!(lab.deliver(|_| true) > 0);
    }
    assert!(voters(&lab, 4).is_empty());
    lab.save_snapshot(4);
    lab.heartbeat(1);
    lab.change_and_settle(1, Change::Promote(NodeId(4)));
    assert_eq!(lab.hand_over(1, 4), Ok(()));
    lab.deliver_all();
    lab.heal();
    lab.tick(4, HEARTBEAT_TICKS);
    while lab.oracle.installs == 0 {
        assert!(lab.deliver(|_| true) > 0);
    }
    assert_eq!(voters(&lab, 3), [1, 2, 3]);
    // A restart must not depend on the configured members, which the host may have changed since.
    let stored = lab.member(3).disk.meta().unwrap();
    assert_eq!(stored.membership, *lab.core(3).membership());
}

#[test]
fn a_learner_that_lags_is_not_promoted() {
    let mut lab = led_by_1(3, 1);
    let n4 = NodeId(4);
    lab.change_and_settle(1, Change::AddLearner(n4));
    lab.isolate(&[4]);
    lab.propose(1, 8);
    lab.heartbeat(1);
    let promote = Change::Promote(n4);
    assert_eq!(lab.change(1, promote), Err(Refused::NotCaughtUp(n4)));
    lab.heal();
    lab.heartbeat(1);
    assert_eq!(lab.change(1, promote), Ok(()));
}

#[test]
fn changes_come_one_at_a_time() {
    let mut lab = led_by_1(3, 2);
    lab.isolate(&[2, 3]);
    assert_eq!(lab.change(1, Change::AddLearner(NodeId(4))), Ok(()));
    let index = lab.member(1).view.last_index();
    for change in [Change::AddLearner(NodeId(5)), Change::Remove(NodeId(2))] {
        let refused = lab.change(1, change);
        assert_eq!(refused, Err(Refused::ChangePending { index }));
    }
    lab.heal();
    lab.heartbeat(1);
    assert_eq!(lab.change(1, Change::Remove(NodeId(2))), Ok(()));
}

#[test]
fn invalid_changes_are_refused_with_their_reason() {
    let mut lab = led_by_1(2, 1);
    let n = NodeId;
    let not_leader = Refused::NotLeader(NotLeader { leader: Some(n(1)) });
    assert_eq!(lab.change(2, Change::Remove(n(1))), Err(not_leader));
    assert_eq!(lab.hand_over(2, 1), Err(not_leader));
    for (change, refused) in [
        (Change::AddLearner(n(2)), Refused::IsMember(n(2))),
        (Change::Promote(n(2)), Refused::NotLearner(n(2))),
        (Change::Remove(n(3)), Refused::NotMember(n(3))),
    ] {
        assert_eq!(lab.change(1, change), Err(refused));
    }
    lab.change_and_settle(1, Change::AddLearner(n(3)));
    for to in [1, 3] {
        assert_eq!(lab.hand_over(1, to), Err(Refused::NotVoter(n(to))));
    }
    lab.change_and_settle(1, Change::Remove(n(2)));
    let last = lab.change(1, Change::Remove(n(1)));
    assert_eq!(last, Err(Refused::LastVoter(n(1))));
}

/// The Raft membership bug found in 2015: leader 1 starts a change, its successor 2 starts a
/// different one from the same membership, and then 1 returns.
#[test]
fn a_new_leader_changes_nothing_before_it_commits() {
    let mut lab = led_by_1(4, 1);
    lab.isolate(&[1, 5]);
    assert_eq!(lab.change(1, Change::AddLearner(NodeId(5))), Ok(()));
    lab.campaign_until_leader(2);
    let remove = Change::Remove(NodeId(4));
    assert_eq!(lab.change(2, remove), Err(Refused::CommitUnknown));
    lab.deliver_all();
    assert_eq!(lab.change(2, remove), Ok(()));
    // Leader 2 has committed in its own term, so 1 can't be elected with its uncommitted change.
    lab.deliver_all();
    assert_eq!(lab.core(2).membership().voters.len(), 3);
    lab.heal();
    lab.heartbeat(2);
    assert_eq!(voters(&lab, 1), [1, 2, 3]);
    assert_eq!(lab.core(1).membership().learners, []);
}

#[test]
fn a_truncated_change_is_undone_and_a_restart_restores_the_membership() {
    let mut lab = led_by_1(3, 0);
    lab.isolate(&[1]);
    assert_eq!(lab.change(1, Change::Remove(NodeId(3))), Ok(()));
    assert_eq!(voters(&lab, 1), [1, 2]);
    lab.crash(1);
    lab.start(1);
    assert_eq!(voters(&lab, 1), [1, 2], "it was durable");
    lab.elect(2);
    lab.heal();
    lab.heartbeat(2);
    lab.heartbeat(2);
    assert_eq!(voters(&lab, 1), [1, 2, 3]);
    lab.change_and_settle(2, Change::Remove(NodeId(3)));
    lab.save_snapshot(1);
    lab.crash(1);
    lab.start(1);
    assert_eq!(voters(&lab, 1), [1, 2], "the snapshot says so");
}

#[test]
fn a_leader_that_removes_itself_leads_until_that_is_committed() {
    let mut lab = led_by_1(3, 0);
    lab.isolate(&[3]);
    assert_eq!(lab.change(1, Change::Remove(NodeId(1))), Ok(()));
    lab.heartbeat(1);
    // The leader no longer counts itself, and 2 alone is not a majority of 2 and 3.
    assert!(lab.member(1).is_leader());
    assert!(lab.core(1).change_is_pending());
    lab.heal();
    lab.heartbeat(1);
    assert_eq!(lab.core(1).role(), Role::Follower);
    // It told the voter with the longest log to take over.
    lab.deliver_all();
    let leaders = [2, 3].map(|id| lab.member(id).is_leader());
    assert!(leaders.contains(&true), "{leaders:?}");
    assert_eq!(lab.core(2).term(), Term(2));
    lab.tick(1, 5 * ELECTION_TICKS);
    assert_eq!(lab.core(1).role(), Role::Follower);
}

/// Figure 4.6 of the Raft thesis: the removal is uncommitted, and only the removed server can win.
#[test]
fn a_server_whose_removal_is_uncommitted_still_campaigns() {
    let mut lab = led_by_1(2, 0);
    lab.isolate(&[2]);
    assert_eq!(lab.change(1, Change::Remove(NodeId(1))), Ok(()));
    lab.crash(1);
    lab.wire.clear();
    lab.start(1);
    assert_eq!(voters(&lab, 1), [2]);
    lab.heal();
    lab.campaign(1);
    lab.deliver_all();
    // 1 won, committed its removal, and handed over.
    assert_eq!(lab.core(1).commit_index(), Index(3));
    assert!(lab.member(2).is_leader() && !lab.member(1).is_leader());
    assert_eq!(voters(&lab, 2), [2]);
}

/// etcd #8501: 2 must vote, although it has not yet received its own promotion.
#[test]
fn a_learner_votes_before_it_learns_of_its_promotion() {
    let mut lab = led_by_1(1, 1);
    lab.change_and_settle(1, Change::AddLearner(NodeId(2)));
    lab.isolate(&[2]);
    assert_eq!(lab.change(1, Change::Promote(NodeId(2))), Ok(()));
    lab.crash(1);
    lab.wire.clear();
    lab.start(1);
    lab.heal();
    assert_eq!(voters(&lab, 2), [1]);
    lab.elect(1);
    lab.heartbeat(1);
    assert_eq!(voters(&lab, 2), [1, 2]);
    assert!(!lab.core(1).change_is_pending());
}

#[test]
fn a_removed_server_does_not_disrupt_the_cluster() {
    let mut lab = led_by_1(4, 0);
    lab.isolate(&[4]);
    assert_eq!(lab.change(1, Change::Remove(NodeId(4))), Ok(()));
    lab.heartbeat(1);
    lab.heal();
    for _ in 0..20 {
        lab.tick(4, ELECTION_TICKS);
        lab.heartbeat(1);
    }
    assert_eq!(lab.core(4).role(), Role::PreCandidate);
    assert!(lab.member(1).is_leader());
    for id in 1..=4 {
        assert_eq!(lab.core(id).term(), Term(1));
    }
}

#[test]
fn the_leadership_changes_hands_at_once() {
    let mut lab = led_by_1(3, 0);
    // The target lags, so it must catch up before `TimeoutNow` tells it to campaign.
    lab.isolate(&[2]);
    lab.propose(1, 8);
    lab.deliver_all();
    lab.heal();
    assert_eq!(lab.hand_over(1, 2), Ok(()));
    assert!(!lab.wire.iter().any(|sent| sent.body == Body::TimeoutNow));
    lab.heartbeat(1);
    lab.deliver_all();
    assert!(lab.member(2).is_leader());
    assert_eq!(lab.core(2).term(), Term(2));
    assert_eq!(lab.oracle.handovers, 1);
    lab.propose(2, 8);
    lab.deliver_all();
    assert_eq!(lab.core(2).commit_index(), Index(4));
}

#[test]
fn a_handover_refuses_proposals_and_gives_up() {
    let mut lab = led_by_1(3, 0);
    lab.isolate(&[2]);
    lab.propose(1, 8);
    assert_eq!(lab.hand_over(1, 2), Ok(()));
    let to = NodeId(2);
    let refused = Err(Refused::HandingOver { to });
    for tick in 0..ELECTION_TICKS {
        let change = lab.change(1, Change::Remove(to));
        assert_eq!(change, refused, "after {tick} ticks");
        assert_eq!(lab.hand_over(1, 3), refused);
        assert!(!lab.try_propose(1));
        lab.tick(1, 1);
        lab.deliver_all();
    }
    assert!(lab.member(1).is_leader());
    assert!(lab.try_propose(1));
}

/// Shows that the test above can fail: with the rule broken on purpose, the proposal is accepted.
#[cfg(feature = "mutants")]
#[test]
fn a_proposal_in_a_handover_is_found() {
    let _broken = afterimage_engine::rule::Rule::NothingIsProposedInAHandover.broken();
    let mut lab = elected(3);
    lab.heartbeat(1);
    lab.isolate(&[2]);
    lab.propose(1, 8);
    assert_eq!(lab.hand_over(1, 2), Ok(()));
    assert!(lab.try_propose(1), "the scenario above would not see it");
}

#[test]
fn a_stale_timeout_now_is_ignored() {
    let mut lab = elected(3);
    lab.heartbeat(1);
    // `TimeoutNow` is ignored if it comes from a non-leader, or from an older term.
    for (from, term) in [(3, 1), (1, 0)] {
        let order = crate::raft::lab::message(from, 2, term, Body::TimeoutNow);
        lab.step(order);
        assert_eq!(lab.core(2).role(), Role::Follower);
        assert_eq!(lab.core(2).term(), Term(1));
    }
}

#[test]
fn a_learner_with_the_only_log_that_can_win_passes_it_to_the_voters() {
    let mut lab = led_by_1(3, 1);
    lab.change_and_settle(1, Change::AddLearner(NodeId(4)));
    lab.heartbeat(1);
    lab.isolate(&[1]);
    assert_eq!(lab.change(1, Change::Promote(NodeId(4))), Ok(()));
    lab.deliver_all();
    lab.campaign_until_leader(2);
    lab.isolate(&[1, 3]);
    lab.heartbeat(2);
    assert_eq!(lab.terms(4), lab.terms(2));
    assert_ne!(lab.terms(3), lab.terms(2));
    let has_led = |lab: &mut Lab, ticking: &[u64]| {
        let mut has_led = false;
        for _ in 0..10 * ELECTION_TICKS {
            for &id in ticking {
                lab.tick(id, 1);
                while lab.deliver(|_| true) > 0 {
                    has_led |= lab.core(4).is_leader();
                }
            }
        }
        has_led
    };
    lab.heal();
    lab.isolate(&[2]);
    // Nobody asks the learner for its vote until 1 campaigns.
    assert!(!has_led(&mut lab, &[3, 4]));
    has_led(&mut lab, &[1, 3, 4]);
    assert!(lab.core(1).is_leader() || lab.core(3).is_leader());
    assert_eq!(voters(&lab, 1), [1, 2, 3]);
    assert_eq!(lab.terms(1), lab.terms(4));
}
