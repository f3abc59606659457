//! Nodes that lend their state machines. Those in `Cluster::stuck` do not get them back.

use afterimage_engine::NodeId;
use afterimage_engine::node::{Reply, Request, RequestKind};
use afterimage_engine::raft::LogView;

use super::cluster::Cluster;

const BACKLOG_MAX: u64 = 10;

fn a_follower(cluster: &mut Cluster) -> NodeId {
    NodeId(cluster.wait_for_leader().0 % 3 + 1)
}

#[test]
fn lent_machines_apply_answer_save_and_restore() {
    let mut cluster = Cluster::lending(3, BACKLOG_MAX);
    let follower = a_follower(&mut cluster);
    cluster.cut_off.insert(follower);
    let applied: Vec<u8> = (0..250).collect();
    for n in 0..250 {
        assert_eq!(cluster.command(1, n as u64, &applied[n..=n]), applied[..=n]);
    }
    cluster.cut_off.clear();
    cluster.run_until_applied(&applied);
    assert_eq!(cluster.restore_count(follower), 1);
    cluster.restart_all();
    assert_eq!(cluster.query(), applied);
    cluster.run_until_applied(&applied);
    assert_eq!(cluster.restore_count(follower), 1);
}

#[test]
fn a_leader_with_a_full_backlog_stays_and_refuses_commands() {
    let mut cluster = Cluster::lending(3, BACKLOG_MAX);
    cluster.command(0, 1, b"");
    let leader = cluster.wait_for_leader();
    let term = cluster.node(leader).term();
    cluster.stuck.insert(leader);
    for client in 1..=50 {
        cluster.request(leader, (client, 1), RequestKind::Command, b"x");
        cluster.round();
    }
    assert_eq!(
        (cluster.leader(), cluster.node(leader).term()),
        (Some(leader), term)
    );
    // The first came while there was nothing to apply.
    let (leader, taken) = (Some(leader), BACKLOG_MAX + 1);
    for client in 1..=50 {
        let refusal = (client > taken).then(|| vec![Reply::NotLeader { leader }]);
        assert_eq!(cluster.replies.get(&(client, 1)), refusal.as_ref());
    }
    cluster.stuck.clear();
    assert_eq!(cluster.query(), vec![b'x'; taken as usize]);
}

#[test]
fn a_follower_takes_no_more_than_its_backlog_and_catches_up_later() {
    for (bytes, entries_max) in [(1, BACKLOG_MAX), (64 << 10, BACKLOG_MAX / 5)] {
        let mut cluster = Cluster::lending(3, BACKLOG_MAX);
        cluster.command(0, 1, b"");
        let follower = a_follower(&mut cluster);
        cluster.stuck.insert(follower);
        for sequence in 1..=30 {
            cluster.command(1, sequence, &vec![7; bytes]);
        }
        let node = cluster.node(follower);
        let backlog = node.store().last_index() - node.applied_index();
        // Those that were not known to be committed when it last had nothing to do are extra.
        assert!(
            (entries_max..=entries_max + 2).contains(&backlog),
            "{backlog}"
        );
        cluster.stuck.clear();
        cluster.run_until_applied(&vec![7; 30 * bytes]);
    }
}

#[test]
fn followers_that_replay_their_logs_help_to_commit() {
    let mut cluster = Cluster::lending(3, BACKLOG_MAX);
    for sequence in 1..=40 {
        cluster.command(1, sequence, b"x");
    }
    cluster.restart_all();
    cluster.stuck.extend(cluster.members.clone());
    let leader = cluster.wait_for_leader();
    cluster.stuck.remove(&leader);
    assert_eq!(cluster.command(1, 41, b"x"), [b'x'; 41]);
}

#[test]
fn stale_reads_do_not_starve_the_entries() {
    let mut cluster = Cluster::lending(3, BACKLOG_MAX);
    cluster.command(0, 1, b"");
    let follower = a_follower(&mut cluster);
    cluster.stuck.insert(follower);
    for sequence in 1..=5 {
        cluster.command(1, sequence, b"x");
    }
    cluster.round();
    let mut loan = cluster.loans.remove(&follower).unwrap();
    let node = cluster.node(follower);
    let committed = node.commit_index();
    assert!(committed - node.applied_index() >= 5);
    // Each loan has time for one call, and a read arrives during each.
    for sequence in 1..=50 {
        let read = Request {
            client: 2,
            sequence,
            kind: RequestKind::Query,
            body: Vec::new(),
        };
        node.read_applied(read).unwrap();
        loan.step();
        node.take_machine_back(loan).unwrap();
        loan = node.lend_machine().unwrap().unwrap();
    }
    assert_eq!(node.applied_index(), committed);
}
