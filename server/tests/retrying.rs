//! What a client says about a command whose answer does not arrive.

use std::time::Duration;

use afterimage_server::{Client, Error, NodeId};
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::cluster::{Cluster, Port};
use crate::refusing::{frame, hello};
use crate::versions::{exchange, read_frame};

const ID: NodeId = NodeId(1);
const DONE: u8 = 0;

/// Passes one connection on to the server, and cuts it when the answer to a command comes back.
async fn lose_an_answer(proxy: &TcpListener, server: &str) {
    let mut client = proxy.accept().await.unwrap().0;
    let mut server = TcpStream::connect(server).await.unwrap();
    loop {
        let answer = exchange(&mut server, &read_frame(&mut client).await).await;
        // The handshake and the registration pass.
        if answer[0] == DONE {
            return;
        }
        client.write_all(&frame(&answer)).await.unwrap();
    }
}

async fn pass_on(proxy: &TcpListener, server: &str) {
    loop {
        let (mut client, _) = proxy.accept().await.unwrap();
        let mut server = TcpStream::connect(server).await.unwrap();
        // A connection that the client has given up on may be reset.
        drop(copy_bidirectional(&mut client, &mut server).await);
    }
}

#[tokio::test]
async fn a_command_whose_answers_are_lost_takes_effect_once() {
    let cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let (port, server) = (Port::new(), cluster.address(ID));
    let proxy = port.listen();
    let mut config = cluster.client_config();
    config.members.insert(ID, port.address());
    let mut client = Client::new(config).unwrap();

    // The client retries by itself, until its call is cancelled.
    let lose_two = async {
        lose_an_answer(&proxy, &server).await;
        lose_an_answer(&proxy, &server).await;
    };
    tokio::select! {
        biased;
        () = lose_two => {}
        result = client.propose("b") => panic!("{result:?}"),
    }
    cluster.client().propose("c").await.unwrap();
    tokio::select! {
        biased;
        result = client.retry() => assert_eq!(result.unwrap(), b"2", "the first answer"),
        () = pass_on(&proxy, &server) => unreachable!(),
    }
    assert_eq!(cluster.client().read("").await.unwrap(), b"abc");
    assert!(matches!(client.retry().await, Err(Error::Refused(_))));
}

/// Loses the answer to "b", lets four other clients send "c", and returns the error of the retry.
async fn retry_after_a_crowd(sessions_max: u64) -> String {
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(ID);
    config.limit_sessions(sessions_max, 3);
    cluster.start(config).await;
    cluster.client().propose("a").await.unwrap();
    let (port, server) = (Port::new(), cluster.address(ID));
    let proxy = port.listen();
    let mut config = cluster.client_config();
    config.members.insert(ID, port.address());
    let mut client = Client::new(config).unwrap();
    tokio::select! {
        biased;
        () = lose_an_answer(&proxy, &server) => {}
        result = client.propose("b") => panic!("{result:?}"),
    }
    for _ in 0..4 {
        cluster.client().propose("c").await.unwrap();
    }
    // The snapshot must have the sessions.
    let last = cluster.until(ID, |_| true).await.last_index;
    cluster.stop(ID).await;
    let mut config = cluster.config(ID);
    config.limit_sessions(sessions_max, 3);
    config.snapshot_every = 1;
    for _ in 0..2 {
        cluster.start(config.clone()).await;
        cluster
            .until(ID, |status| status.snapshot_index >= last)
            .await;
        cluster.stop(ID).await;
    }
    cluster.start(config).await;

    let calls = async {
        assert!(client.can_retry());
        let Err(Error::Unknown(why)) = client.retry().await else {
            panic!("the retry has not failed");
        };
        assert!(!client.can_retry());
        assert!(matches!(client.retry().await, Err(Error::Unknown(_))));
        client.propose("d").await.unwrap();
        why
    };
    let why = tokio::select! {
        biased;
        why = calls => why,
        () = pass_on(&proxy, &server) => unreachable!(),
    };
    assert_eq!(cluster.client().read("").await.unwrap(), b"abccccd");
    why
}

#[tokio::test]
async fn the_retry_of_a_forgotten_command_fails_and_has_no_effect() {
    let why = retry_after_a_crowd(100).await;
    assert!(
        why.contains("took effect, but its answer is forgotten"),
        "{why}"
    );
    let why = retry_after_a_crowd(3).await;
    assert!(why.contains("its session has expired"), "{why}");
}

#[tokio::test]
async fn a_client_whose_session_has_expired_between_commands_begins_another() {
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(ID);
    config.limit_sessions(1, 1);
    cluster.start(config.clone()).await;
    let mut clients = [cluster.client(), cluster.client()];
    for (n, command) in ["a", "b", "c", "d"].into_iter().enumerate() {
        clients[n % 2].propose(command).await.unwrap();
    }
    // Its connection has ended too, and a command that was written to it might have arrived.
    cluster.stop(ID).await;
    cluster.start(config).await;
    clients[0].propose("e").await.unwrap();
    assert_eq!(clients[0].read("").await.unwrap(), b"abcde");
}

/// Old logs depend on this.
#[tokio::test]
async fn a_command_without_a_session_keeps_its_limit() {
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(ID);
    config.limit_sessions(1, 2);
    cluster.start(config).await;
    cluster.until(ID, |status| status.has_sessions).await;
    let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
    exchange(&mut stream, &hello(None)[4..]).await;
    for (client, answer) in [(7, b'1'), (8, b'2'), (7, b'1'), (9, b'3'), (8, b'4')] {
        let command = [0, client, 1, 1, b'x'];
        assert_eq!(exchange(&mut stream, &command).await, [DONE, 1, answer]);
    }
}

#[tokio::test]
async fn an_outcome_is_unknown_only_if_the_command_was_sent() {
    let cluster = Cluster::stopped(1);
    let mut config = cluster.client_config();
    config.timeout = Duration::from_millis(300);
    let mut client = Client::new(config).unwrap();
    assert!(matches!(
        client.propose("a").await,
        Err(Error::Unavailable(_))
    ));

    // A server that registers a session, takes one command and dies.
    let listener = cluster.ports[&ID].listen();
    let take_one = async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&frame(&[2, 6])).await.unwrap();
        read_frame(&mut stream).await;
        let registered = [7];
        read_frame(&mut stream).await;
        exchange(&mut stream, &registered).await;
    };
    let (result, ()) = tokio::join!(client.propose("b"), take_one);
    assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
    // This attempt reaches nobody, but the earlier one may still count.
    assert!(matches!(client.retry().await, Err(Error::Unknown(_))));
}
