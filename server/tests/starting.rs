//! What a server refuses to start with.
#![allow(clippy::disallowed_methods, reason = "these tests change real files")]

use std::fs;
use std::time::Duration;

use afterimage_server::{Config, Error, NodeId, Server, engine};

use crate::cluster::{Chain, Cluster};

const ID: NodeId = NodeId(1);

async fn refusal(config: Config) -> Error {
    Server::start(config, Chain::default()).await.unwrap_err()
}

#[tokio::test]
async fn a_setting_that_can_not_work_is_named() {
    type Change = fn(&mut Config);
    let cases: [(Change, &str); 8] = [
        (
            |c| c.listen = Some("0.0.0.0:0".to_owned()),
            "not a loopback address",
        ),
        (|c| c.cluster = "My cluster".to_owned(), "cluster's name"),
        (|c| c.cluster.clear(), "cluster's name"),
        (|c| c.id = NodeId(7), "no address for this server"),
        (
            |c| drop(c.members.insert(NodeId(7), "localhost".to_owned())),
            "`host:port`",
        ),
        (
            |c| c.election_timeout = Duration::ZERO,
            "`election_timeout`",
        ),
        (|c| c.store.chunk_bytes = 64 << 20, "`store.chunk_bytes`"),
        (|c| c.snapshot_every = 0, "`snapshot_every`"),
    ];
    let cluster = Cluster::stopped(1);
    for (change, expected) in cases {
        let mut config = cluster.config(ID);
        change(&mut config);
        let error = refusal(config).await;
        assert!(
            matches!(&error, Error::Config(why) if why.contains(expected)),
            "{error}"
        );
    }
    assert!(!cluster.config(ID).dir.exists());
}

#[tokio::test]
async fn a_directory_serves_only_its_own_server() {
    let mut cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let mut own = cluster.config(ID);
    own.listen = Some("127.0.0.1:0".to_owned());
    let locked = refusal(own.clone()).await;
    assert!(matches!(locked, Error::Store(engine::Error::Locked { .. })));
    cluster.stop(ID).await;

    let path = own.dir.join("identity");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.starts_with("afterimage-server 2\ncluster test\nnode 1\nfounders 1\n"));

    let (mut other_cluster, mut other_node) = (own.clone(), cluster.config(NodeId(2)));
    other_cluster.cluster = "other".to_owned();
    other_node.dir = own.dir.clone();
    for config in [other_cluster, other_node] {
        let error = refusal(config).await.to_string();
        assert!(
            error.contains("belongs to node 1 of cluster `test`"),
            "{error}"
        );
    }
    // Otherwise it would take the file's place.
    fs::remove_file(own.dir.join("identity.copy")).unwrap();
    fs::write(&path, text.replace("founders 1", "founders 2")).unwrap();
    assert!(refusal(own.clone()).await.to_string().contains("damaged"));
    fs::write(&path, text.replace("server 2", "server 4")).unwrap();
    assert!(refusal(own.clone()).await.to_string().contains("version 4"));
    fs::remove_file(&path).unwrap();
    let error = refusal(own.clone()).await.to_string();
    assert!(error.contains("no file `identity`"), "{error}");

    // A member that is added to the settings later is only an address.
    fs::write(&path, text).unwrap();
    own.members.insert(NodeId(2), cluster.address(NodeId(2)));
    cluster.start(own).await;
    assert_eq!(cluster.until(ID, |_| true).await.membership.voters, [ID]);
    assert_eq!(cluster.client().read("").await.unwrap(), b"a");
}
