//! A member on an empty directory, or on a copy that is marked, doubts its votes without any witness.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::repair::{Doubt, RepairEvent};
use afterimage_engine::{Error, NodeId};

use super::cluster::{Cluster, copy_files};

fn inspect(dir: &Path) -> Inspector {
    Inspector::open_to_repair(Arc::new(OsFs), dir).unwrap()
}

/// Members 1 and 2 have committed an entry that member 3 lacks, and all are closed. Member 2 has a
/// backup from before that entry.
fn closed_after_a_write() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.transfer(1);
    cluster.ticks(20);
    cluster.back_up(2);
    cluster.close(3);
    cluster.propose(b"without member 3");
    cluster.close(1);
    cluster.close(2);
    cluster.may_found = false;
    cluster
}

fn waits_for_member_1(mut cluster: Cluster) {
    // The doubt must not depend on a peer, and must outlast a restart.
    for _ in 0..2 {
        cluster.open(2).unwrap();
        assert_eq!(cluster.node(2).doubt(), Some(Doubt::Votes));
    }
    cluster.open(3).unwrap();
    cluster.ticks(100);
    assert!(cluster.leader().is_none());
    cluster.open(1).unwrap();
    cluster.ticks(100);
    assert!(cluster.is_sound());
}

#[test]
fn a_wiped_founder_waits_for_the_member_that_has_its_entries() {
    let cluster = closed_after_a_write();
    fs::remove_dir_all(cluster.path(2)).unwrap();
    waits_for_member_1(cluster);
}

#[test]
fn a_marked_copy_waits_too_and_an_unmarked_copy_does_not() {
    let mut cluster = closed_after_a_write();
    cluster.roll_back(2);
    cluster.open(2).unwrap();
    cluster.open(3).unwrap();
    cluster.ticks(100);
    assert!(cluster.leader().is_some());

    let mut cluster = closed_after_a_write();
    cluster.roll_back(2);
    inspect(&cluster.path(2)).mark_restored().unwrap();
    waits_for_member_1(cluster);
}

#[test]
fn a_mark_takes_back_an_old_consent_and_needs_the_file_member() {
    let cluster = closed_after_a_write();
    let dir = cluster.path(2);
    let accepts_loss = || inspect(&dir).member().unwrap().unwrap().accepts_loss;
    inspect(&dir).mark_restored().unwrap();
    inspect(&dir).accept_loss(&*cluster.env).unwrap();
    assert!(accepts_loss());
    inspect(&dir).mark_restored().unwrap();
    assert!(!accepts_loss());
    fs::remove_file(dir.join("member")).unwrap();
    assert!(matches!(
        inspect(&dir).mark_restored(),
        Err(Error::Misuse(_))
    ));
}

#[test]
fn a_copy_from_before_the_member_joined_can_not_be_marked() {
    let mut cluster = closed_after_a_write();
    fs::remove_dir_all(cluster.path(2)).unwrap();
    cluster.open(2).unwrap();
    cluster.ticks(20);
    let dir = cluster.close(2);
    for damaged in ["catalog-1", "damaged-identity", "hardstate", "member"] {
        fs::write(dir.join(damaged), "damaged").unwrap();
        let refusal = inspect(&dir).mark_restored().unwrap_err().to_string();
        assert!(
            refusal.contains("nothing to restore"),
            "{damaged}: {refusal}"
        );
    }
}

#[test]
fn founders_that_restart_before_their_first_election_have_no_doubt() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        fs::remove_dir_all(cluster.close(id)).unwrap();
    }
    for may_found in [true, false] {
        cluster.may_found = may_found;
        (1..=3).for_each(|id| cluster.open(id).unwrap());
    }
    cluster.ticks(50);
    assert!(cluster.is_sound());
}

#[test]
fn a_server_that_waits_to_be_added_reports_no_waiting_cluster() {
    let mut cluster = Cluster::new(1);
    cluster.nodes.push(None);
    cluster.open(2).unwrap();
    cluster.ticks(100);
    let is_waiting = |event: &RepairEvent| matches!(event, RepairEvent::Waiting(_));
    assert!(!cluster.take_events().iter().any(is_waiting));
}

#[test]
fn only_a_member_that_a_peer_remembers_reports_a_repair() {
    let mut cluster = Cluster::new(3);
    let reports = |cluster: &Cluster| {
        let mut events = cluster.take_events();
        events.retain(|event| !matches!(event, RepairEvent::Scrubbed { .. }));
        events
    };
    cluster.add_learner();
    assert_eq!(
        reports(&cluster),
        [RepairEvent::BeganEmpty, RepairEvent::CaughtUp]
    );
    fs::remove_dir_all(cluster.close(4)).unwrap();
    cluster.open(4).unwrap();
    cluster.ticks(30);
    let events = reports(&cluster);
    assert!(
        events
            .iter()
            .any(|event| matches!(event, RepairEvent::InDoubt { .. }))
    );
    assert_eq!(events.last(), Some(&RepairEvent::Repaired));
}

/// Release 0.1.4 wrote this directory for member 2, which had heard a leader and had no entry yet.
#[test]
fn a_stored_join_index_opens_as_a_doubt() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/joiner-of-0.1.4");
    let mut cluster = Cluster::new(1);
    copy_files(&golden, &cluster.path(2));
    let member = inspect(&cluster.path(2)).member().unwrap().unwrap();
    assert_eq!(
        (member.id, member.doubt),
        (Some(NodeId(2)), Some(Doubt::Votes))
    );
    assert!(member.lacks_consent);
    cluster.nodes.push(None);
    cluster.open(2).unwrap();
    assert_eq!(cluster.node(2).doubt(), Some(Doubt::Votes));
}
