//! The membership that a member is configured with.

use afterimage_engine::raft::{Change, Config, Raft};
use afterimage_engine::{Error, Membership, NodeId, Result};

use crate::raft::image::Image;
use crate::raft::lab::{Lab, elected};

fn membership(voters: &[u64], learners: &[u64]) -> Membership {
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
    Membership {
        voters: ids(voters),
        learners: ids(learners),
    }
}

fn start(membership: Membership, image: &Image) -> Result<Raft> {
    let config = Config {
        membership,
        ..Config::default()
    };
    Raft::new(config, image.hard_state, image.meta(), image, 0)
}

#[test]
fn a_membership_that_miscounts_votes_is_refused() {
    for (membership, expected) in [
        // Member 1 would be a majority on its own.
        (membership(&[1, 1, 2], &[]), "a voter twice"),
        (membership(&[2, 1, 3, 2], &[]), "a voter twice"),
        (
            membership(&[1, 2, 3], &[4, 2]),
            "as a voter and as a learner",
        ),
    ] {
        let result = start(membership, &Image::new());
        let is_refused = matches!(result, Err(Error::Misuse(why)) if why.contains(expected));
        assert!(is_refused, "{result:?}");
    }
}

#[test]
fn a_server_that_joins_need_not_be_a_voter_or_know_one() {
    for (voters, learners) in [(&[][..], &[][..]), (&[], &[1]), (&[2, 3], &[])] {
        start(membership(voters, learners), &Image::new()).unwrap();
    }
}

#[test]
fn a_membership_that_was_superseded_is_not_checked() {
    let mut with_snapshot = elected(3);
    with_snapshot.heartbeat(1);
    with_snapshot.save_snapshot(1);
    let mut with_change = elected(3);
    with_change.change_and_settle(1, Change::Remove(NodeId(3)));
    for lab in [with_snapshot, with_change] {
        let raft = start(membership(&[1, 1], &[]), &lab.member(1).view).unwrap();
        assert_eq!(raft.membership(), lab.core(1).membership());
    }
}

#[test]
fn a_cluster_configured_in_any_order_can_change_its_members() {
    let unsorted = membership(&[3, 1, 2], &[5, 4, 5]);
    for (change, expected) in [
        (
            Change::AddLearner(NodeId(6)),
            membership(&[1, 2, 3], &[4, 5, 6]),
        ),
        (Change::Promote(NodeId(4)), membership(&[1, 2, 3, 4], &[5])),
        (Change::Remove(NodeId(2)), membership(&[1, 3], &[4, 5])),
    ] {
        for from_snapshot in [false, true] {
            let mut lab = Lab::founded_by(&unsorted, 5, 1);
            lab.elect(1);
            lab.heartbeat(1);
            if from_snapshot {
                lab.save_snapshot(1);
                lab.crash(1);
                lab.start(1);
                lab.campaign_until_leader(1);
                lab.deliver_all();
            }
            lab.change_and_settle(1, change);
            assert_eq!(lab.core(3).membership(), &expected);
        }
    }
}
