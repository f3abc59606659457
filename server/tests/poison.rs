//! Queries and commands that panic.

use afterimage_server::{Error, Freshness, NodeId, Survivor};
use tokio::net::TcpStream;

use crate::admin::admin;
use crate::cluster::Cluster;
use crate::versions::exchange;

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

#[tokio::test]
async fn a_query_that_panics_fails_only_its_call() {
    let cluster = Cluster::started(3).await;
    let mut client = cluster.client();
    client.propose("a").await.unwrap();
    let leader = &cluster.servers[&client.leader().unwrap()];
    for result in [
        client.read("panic").await,
        client.read_any("panic", Freshness::Stale).await,
        client.read_any("panic", Freshness::Linearizable).await,
        leader.read_local("panic", Freshness::Stale).await,
    ] {
        assert!(
            matches!(&result, Err(Error::Refused(why)) if why.contains("asked for this")),
            "{result:?}"
        );
    }
    assert_eq!(client.propose("b").await.unwrap(), b"2");
    let mut panics = 0;
    for id in IDS {
        panics += client.status(id).await.unwrap().metrics.query_panics;
    }
    assert_eq!(panics, 4);
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "a test's own files are real")]
async fn a_command_that_panics_is_named_saved_and_left_out() {
    // Client 7 registers, and then sends its first command. Unlike a `Client`, it pins no cluster.
    let (register, poison) = ([7, 7], b"\x09\x07\x01\x05panic");
    let (mut cluster, id) = (Cluster::started(1).await, IDS[0]);
    let connect = async |cluster: &Cluster| {
        let mut stream = TcpStream::connect(cluster.address(id)).await.unwrap();
        exchange(&mut stream, b"aftrimge\x06\x04test\x01\0").await;
        stream
    };
    cluster.client().propose("a").await.unwrap();
    let mut stream = connect(&cluster).await;
    exchange(&mut stream, &register).await;
    let index = cluster.until(id, |_| true).await.last_index.next();
    let frame = [&[0, 0, 0, poison.len() as u8], &poison[..]].concat();
    tokio::io::AsyncWriteExt::write_all(&mut stream, &frame)
        .await
        .unwrap();
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.start(cluster.config(id)).await;
        }
        assert!(matches!(
            cluster.servers[&id].stopped().await,
            Err(Error::Panicked)
        ));
        assert_eq!(cluster.servers[&id].failed_entry(), Some(index));
    }

    let top = cluster.dir.path().display().to_string();
    let save = format!("entry {top}/1 {index} --to {top}/saved");
    assert_eq!(admin(&[], &save).await.0, 0);
    assert_eq!(std::fs::read(format!("{top}/saved")).unwrap(), b"panic");
    let recover = |skip: u64| format!("recover {top}/1 --to {top}/new --accept-loss --skip {skip}");
    for (command, why) in [
        (save, "exists"),
        (recover(1), "no command"),
        (recover(99), "not in this log"),
    ] {
        let (status, printed) = admin(&[], &command).await;
        assert!(status == 1 && printed.contains(why), "{printed}");
    }
    let (status, printed) = admin(&[], &recover(index.0)).await;
    assert!(status == 0 && printed.contains("left out"), "{printed}");
    let source = Survivor::examine(format!("{top}/1")).await.unwrap();
    assert_eq!(source.command(index).await.unwrap(), b"panic");

    let mut config = cluster.config(id);
    config.dir = format!("{top}/new").into();
    cluster.start(config).await;
    assert_eq!(cluster.client().propose("b").await.unwrap(), b"2");
    let expired = [9];
    assert_eq!(
        exchange(&mut connect(&cluster).await, poison).await,
        expired
    );
}
