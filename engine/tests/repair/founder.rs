//! A member that has founded its cluster alone needs no peer to lead, once its disk has gone back.

use std::assert_matches;
use std::fs;
use std::sync::Arc;

use afterimage_engine::Error;
use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::raft::Change;

use super::cluster::Cluster;

/// Member 1 leads three, and has a backup from when it was alone.
fn grown() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.back_up(1);
    for _ in 2..=3 {
        let id = cluster.add_learner();
        cluster.change(Change::Promote(id));
    }
    cluster.propose(b"on all three");
    cluster.ticks(20);
    cluster
}

fn never_leads(cluster: &mut Cluster, ticks: u32) {
    for _ in 0..ticks {
        cluster.ticks(1);
        assert!(!cluster.nodes[0].as_ref().is_some_and(|it| it.is_leader()));
    }
}

#[test]
fn peers_in_reach_repair_a_wiped_founder_before_it_leads() {
    let mut cluster = grown();
    fs::remove_dir_all(cluster.close(1)).unwrap();
    cluster.open(1).unwrap();
    never_leads(&mut cluster, 80);
    assert!(cluster.is_sound());
}

#[test]
fn peers_in_reach_repair_a_rolled_back_founder_before_it_leads() {
    let mut cluster = grown();
    cluster.roll_back(1);
    cluster.open(1).unwrap();
    never_leads(&mut cluster, 80);
    assert!(cluster.is_sound());
}

#[test]
fn a_founder_that_has_led_alone_rejoins_only_without_its_directory() {
    for (is_wiped, starts) in [(false, 1), (false, 3), (false, 20), (true, 1), (true, 20)] {
        let mut cluster = grown();
        for id in 1..=3 {
            cluster.close(id);
        }
        cluster.roll_back(1);
        if is_wiped {
            fs::remove_dir_all(cluster.path(1)).unwrap();
        }
        for _ in 0..starts {
            cluster.open(1).unwrap();
            cluster.ticks(20);
            cluster.propose(b"on member 1 alone");
        }
        cluster.open(2).unwrap();
        cluster.open(3).unwrap();
        // The first tick brings the handshake. From then on, it can answer no client.
        never_leads(&mut cluster, 5);
        assert_eq!(cluster.errors.len(), 1, "{is_wiped} {starts}");
        assert_matches!(cluster.open(1), Err(Error::Forked { .. }));
        let inspector = Inspector::open_to_repair(Arc::new(OsFs), &cluster.path(1)).unwrap();
        assert!(inspector.member().unwrap().unwrap().is_diverged);
        let accepted = inspector.accept_loss(&*cluster.env);
        assert_matches!(accepted, Err(Error::Forked { .. }));
        drop(inspector);

        fs::remove_dir_all(cluster.path(1)).unwrap();
        cluster.founders = 0;
        cluster.open(1).unwrap();
        cluster.ticks(80);
        assert!(cluster.is_sound(), "{is_wiped} {starts}");
    }
}

#[test]
fn a_founder_that_has_led_alone_follows_no_leader_that_never_met_it() {
    let mut cluster = grown();
    cluster.close(1);
    cluster.ticks(40);
    let stranger = cluster.add_learner();
    cluster.change(Change::Promote(stranger));
    let transfer = cluster.leader().unwrap().transfer_leadership(stranger);
    transfer.unwrap().unwrap();
    cluster.ticks(5);
    cluster.roll_back(1);
    cluster.close(2);
    cluster.close(3);
    let leader = cluster.nodes[3].take();
    cluster.open(1).unwrap();
    cluster.ticks(20);
    cluster.nodes[3] = leader;
    cluster.ticks(5);
    assert_eq!(cluster.errors.len(), 1);
}
