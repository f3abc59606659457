//! What the clients and the operator of a small cluster of `Node`s see. Random network faults and
//! power cuts are tested in the simulator.
//!
//! The state machine concatenates its commands, and is snapshotted every 50 entries.
//! `command(client, sequence, body)` returns its answer.

mod cluster;
mod lending;
mod messages;
mod small_disks;
mod space;

use afterimage_engine::NodeId;
use afterimage_engine::node::{Reply, RequestKind};
use afterimage_engine::raft::{Change, LogView};

use cluster::Cluster;

#[test]
fn a_member_alone_serves() {
    let mut cluster = Cluster::new(1);
    assert_eq!(cluster.command(1, 1, b"a"), b"a");
    assert_eq!(cluster.query(), b"a");
    cluster.restart_all();
    assert_eq!(cluster.command(1, 2, b"b"), b"ab");
}

#[test]
fn all_members_apply_the_same_commands() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.query(), b"");
    let mut applied = Vec::new();
    for n in 0..40 {
        applied.push(n);
        assert_eq!(cluster.command(1, u64::from(n), &[n]), applied);
        assert_eq!(cluster.query(), applied);
    }
    cluster.run_until_applied(&applied);
}

#[test]
fn a_follower_refuses_and_names_the_leader() {
    let mut cluster = Cluster::new(3);
    cluster.command(1, 1, b"a");
    cluster.run_until_applied(b"a");
    let leader = cluster.leader().unwrap();
    for follower in cluster.members.clone() {
        if follower == leader {
            continue;
        }
        for kind in [RequestKind::Command, RequestKind::Query] {
            cluster.request(follower, (2, 1), kind, b"x");
            let reply = cluster.replies.remove(&(2, 1));
            let leader = Some(leader);
            assert_eq!(reply, Some(vec![Reply::NotLeader { leader }]));
        }
    }
    cluster.run_until_applied(b"a");
}

#[test]
fn a_retried_command_applies_once() {
    let mut cluster = Cluster::new(3);
    let first = cluster.command(1, 1, b"a");
    cluster.command(2, 1, b"b");
    assert_eq!(cluster.command(1, 1, b"a"), first);
    cluster.restart_all();
    assert_eq!(cluster.command(1, 1, b"a"), first);
    cluster.run_until_applied(b"ab");
}

#[test]
fn a_restart_brings_back_snapshot_and_log() {
    let mut cluster = Cluster::new(3);
    let first = cluster.command(7, 1, &[0]);
    let applied: Vec<u8> = (0..120).collect();
    for &n in &applied[1..] {
        cluster.command(1, u64::from(n), &[n]);
    }
    cluster.run_until_applied(&applied);
    cluster.restart_all();
    for id in cluster.members.clone() {
        assert_eq!(cluster.restore_count(id), 1, "{id} had a snapshot");
    }
    assert_eq!(cluster.query(), applied);
    // A retry of a command that the snapshot covers: the answer comes from the restored session.
    assert_eq!(cluster.command(7, 1, &[0]), first);
    cluster.run_until_applied(&applied);
}

#[test]
fn a_member_that_fell_behind_the_log_gets_the_snapshot() {
    let mut cluster = Cluster::new(3);
    cluster.command(1, 0, &[0]);
    cluster.run_until_applied(&[0]);
    let leader = cluster.leader().unwrap();
    let members = cluster.members.clone();
    let straggler = members.into_iter().find(|&id| id != leader).unwrap();
    cluster.cut_off.insert(straggler);
    let mut applied = vec![0, 1];
    let first = cluster.command(7, 1, &[1]);
    for n in 2..=200 {
        applied.push(n);
        cluster.command(1, u64::from(n), &[n]);
    }
    let leader = cluster.leader().unwrap();
    let last = cluster.node(straggler).store().last_index();
    assert!(cluster.node(leader).store().first_index() > last.next());
    assert_eq!(cluster.restore_count(straggler), 0);
    cluster.cut_off.clear();
    cluster.run_until_applied(&applied);
    assert!(cluster.restore_count(straggler) > 0);
    // The client sessions came with the snapshot: otherwise it would apply this retry again.
    assert_eq!(cluster.command(7, 1, &[1]), first);
    applied.push(201);
    cluster.command(2, 1, &[201]);
    cluster.run_until_applied(&applied);
    cluster.restart_all();
    assert_eq!(cluster.query(), applied);
    cluster.run_until_applied(&applied);
}

/// The old leader takes `lost` commands while it is cut off, and the new one commits `won`. After
/// the partition, all lost ones get `Reply::Unknown`, even those past the new log's end. The first
/// case catches up by entries, the second by a snapshot.
#[test]
fn a_deposed_leader_replies_unknown_to_its_pending_commands() {
    for (lost, won) in [(8, 1), (300, 120)] {
        let mut cluster = Cluster::new(3);
        cluster.command(1, 1, b"a");
        let deposed = cluster.leader().unwrap();
        cluster.cut_off.insert(deposed);
        let clients = 2..2 + lost;
        for client in clients.clone() {
            cluster.request(deposed, (client, 1), RequestKind::Command, b"lost");
        }
        for sequence in 2..2 + won {
            cluster.command(1, sequence, b"b");
        }
        assert!(!cluster.replies.contains_key(&(2, 1)), "no reply yet");
        cluster.cut_off.clear();
        let mut applied = [b"a".to_vec(), vec![b'b'; won as usize]].concat();
        cluster.run_until_applied(&applied);
        assert_eq!(cluster.restore_count(deposed) > 0, won > 1);
        for client in clients {
            let replies = cluster.replies.get(&(client, 1));
            assert_eq!(replies, Some(&vec![Reply::Unknown]), "{client} of {lost}");
        }
        applied.extend(b"lost");
        assert_eq!(cluster.command(2, 1, b"lost"), applied);
    }
}

#[test]
fn a_cluster_moves_to_other_nodes_one_by_one() {
    let mut cluster = Cluster::with_spares(1, 2);
    let mut applied = Vec::new();
    // Past a snapshot, so that the new nodes get one.
    for n in 0..120 {
        applied.push(n);
        cluster.command(1, u64::from(n), &[n]);
    }
    for id in [2, 3].map(NodeId) {
        cluster.change(Change::AddLearner(id));
        cluster.change(Change::Promote(id));
    }
    cluster.run_until_applied(&applied);
    for id in [2, 3].map(NodeId) {
        assert!(cluster.restore_count(id) > 0, "{id} began with a snapshot");
    }
    // The changed membership must survive a restart.
    cluster.restart_all();
    applied.push(200);
    cluster.command(1, 200, &[200]);
    cluster.run_until_applied(&applied);
    for id in cluster.members.clone() {
        assert_eq!(cluster.node(id).membership().voters, [1, 2, 3].map(NodeId));
    }
    let leader = cluster.wait_for_leader();
    let first = NodeId(1);
    if leader != first {
        let answer = cluster.node(leader).transfer_leadership(first).unwrap();
        assert_eq!(answer, Ok(()));
        cluster.run_until("1 leads", |cluster| cluster.leader() == Some(first));
    }
    // It leads, removes itself, and another takes over.
    cluster.change(Change::Remove(first));
    assert!(!cluster.node(first).is_leader());
    cluster.cut_off.insert(first);
    applied.push(201);
    assert_eq!(cluster.command(1, 201, &[201]), applied);
    assert_ne!(cluster.leader(), Some(first));
}

#[test]
fn a_command_during_a_handover_is_sent_to_the_target() {
    let mut cluster = Cluster::new(3);
    cluster.command(1, 1, b"a");
    cluster.run_until_applied(b"a");
    let leader = cluster.leader().unwrap();
    let to = *cluster.members.iter().find(|&&id| id != leader).unwrap();
    cluster.cut_off.insert(to);
    let answer = cluster.node(leader).transfer_leadership(to).unwrap();
    assert_eq!(answer, Ok(()));
    cluster.request(leader, (1, 2), RequestKind::Command, b"b");
    let refused = [Reply::NotLeader { leader: Some(to) }];
    assert_eq!(cluster.replies[&(1, 2)], refused);
    // The target is cut off: after an election timeout the leader abandons the handover.
    for _ in 0..10 {
        cluster.round();
    }
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(cluster.command(1, 2, b"b"), b"ab");
}
