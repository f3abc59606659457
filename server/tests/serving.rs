//! What the users and the operator of a healthy cluster see.

use afterimage_server::{ANSWER_BYTES_MAX, Client, Error, NodeId, REQUEST_BYTES_MAX, Role};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::fake_peer::FakePeer;

#[tokio::test]
async fn commands_survive_the_leader_and_a_restart_of_all() {
    let mut cluster = Cluster::started(3).await;
    let mut client = cluster.client();
    assert_eq!(client.propose("a").await.unwrap(), b"1");
    cluster.stop(client.leader().unwrap()).await;
    assert_eq!(client.propose("b").await.unwrap(), b"2");

    for id in Vec::from_iter(cluster.servers.keys().copied()) {
        cluster.stop(id).await;
    }
    for id in [1, 2, 3].map(NodeId) {
        cluster.start(cluster.config(id)).await;
    }
    assert_eq!(client.read("").await.unwrap(), b"ab");
}

#[tokio::test]
async fn concurrent_commands_share_syncs() {
    let cluster = Cluster::started(1).await;
    let id = NodeId(1);
    cluster
        .until(id, |status| status.role == Role::Leader)
        .await;
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..200 {
        let server = cluster.servers[&id].clone();
        calls.spawn(async move { server.propose("x").await.unwrap() });
    }
    let answers = std::collections::BTreeSet::from_iter(calls.join_all().await);
    assert_eq!(answers.len(), 200, "each has an answer of its own");
    assert_eq!(cluster.servers[&id].read("").await.unwrap(), [b'x'; 200]);
    let metrics = cluster.client().status(id).await.unwrap().metrics;
    assert_eq!((metrics.commands, metrics.reads), (200, 1));
    assert!(metrics.log_syncs < 200, "{metrics:?}");
}

#[tokio::test]
async fn a_new_member_gets_a_snapshot_and_takes_over() {
    let mut cluster = Cluster::started(1).await;
    let (old, new) = (NodeId(1), NodeId(2));
    let mut client = cluster.client();
    for _ in 0..45 {
        client.propose([7; 200]).await.unwrap();
    }
    cluster
        .until(old, |status| status.snapshot_index.0 >= 40)
        .await;
    // A restart purges the log without waiting for the background thread.
    cluster.stop(old).await;
    cluster.start(cluster.config(old)).await;
    cluster.start(cluster.config(new)).await;
    for _ in 0..2 {
        client.add_learner(new, cluster.address(new)).await.unwrap();
        client.promote(new).await.unwrap();
        client.transfer_leadership(new).await.unwrap();
    }
    let elsewhere = client.add_learner(new, "127.0.0.1:1").await;
    assert!(matches!(elsewhere, Err(Error::Refused(_))), "{elsewhere:?}");
    let status = cluster.until(new, |_| true).await;
    assert_eq!(status.membership.voters, [old, new]);
    assert!(status.metrics.snapshots_installed > 0);

    // The client was told only of the old server.
    client.transfer_leadership(new).await.unwrap();
    client.remove(old).await.unwrap();
    cluster.stop(old).await;
    assert_eq!(client.read("").await.unwrap(), [7; 9000]);
    let last = client.remove(new).await.unwrap_err().to_string();
    assert!(last.contains("member 2 is the last voter"), "{last}");
}

/// It may have been replaced, and the new leader may have added that member.
#[tokio::test]
async fn a_leader_without_a_quorum_does_not_say_that_a_member_is_gone() {
    let mut cluster = Cluster::started(2).await;
    let mut client = cluster.client();
    client.remove(NodeId(9)).await.unwrap();
    let leader = client.leader().unwrap();
    cluster.stop(NodeId(3 - leader.0)).await;
    let result = cluster.servers[&leader].remove(NodeId(9)).await;
    assert!(matches!(result, Err(Error::NotLeader { .. })), "{result:?}");
}

#[tokio::test]
async fn a_follower_that_does_not_read_stalls_nobody() {
    let mut cluster = Cluster::stopped(3);
    let (leader, slow) = (NodeId(1), cluster.ports[&NodeId(3)].listen());
    for id in [2, 1].map(NodeId) {
        let mut config = cluster.config(id);
        // The leader must keep its term, even if the machine stalls.
        config.election_timeout *= 6;
        cluster.start(config).await;
    }
    let mut config = cluster.client_config();
    config.members.remove(&NodeId(3));
    let mut client = Client::new(config).unwrap();
    client.propose(vec![1; 200_000]).await.unwrap();
    client.transfer_leadership(leader).await.unwrap();
    let slow = FakePeer::meet(3, slow, &cluster.address(leader)).await;
    client.propose(vec![1; 200_000]).await.unwrap();

    // The follower accepts all before that entry. Each rejection then makes the leader send it again.
    let before = cluster.until(leader, |_| true).await;
    let (term, last) = (before.term.0 as u8, before.last_index.0 as u8);
    let accepted = slow.message(&[term, 5, last - 1]);
    let rejected = |prev_index| slow.message(&[term, 6, prev_index, last - 1, term]);
    let answers = [accepted, rejected(last), rejected(last - 1).repeat(1000)].concat();
    let mut stream = TcpStream::connect(cluster.address(leader)).await.unwrap();
    stream
        .write_all(&[slow.hello(), answers].concat())
        .await
        .unwrap();
    let dropped = before.metrics.messages_dropped;
    cluster
        .until(leader, |status| {
            status.metrics.messages_dropped > dropped + 300
        })
        .await;
    assert_eq!(client.propose("a").await.unwrap(), b"400001");
}

#[tokio::test]
async fn requests_and_answers_have_limits() {
    let cluster = Cluster::started(1).await;
    let mut client = cluster.client();
    client.propose(vec![1; REQUEST_BYTES_MAX]).await.unwrap();
    let refused = client.propose(vec![1; REQUEST_BYTES_MAX + 1]).await;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    let largest = client.read(ANSWER_BYTES_MAX.to_string()).await;
    assert_eq!(largest.unwrap().len(), ANSWER_BYTES_MAX);
    let above = client.read((ANSWER_BYTES_MAX + 1).to_string()).await;
    assert!(matches!(above, Err(Error::AnswerTooLarge(_))), "{above:?}");
    assert_eq!(client.read("").await.unwrap().len(), REQUEST_BYTES_MAX);
}

#[tokio::test]
async fn a_panic_of_the_state_machine_stops_the_server() {
    let cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let server = &cluster.servers[&NodeId(1)];
    assert!(matches!(
        server.propose("panic").await,
        Err(Error::Unknown(_))
    ));
    assert!(matches!(server.stopped().await, Err(Error::Panicked)));
    assert!(matches!(server.propose("a").await, Err(Error::Stopped)));
}
