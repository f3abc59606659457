//! A rollback whose only witness returns after the others have gone on.

use std::fs;
use std::sync::Arc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::node::{NodeBuilder, NodeConfig};
use afterimage_engine::raft::{Body, Message};
use afterimage_engine::repair::{Envelope, RepairOptions};
use afterimage_engine::{Entry, EntryKind, Index, NodeId, Term};

use super::cluster::{Cluster, Stateless};

/// Member 1 is closed, and alone has a history with `commands` more. Members 2 and 3 have a leader.
fn forked(reuses_term: bool, commands: usize) -> Cluster {
    let mut cluster = Cluster::new(3, Some(RepairOptions::default()));
    cluster.transfer(2);
    cluster.ticks(10);
    cluster.close(3);
    cluster.back_up(2);
    if reuses_term {
        cluster.transfer(1);
    }
    for _ in 0..commands {
        cluster.propose(b"the first history");
    }
    cluster.ticks(10);
    let term = cluster.node(1).term();
    cluster.close(1);
    cluster.roll_back(2);
    cluster.open(2).unwrap();
    cluster.open(3).unwrap();
    cluster.ticks(40);
    assert_eq!(cluster.node(3).term() == term, reuses_term);
    for _ in 0..3 {
        cluster.propose(b"the second history");
    }
    cluster
}

fn log_of(cluster: &Cluster, id: u64) -> Vec<Entry> {
    let inspector = Inspector::open(Arc::new(OsFs), &cluster.path(id)).unwrap();
    let contents = inspector.contents().unwrap();
    let indexes = contents.report.first_index.0..=contents.report.last_index.0;
    indexes
        .map(|it| contents.entries(Index(it), 0).unwrap().remove(0))
        .collect()
}

fn the_witness_stops_with_its_log(cluster: &mut Cluster) {
    let before = log_of(cluster, 1);
    cluster.open(1).unwrap();
    cluster.ticks(60);
    assert!(cluster.open(1).is_err_and(|it| it.is_divergence()));
    assert_eq!((cluster.errors.len(), log_of(cluster, 1)), (1, before));
}

fn change_leaders(cluster: &mut Cluster, terms: u64) {
    for term in 0..terms {
        cluster.transfer(2 + term % 2);
    }
}

/// Afterwards, only their snapshots have the earlier terms.
fn save_and_restart(cluster: &mut Cluster) {
    for id in [2, 3] {
        cluster.save_snapshot(id);
        cluster.open(id).unwrap();
    }
    cluster.ticks(60);
}

#[test]
fn a_late_witness_stops_whichever_log_is_longer() {
    for (reuses_term, commands) in [(true, 1), (true, 3), (true, 6), (false, 1), (false, 6)] {
        let mut cluster = forked(reuses_term, commands);
        the_witness_stops_with_its_log(&mut cluster);
        assert_eq!(cluster.node(3).repair_status().forked, [NodeId(1)]);
    }
}

#[test]
fn snapshots_and_many_later_terms_hide_no_fork() {
    for reuses_term in [true, false] {
        let mut cluster = forked(reuses_term, 2);
        for _ in 0..2 {
            change_leaders(&mut cluster, 25);
            save_and_restart(&mut cluster);
        }
        the_witness_stops_with_its_log(&mut cluster);
    }
}

#[test]
fn a_member_that_was_only_away_catches_up_across_forgotten_terms() {
    let mut cluster = Cluster::new(3, Some(RepairOptions::default()));
    cluster.transfer(2);
    cluster.close(1);
    cluster.trailing_entries = 1000;
    save_and_restart(&mut cluster);
    change_leaders(&mut cluster, 12);
    // The first append ends before this entry, in a term that the next snapshot does not name.
    cluster.propose(&vec![
        0;
        afterimage_engine::raft::Config::default()
            .append_bytes_max
            - 20
    ]);
    change_leaders(&mut cluster, 20);
    save_and_restart(&mut cluster);
    cluster.open(1).unwrap();
    cluster.ticks(60);
    assert!(cluster.is_sound());
    cluster.close(1);
    assert!(log_of(&cluster, 1).len() < 20, "it has got no snapshot");
}

#[test]
fn an_installed_snapshot_has_the_terms_of_its_history() {
    let mut cluster = forked(true, 2);
    change_leaders(&mut cluster, 3);
    cluster.propose(&[0; 3000]);
    cluster.propose(&[0; 3000]);
    save_and_restart(&mut cluster);
    let joiner = cluster.add_learner();
    cluster.close(2);
    cluster.close(3);
    cluster.open(joiner.0).unwrap();
    cluster.open(1).unwrap();
    cluster.ticks(60);
    assert_eq!(cluster.node(joiner.0).repair_status().forked, [NodeId(1)]);
}

#[test]
fn one_against_one_wait_and_name_each_other() {
    let mut cluster = forked(true, 6);
    cluster.close(2);
    cluster.open(1).unwrap();
    cluster.ticks(100);
    assert!(cluster.errors.is_empty() && cluster.leader().is_none());
    for (id, other) in [(1, 3), (3, 1)] {
        let status = cluster.node(id).repair_status();
        assert_eq!(
            status.to_string(),
            format!("member {other} has another history")
        );
    }
}

fn accept_loss(cluster: &mut Cluster, id: u64) {
    let inspector = Inspector::open_to_repair(Arc::new(OsFs), &cluster.close(id));
    inspector.unwrap().accept_loss(&*cluster.env).unwrap();
    cluster.open(id).unwrap();
}

#[test]
fn an_accepted_loss_takes_nothing_from_the_other_history() {
    let mut cluster = forked(true, 6);
    for id in [2, 3] {
        cluster.damage_entry(id, b"the seco");
        cluster.open(id).unwrap();
        accept_loss(&mut cluster, id);
    }
    the_witness_stops_with_its_log(&mut cluster);
    assert!(cluster.leader().is_none());

    fs::remove_dir_all(cluster.path(1)).unwrap();
    cluster.open(1).unwrap();
    cluster.ticks(20);
    accept_loss(&mut cluster, 1);
    cluster.ticks(100);
    assert!(cluster.is_sound());
    cluster.close(2);
    assert!(
        !log_of(&cluster, 2)
            .iter()
            .any(|it| it.data.ends_with(b"first history"))
    );
}

#[test]
fn an_accepted_loss_does_not_choose_between_two_running_histories() {
    let mut cluster = forked(true, 6);
    fs::remove_dir_all(cluster.close(2)).unwrap();
    cluster.open(1).unwrap();
    cluster.ticks(30);
    cluster.open(2).unwrap();
    cluster.ticks(30);
    accept_loss(&mut cluster, 2);
    cluster.ticks(100);
    assert!(cluster.errors.is_empty() && cluster.leader().is_none());
}

/// The leader of term `n` sends its blank entry `n`, which is committed. Its log has these nonces.
fn blank_entry(nonces: &[u64]) -> Envelope {
    let bytes = |numbers: &[u64]| Vec::from_iter(numbers.iter().flat_map(|it| it.to_le_bytes()));
    let n = nonces.len() as u64;
    let mut entry = Entry::command(Index(n), Term(n), bytes(&[n - 1, nonces[nonces.len() - 1]]));
    entry.kind = EntryKind::Blank;
    let body = Body::Append {
        prev_index: Index(n - 1),
        prev_term: Term(n - 1),
        commit: Index(n),
        entries: vec![entry],
    };
    let message = Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(n),
        body,
    };
    let terms = Vec::from_iter(
        (1..)
            .zip(nonces)
            .flat_map(|(term, nonce)| [term, term, *nonce]),
    );
    Envelope::from(message)
        .with_history(&bytes(&[&[n], &terms[..], &[n, n, 0]].concat()))
        .unwrap()
}

#[test]
fn an_append_that_has_waited_for_the_state_machine_is_compared_again() {
    for (third_nonce, last) in [(33, 4), (34, 3)] {
        let mut cluster = Cluster::new(2, None);
        cluster.close(2);
        let builder = NodeBuilder::new(NodeConfig::default())
            .lend_machine(1)
            .repair_itself(RepairOptions::default());
        let (mut node, _) = builder
            .open(cluster.host(), &cluster.path(9), Stateless)
            .run()
            .unwrap();
        node.handle_envelope(blank_entry(&[11])).unwrap();
        cluster.nodes[0] = Some(node);
        cluster.settle();
        let node = cluster.nodes[0].as_mut().unwrap();
        node.handle_envelope(blank_entry(&[11, 22])).unwrap();
        node.handle_envelope(blank_entry(&[11, 22, 33])).unwrap();
        node.handle_envelope(blank_entry(&[11, 22, third_nonce, 44]))
            .unwrap();
        assert_eq!(node.store().status().last_index, Index(2));
        let mut loan = node.lend_machine().unwrap().unwrap();
        while loan.step() {}
        node.take_machine_back(loan).unwrap();
        assert_eq!(node.store().status().last_index, Index(last));
    }
}
