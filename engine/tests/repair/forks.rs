//! A rollback whose only witness returns after the others have gone on.

use std::assert_matches;
use std::fs;
use std::sync::Arc;

use afterimage_engine::fs::OsFs;
use afterimage_engine::inspect::Inspector;
use afterimage_engine::node::Input;
use afterimage_engine::raft::{Body, Message};
use afterimage_engine::{Entry, EntryKind, Error, Index, Membership, NodeId, SnapshotMeta, Term};
use afterimage_testing::{Memory, Peers, wire_bytes};

use super::cluster::{Cluster, lone_follower, run_tasks};

/// Member 1 is closed, and alone has a history with `commands` more. Members 2 and 3 have a leader.
fn forked(reuses_term: bool, commands: usize) -> Cluster {
    let mut cluster = Cluster::new(3);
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
    assert_matches!(cluster.open(1), Err(Error::Forked { .. }));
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
fn a_member_that_was_only_away_catches_up_across_many_terms() {
    let mut cluster = Cluster::new(3);
    cluster.transfer(2);
    cluster.close(1);
    cluster.trailing_entries = 1000;
    save_and_restart(&mut cluster);
    change_leaders(&mut cluster, 32);
    save_and_restart(&mut cluster);
    cluster.open(1).unwrap();
    cluster.ticks(60);
    assert!(cluster.is_sound());
}

#[test]
fn a_fork_is_noticed_although_the_witness_has_a_snapshot_of_many_later_terms() {
    let mut cluster = Cluster::new(3);
    cluster.ticks(10);
    for id in [2, 3] {
        cluster.back_up(id);
    }
    for _ in 0..2 {
        change_leaders(&mut cluster, 20);
        cluster.propose(&[0; 3000]);
    }
    cluster.save_snapshot(1);
    cluster.ticks(10);
    cluster.close(1);
    for id in [2, 3] {
        cluster.roll_back(id);
    }
    for id in [2, 3] {
        cluster.open(id).unwrap();
    }
    cluster.ticks(40);
    cluster.propose(b"the second history");
    cluster.open(1).unwrap();
    cluster.ticks(60);
    assert_matches!(cluster.open(1), Err(Error::Forked { .. }));
    assert_eq!(cluster.node(2).repair_status().forked, [NodeId(1)]);
}

/// The only piece of a snapshot that ends with entry `last` of term `last`.
fn snapshot_piece(last: u64) -> Message {
    let body = Body::Snapshot {
        meta: SnapshotMeta {
            last_index: Index(last),
            last_term: Term(last),
            membership: Membership::of([1, 2].map(NodeId)),
        },
        offset: 0,
        data: Vec::new(),
        done: true,
    };
    Message {
        from: NodeId(2),
        to: NodeId(1),
        term: Term(last),
        body,
    }
}

/// Term `n` begins with entry `n`, and has the nonce `11 n`.
fn terms(terms: std::ops::RangeInclusive<u64>) -> Vec<u64> {
    terms.flat_map(|term| [term, term, 11 * term]).collect()
}

#[test]
fn the_earlier_terms_of_a_snapshot_follow_the_outline() {
    let golden = [&[17], &terms(14..=30)[..], &[30, 30, 0, 13], &terms(1..=13)].concat();
    let envelope = Peers::default().envelope_with(snapshot_piece(30), &golden);
    assert_eq!(envelope.history(), wire_bytes(&golden));
}

#[test]
fn the_other_members_follow_the_earlier_terms_of_a_snapshot() {
    let (newest, members) = (terms(14..=30), [2, 4, 5]);
    for golden in [
        [&[16], &newest[3..], &[30, 30, 0], &members].concat(),
        [&[17], &newest[..], &[30, 30, 0, 0], &members].concat(),
        [&[17], &newest[..], &[30, 30, 0, 1, 13, 13, 143], &members].concat(),
    ] {
        let envelope = Peers::default().envelope_with(snapshot_piece(30), &golden);
        assert_eq!(envelope.history(), wire_bytes(&golden));
    }
}

#[test]
fn a_snapshot_that_lacks_the_term_of_a_commit_is_taken_only_after_an_older_release() {
    for (known, is_taken, is_unchecked) in [
        (1..=30, true, false),
        (3..=30, true, true),
        (2..=65_537, true, false),
        (3..=65_538, false, false),
    ] {
        let (mut node, peers) = lone_follower(&Memory::default(), None);
        node.handle(blank_entry(peers, &[11])).unwrap();
        node.handle(blank_entry(peers, &[11, 22])).unwrap();
        run_tasks(&mut node);
        let (first, last) = (*known.start(), *known.end());
        let forgotten = if first > 1 { &[1, 0, 0][..] } else { &[] };
        let known = [forgotten, &terms(known)].concat();
        let history = [&[known.len() as u64 / 3], &known[..], &[last, last, 0]].concat();
        let envelope = peers.envelope_with(snapshot_piece(last), &history);
        assert_eq!(node.knows_sender(&envelope), is_taken);
        assert_eq!(node.replaces_unchecked(&envelope), is_unchecked);
    }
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
pub fn blank_entry(peers: Peers, nonces: &[u64]) -> Input {
    let n = nonces.len() as u64;
    let mut entry = Entry::command(
        Index(n),
        Term(n),
        wire_bytes(&[n - 1, nonces[nonces.len() - 1]]),
    );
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
    Input::Message(peers.envelope_with(message, &[&[n], &terms[..], &[n, n, 0]].concat()))
}

#[test]
fn an_append_that_has_waited_for_the_state_machine_is_compared_again() {
    for (third_nonce, last) in [(33, 4), (34, 3)] {
        let (mut node, peers) = lone_follower(&Memory::default(), Some(1));
        node.handle(blank_entry(peers, &[11])).unwrap();
        run_tasks(&mut node);
        node.handle(blank_entry(peers, &[11, 22])).unwrap();
        node.handle(blank_entry(peers, &[11, 22, 33])).unwrap();
        node.handle(blank_entry(peers, &[11, 22, third_nonce, 44]))
            .unwrap();
        assert_eq!(node.store().status().last_index, Index(2));
        let mut loan = node.lend_machine().unwrap().unwrap();
        while loan.step() {}
        node.take_machine_back(loan).unwrap();
        assert_eq!(node.store().status().last_index, Index(last));
    }
}
