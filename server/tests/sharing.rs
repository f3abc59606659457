//! Many calls on one connection, a load balancer, and reads at followers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use afterimage_server::{ClientConfig, Error, Freshness, NodeId, SharedClient};
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::cluster::{Cluster, PATIENCE};

/// Leads each connection to the next target, and cuts it after this many bytes of answers. Returns
/// a client's settings, and the number of connections.
async fn balance(targets: Vec<String>, answer_bytes: u64) -> (ClientConfig, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = ClientConfig::through("test", [listener.local_addr().unwrap().to_string()]);
    (config.timeout, config.attempt_timeout) = (PATIENCE, PATIENCE);
    let count = Arc::new(AtomicUsize::new(0));
    let turn = count.clone();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let target = targets[turn.fetch_add(1, SeqCst) % targets.len()].clone();
            tokio::spawn(async move {
                let mut server = TcpStream::connect(target).await?;
                client.set_nodelay(true).and(server.set_nodelay(true))?;
                let ((mut calls, mut back), (answers, mut onward)) =
                    (client.split(), server.split());
                let mut answers = answers.take(answer_bytes);
                tokio::select! {
                    ended = copy(&mut calls, &mut onward) => ended,
                    ended = copy(&mut answers, &mut back) => ended,
                }
            });
        }
    });
    (config, count)
}

/// Each answer is the length of the state, so a command that is applied twice leaves a gap.
async fn propose_at_once(client: &SharedClient, count: usize) {
    let before = client.read("").await.unwrap().len();
    let calls = (0..count).map(|number| {
        let client = client.clone();
        async move {
            let own = client.read(number.to_string()).await.unwrap();
            assert_eq!(own.len(), number, "another call's answer");
            let answer = client.propose("x").await.unwrap();
            String::from_utf8(answer).unwrap().parse().unwrap()
        }
    });
    let lengths: BTreeSet<usize> = JoinSet::from_iter(calls)
        .join_all()
        .await
        .into_iter()
        .collect();
    assert_eq!(lengths, (before + 1..=before + count).collect());
    assert_eq!(client.read("").await.unwrap().len(), before + count);
}

#[tokio::test]
async fn many_calls_share_one_connection() {
    let cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let (config, connections) = balance(vec![cluster.address(NodeId(1))], u64::MAX).await;
    let client = SharedClient::new(config).unwrap();
    propose_at_once(&client, 600).await;
    let (command, read) = tokio::join!(client.propose(vec![1; 1 << 20]), client.read("3000000"));
    assert_eq!(
        (command.unwrap(), read.unwrap().len()),
        (b"1049177".into(), 3_000_000)
    );
    assert_eq!(connections.load(SeqCst), 1);
}

#[tokio::test]
async fn commands_take_effect_once_behind_a_balancer_that_cuts_connections() {
    let mut cluster = Cluster::started(3).await;
    let (config, connections) =
        balance([1, 2, 3].map(|n| cluster.address(NodeId(n))).into(), 400).await;
    let (client, mut direct) = (SharedClient::new(config).unwrap(), cluster.client());
    propose_at_once(&client, 60).await;
    direct.read("").await.unwrap();
    cluster.stop(direct.leader().unwrap()).await;
    propose_at_once(&client, 60).await;
    assert!(connections.load(SeqCst) > 10);
}

#[tokio::test]
async fn a_learner_forwards_calls_and_serves_reads() {
    let (mut cluster, leader, learner) = (Cluster::started(1).await, NodeId(1), NodeId(2));
    cluster.start(cluster.config(learner)).await;
    let server = cluster.servers[&learner].clone();
    let unjoined = server.read_local("", Freshness::Stale).await;
    assert!(matches!(unjoined, Err(Error::Unavailable(_))));
    cluster
        .client()
        .add_learner(learner, cluster.address(learner))
        .await
        .unwrap();
    let client =
        SharedClient::new(balance(vec![cluster.address(learner)], u64::MAX).await.0).unwrap();
    for count in 1..=30 {
        client.propose("x").await.unwrap();
        assert_eq!(
            client
                .read_any("", Freshness::Linearizable)
                .await
                .unwrap()
                .len(),
            count
        );
    }
    for (id, reads) in [(leader, 0), (learner, 30)] {
        let status = client.session().status(id).await.unwrap();
        assert_eq!((status.id, status.metrics.reads), (id, reads));
    }

    cluster.stop(leader).await;
    assert_eq!(
        client.read_any("", Freshness::Stale).await.unwrap().len(),
        30
    );
    let alone = server.read_local("", Freshness::Linearizable).await;
    assert!(matches!(alone, Err(Error::Unavailable(_))), "{alone:?}");
}
