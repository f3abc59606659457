//! What a client says about a command whose answer does not arrive.

use std::time::Duration;

use afterimage_server::{Client, Error, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::cluster::{Cluster, Port};

const ID: NodeId = NodeId(1);

/// Passes one connection on to the server, and cuts it when the answer to a call comes back.
async fn lose_an_answer(proxy: &TcpListener, server: &str) {
    let (mut from_client, mut to_client) = proxy.accept().await.unwrap().0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
    let answer = async {
        let mut welcome = [0; 6];
        from_server.read_exact(&mut welcome).await.unwrap();
        to_client.write_all(&welcome).await.unwrap();
        from_server.read_u8().await.unwrap();
    };
    tokio::select! {
        biased;
        () = answer => {}
        _ = copy(&mut from_client, &mut to_server) => panic!("the client has left"),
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

    // A server that takes one call and dies.
    let listener = cluster.ports[&ID].listen();
    let take_one = async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(&[0, 0, 0, 1, 0]).await.unwrap();
        for _hello_and_call in 0..2 {
            let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
            stream.read_exact(&mut frame).await.unwrap();
        }
    };
    let (result, ()) = tokio::join!(client.propose("b"), take_one);
    assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
    // This attempt reaches nobody, but the earlier one may still count.
    assert!(matches!(client.retry().await, Err(Error::Unknown(_))));
}
