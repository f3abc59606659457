//! What members do when none of them can be elected.

use std::fs;
use std::sync::Arc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::{Inspector, Member};
use afterimage_engine::raft::Change;
use afterimage_engine::repair::RepairEvent;
use afterimage_engine::{Index, NodeId};

use super::cluster::Cluster;

fn three() -> Cluster {
    Cluster::new(3)
}

/// Returns the end of the log, whose start each member has only in its snapshot.
fn purge(cluster: &mut Cluster) -> Index {
    for _ in 0..4 {
        cluster.propose(&[1; 1500]);
    }
    for node in cluster.nodes.iter_mut().flatten() {
        node.request_snapshot(node.applied_index());
    }
    cluster.propose(b"after the snapshot");
    cluster.ticks(20);
    let status = cluster.node(1).store().status();
    assert!(status.first_index > Index(1), "{status:?}");
    status.last_index
}

fn damage_snapshot(cluster: &mut Cluster, id: u64) {
    let path = cluster.close(id).join("snapshot");
    let mut bytes = fs::read(&path).unwrap();
    bytes[2000] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn open_all(cluster: &mut Cluster) {
    for id in 1..=cluster.nodes.len() as u64 {
        cluster.open(id).unwrap();
    }
}

fn inspector(cluster: &mut Cluster, id: u64) -> Inspector {
    Inspector::open_to_repair(Arc::new(OsFs), &cluster.close(id)).unwrap()
}

fn accept_loss(cluster: &mut Cluster) -> Vec<Member> {
    let accept = |id| {
        let inspector = inspector(cluster, id);
        let before = inspector.member().unwrap().unwrap();
        inspector.accept_loss(&*cluster.env).unwrap();
        before
    };
    (1..=3).map(accept).collect()
}

/// The leader has appended its blank entry, and perhaps more, after `last`.
fn assert_keeps(cluster: &mut Cluster, last: Index) {
    cluster.ticks(200);
    assert!(cluster.is_sound(), "{}", cluster.node(2).repair_status());
    assert!(cluster.node(2).applied_index() > last);
}

#[test]
fn a_snapshot_is_fetched_from_a_voter_that_has_lost_its_vote() {
    let mut cluster = three();
    let last = purge(&mut cluster);
    fs::remove_file(cluster.close(1).join("hardstate")).unwrap();
    damage_snapshot(&mut cluster, 2);
    damage_snapshot(&mut cluster, 3);
    open_all(&mut cluster);
    assert_keeps(&mut cluster, last);
}

#[test]
fn a_snapshot_is_fetched_from_a_learner() {
    let mut cluster = three();
    let learner = cluster.add_learner();
    let last = purge(&mut cluster);
    for id in 1..=3 {
        damage_snapshot(&mut cluster, id);
    }
    open_all(&mut cluster);
    assert_keeps(&mut cluster, last);
    let is_from_it = |event: &RepairEvent| matches!(event, RepairEvent::FetchedSnapshot { from, .. } if *from == learner);
    assert!(cluster.take_events().iter().any(is_from_it));
}

/// Members 2 and 3 have gone back, and only member 1 has the log that ends at the returned index.
fn waiting() -> (Cluster, Index) {
    let mut cluster = three();
    (1..=3).for_each(|id| cluster.back_up(id));
    let last = purge(&mut cluster);
    cluster.roll_back(2);
    cluster.roll_back(3);
    open_all(&mut cluster);
    cluster.ticks(60);
    assert!(cluster.leader().is_none());
    (cluster, last)
}

#[test]
fn after_an_accepted_loss_the_best_log_wins_in_any_order() {
    for late in 1..=3 {
        let (mut cluster, last) = waiting();
        for member in &accept_loss(&mut cluster)[1..] {
            let outlook = member.outlook.unwrap();
            assert_eq!((outlook.kept, outlook.known), (last, last));
        }
        for id in (1..=3).filter(|id| *id != late) {
            cluster.open(id).unwrap();
        }
        cluster.ticks(100);
        assert!(cluster.leader().is_none(), "{late}");
        cluster.open(late).unwrap();
        assert_keeps(&mut cluster, last);
    }
}

#[test]
fn a_peer_that_restarts_after_an_accepted_loss_does_not_make_a_fetch_begin_again() {
    let [undisturbed, disturbed] = [0, 2].map(|restarts| {
        let (mut cluster, last) = waiting();
        accept_loss(&mut cluster);
        cluster.pieces_max = 1;
        open_all(&mut cluster);
        cluster.ticks(60);
        for _ in 0..restarts {
            cluster.open(3).unwrap();
            cluster.ticks(40);
        }
        assert_eq!(cluster.pieces_to(NodeId(2)), 1);
        cluster.pieces_max = usize::MAX;
        assert_keeps(&mut cluster, last);
        cluster.pieces_to(NodeId(2))
    });
    assert!(undisturbed > 1);
    assert_eq!(disturbed, undisturbed);
}

#[test]
fn a_wiped_member_that_starts_first_waits_for_those_that_it_no_longer_knows() {
    // As a joiner, and as the sole founder.
    for founders in [0, 1] {
        let mut cluster = three();
        cluster.back_up(2);
        let last = purge(&mut cluster);
        cluster.roll_back(2);
        fs::remove_dir_all(cluster.close(1)).unwrap();
        let open = |cluster: &mut Cluster, id| {
            cluster.founders = if id == 1 { founders } else { 3 };
            cluster.open(id).unwrap();
            cluster.ticks(60);
        };
        cluster.close(3);
        for id in [3, 1, 2] {
            open(&mut cluster, id);
        }
        accept_loss(&mut cluster);
        open(&mut cluster, 1);
        open(&mut cluster, 2);
        assert!(cluster.leader().is_none(), "{founders}");
        open(&mut cluster, 3);
        assert_keeps(&mut cluster, last);
    }
}

#[test]
fn wiped_members_show_the_survivors_log_and_wait_for_no_removed_founder() {
    for has_snapshot in [false, true] {
        let mut cluster = three();
        let joiner = cluster.add_learner();
        cluster.change(Change::Promote(joiner));
        cluster.transfer(joiner.0);
        cluster.change(Change::Remove(NodeId(3)));
        cluster.close(3);
        if has_snapshot {
            purge(&mut cluster);
        }
        cluster.ticks(20);
        let last = cluster.node(1).applied_index();
        cluster.may_found = false;
        for id in [2, 4] {
            fs::remove_dir_all(cluster.close(id)).unwrap();
        }
        cluster.open(4).unwrap();
        cluster.close(1);
        cluster.ticks(30);
        assert_eq!(
            inspector(&mut cluster, 4)
                .member()
                .unwrap()
                .unwrap()
                .outlook,
            None
        );

        let members = [1, 2, 4];
        let open_members = |cluster: &mut Cluster| {
            for id in members {
                cluster.open(id).unwrap();
            }
            cluster.ticks(120);
        };
        open_members(&mut cluster);
        for id in [2, 4] {
            assert_eq!(cluster.node(id).repair_status().unheard, [], "{id}");
        }
        for id in [2, 4] {
            let inspector = inspector(&mut cluster, id);
            let outlook = inspector.member().unwrap().unwrap().outlook;
            assert_eq!(outlook.map(|shown| shown.kept), Some(last), "{id}");
            inspector.accept_loss(&*cluster.env).unwrap();
        }
        open_members(&mut cluster);
        for id in members {
            assert!(cluster.node(id).applied_index() > last, "{id}");
        }
    }
}

#[test]
fn a_greater_loss_than_was_shown_must_be_accepted_again() {
    let (mut cluster, last) = waiting();
    accept_loss(&mut cluster);
    cluster.roll_back(1);
    open_all(&mut cluster);
    cluster.ticks(200);
    assert!(cluster.leader().is_none());

    let outlook = accept_loss(&mut cluster)[1].outlook.unwrap();
    assert!(outlook.kept < last, "{outlook}");
    open_all(&mut cluster);
    assert_keeps(&mut cluster, outlook.kept);
}

#[test]
fn a_repair_by_hand_keeps_the_later_entries_for_the_peers() {
    let mut cluster = three();
    cluster.propose(b"the next command");
    let last = cluster.node(1).applied_index();
    let damaged = cluster.damage(1);
    let mut by_hand = inspector(&mut cluster, 1);
    let repair = by_hand.propose().unwrap();
    assert_eq!(repair.loss.map(|loss| loss.to), Some(last), "{damaged:?}");
    by_hand.carry_out(&repair, &*cluster.env).unwrap();
    drop(by_hand);
    cluster.damage_entry(2, b"the next");
    cluster.damage_entry(3, b"the next");
    open_all(&mut cluster);
    assert_keeps(&mut cluster, last);
}
