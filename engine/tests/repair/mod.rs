//! The parts of a member's repair that the simulation does not judge: files, limits and formats.

#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

mod cluster;
mod empty;
mod forks;
mod founder;
mod leaderless;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::node::Output;
use afterimage_engine::repair::{Doubt, RepairEvent, RepairOptions};
use afterimage_engine::store::{Options, Store};
use afterimage_engine::{Error, Index, NodeId, Term, raft};
use afterimage_testing::{Memory, files_in};

use self::cluster::{Cluster, copy_files, lone_follower, run_tasks};

/// For `golden.rs`: a member with a snapshot and a command of zeros, which knows one peer's promises.
pub fn write_member(dir: &Path) {
    let cut = Some((NodeId(3), NodeId(2)));
    let mut cluster = Cluster::with(3, RepairOptions::default(), cut);
    cluster.save_snapshot(2);
    cluster.propose(&[0; 1200]);
    copy_files(&cluster.close(2), dir);
}

/// For `golden.rs`: a member whose snapshot covers more terms than its header holds.
pub fn write_member_of_many_terms(dir: &Path) {
    let mut cluster = Cluster::new(3);
    for term in 0..20 {
        cluster.transfer(2 + term % 2);
    }
    // The next heartbeat tells member 2 that the last term's entry is committed.
    cluster.ticks(1);
    // Each tick and each message draws a number. From here, the snapshot gets the golden nonce.
    cluster.env.continue_after(920);
    cluster.save_snapshot(2);
    copy_files(&cluster.close(2), dir);
}

#[test]
fn damage_to_the_earlier_terms_of_a_snapshot_is_found() {
    let dir = tempfile::tempdir().unwrap();
    write_member_of_many_terms(dir.path());
    let path = dir.path().join("snapshot");
    let intact = fs::read(&path).unwrap();
    let trailer_len = u32::from_le_bytes(*intact[68..].first_chunk().unwrap()) as usize;
    assert!(trailer_len > 24);
    let has_problems = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        let inspector = Inspector::open(Arc::new(OsFs), dir.path()).unwrap();
        !inspector.verify().unwrap().problems.is_empty()
    };
    assert!(!has_problems(&intact) && has_problems(&intact[..intact.len() - trailer_len]));
    for at in intact.len() - trailer_len..intact.len() {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        assert!(has_problems(&damaged), "byte {at}");
    }
}

fn count_named(dir: &Path, prefix: &str) -> usize {
    let names = files_in(dir)
        .into_iter()
        .map(|path| path.file_name().unwrap().to_owned());
    names
        .filter(|name| name.to_string_lossy().starts_with(prefix))
        .count()
}

#[test]
fn the_golden_member_repairs_itself() {
    let mut cluster = Cluster::new(3);
    let dir = cluster.close(2);
    fs::remove_dir_all(&dir).unwrap();
    copy_files(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/v3/member"),
        &dir,
    );
    cluster.damage(2);
    cluster.open(2).unwrap();
    let Some(Doubt::Entries(bound)) = cluster.node(2).doubt() else {
        panic!("{:?}", cluster.node(2).doubt());
    };
    assert_eq!(bound.index, Index(3));
    cluster.ticks(60);
    assert_eq!(cluster.node(2).doubt(), None);
}

#[test]
fn damaged_files_are_kept_within_the_limit_and_never_dropped_silently() {
    let mut options = RepairOptions::default();
    options.aside_bytes_max = 3000;
    let mut cluster = Cluster::with(3, options, None);
    for round in 0..3 {
        let dir = cluster.damage(2);
        cluster.open(2).unwrap();
        cluster.ticks(60);
        let events = cluster.take_events();
        let count = |is_it: fn(&RepairEvent) -> bool| events.iter().filter(|it| is_it(it)).count();
        assert_eq!(count(|it| matches!(it, RepairEvent::SetAside { .. })), 1);
        assert_eq!(count(|it| *it == RepairEvent::Repaired), 1);
        assert_eq!(
            count(|it| matches!(it, RepairEvent::Dropped { .. })),
            round.min(1)
        );
        assert_eq!(
            (
                count_named(&dir, "damaged-"),
                count_named(&dir, "displaced-")
            ),
            (1, 0)
        );
    }
}

#[test]
fn the_scrub_keeps_to_its_rate() {
    let mut options = RepairOptions::default();
    options.scrub_bytes_per_tick = 100;
    let mut cluster = Cluster::with(1, options, None);
    for _ in 0..20 {
        cluster.propose(&[1; 1500]);
    }
    cluster.take_events();
    cluster.ticks(400);
    let bytes = cluster.take_events().into_iter().map(|event| match event {
        RepairEvent::Scrubbed { bytes, .. } => bytes,
        other => panic!("{other}"),
    });
    // It may pause once, and may be ahead by one segment.
    let bytes: u64 = bytes.sum();
    assert!((25_000..=44_000).contains(&bytes), "{bytes}");
}

#[test]
fn without_peers_damage_is_refused_and_nothing_is_moved() {
    let mut cluster = Cluster::new(1);
    let dir = cluster.damage(1);
    let before = files_in(&dir);
    assert!(matches!(cluster.open(1), Err(Error::Corrupt { .. })));
    assert_eq!(files_in(&dir), before);

    let mut inspector = Inspector::open_to_repair(Arc::new(OsFs), &dir).unwrap();
    inspector
        .carry_out(&inspector.propose().unwrap(), &*cluster.env)
        .unwrap();
    drop(inspector);
    cluster.open(1).unwrap();
    cluster.ticks(30);
    assert!(cluster.node(1).is_leader());
}

#[test]
fn a_repair_by_hand_leaves_the_member_in_doubt() {
    let mut cluster = Cluster::new(3);
    let dir = cluster.damage(2);
    let mut inspector = Inspector::open_to_repair(Arc::new(OsFs), &dir).unwrap();
    inspector
        .carry_out(&inspector.propose().unwrap(), &*cluster.env)
        .unwrap();
    assert!(inspector.member().unwrap().unwrap().doubt.is_some());
    drop(inspector);
    let as_lone_store = Store::open(cluster.host(), &dir, Options::default()).run();
    assert!(matches!(as_lone_store, Err(Error::Misuse(_))));

    cluster.open(2).unwrap();
    assert!(cluster.node(2).doubt().is_some());
    cluster.ticks(60);
    assert_eq!(cluster.node(2).doubt(), None);
}

/// No peer would notice a rollback that takes a vote and leaves its term.
#[test]
fn a_member_gives_no_new_vote_in_the_term_in_which_it_starts() {
    let disk = Memory::default();
    let (mut node, peers) = lone_follower(&disk, None);
    node.handle(forks::blank_entry(peers, &[11])).unwrap();
    run_tasks(&mut node);
    drop(node);
    let is_granted_after_a_restart = |term, last_index| {
        let (mut node, peers) = lone_follower(&disk, None);
        let request = raft::Message {
            from: NodeId(2),
            to: NodeId(1),
            term: Term(term),
            body: raft::Body::Vote {
                last_index: Index(last_index),
                last_term: Term(last_index.min(8)),
                handover: false,
            },
        };
        node.handle(peers.input(request)).unwrap();
        run_tasks(&mut node);
        let answer = node.outputs().find_map(|output| match output {
            Output::Send(envelope) => envelope.into_message(),
            Output::Reply { .. } => None,
        });
        answer.unwrap().body == raft::Body::VoteReply { granted: true }
    };
    // A candidate with an empty log gets no vote, but takes the member into term 9.
    assert!(!is_granted_after_a_restart(9, 0));
    assert!(!is_granted_after_a_restart(9, 50));
    assert!(is_granted_after_a_restart(10, 50));
    assert!(is_granted_after_a_restart(10, 50), "the same vote again");
}

#[test]
fn a_destroyed_file_member_is_kept() {
    let mut cluster = Cluster::new(3);
    let dir = cluster.close(2);
    fs::write(dir.join("member"), "noise").unwrap();
    cluster.open(2).unwrap();
    assert_eq!(cluster.node(2).doubt(), Some(Doubt::Votes));
    let kept = fs::read(dir.join("damaged-00000000-member")).unwrap();
    assert_eq!(kept, b"noise");
}
