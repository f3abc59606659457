//! A directory of version 2, `v2/node-1`. It has one registered session in its snapshot, and
//! another in the log after it. Never change it to make a test pass.
//!
//! With `AFTERIMAGE_WRITE_GOLDEN=DIR`, these tests keep in DIR what this version writes.

use std::fs;
use std::path::Path;

use afterimage_server::NodeId;
use tokio::net::TcpStream;

use super::copy;
use crate::cluster::Cluster;
use crate::versions::exchange;

const ID: NodeId = NodeId(1);

/// Starts the server, and connects once it takes commands.
async fn start(cluster: &mut Cluster, snapshot_every: u64) -> TcpStream {
    let mut config = cluster.config(ID);
    config.snapshot_every = snapshot_every;
    cluster.start(config).await;
    cluster.client().read("").await.unwrap();
    cluster.until(ID, |status| status.has_sessions).await;
    let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
    let welcome = exchange(&mut stream, b"aftrimge\x06\x04test\x01\0").await;
    assert_eq!(welcome, [2, 6]);
    stream
}

async fn check(source: &Path) {
    let mut cluster = Cluster::stopped(1);
    copy(source, &cluster.config(ID).dir);
    let mut stream = start(&mut cluster, u64::MAX).await;
    // A client, its sequence number and its command. Then the length of the state, or "expired".
    let exchanges: [([u8; 3], &[u8]); 5] = [
        ([7, 1, b'a'], b"\0\x011"),
        ([8, 1, b'b'], b"\0\x012"),
        ([9, 1, b'x'], &[9]),
        ([7, 2, b'c'], b"\0\x013"),
        ([8, 2, b'd'], b"\0\x014"),
    ];
    for ([client, sequence, command], answer) in exchanges {
        let call = [9, client, sequence, 1, command];
        assert_eq!(exchange(&mut stream, &call).await, answer);
    }
    let status = cluster.until(ID, |_| true).await;
    assert!(status.snapshot_index.0 > 0);
    let id = status.cluster_id.unwrap();
    let identity = fs::read_to_string(source.join("identity")).unwrap();
    let lines = "afterimage-server 2\ncluster test\nnode 1\nfounders 1\ncluster-id";
    assert!(identity.starts_with(&format!("{lines} {id:016x}\ncrc32 ")));
}

#[tokio::test]
async fn the_golden_directory_of_version_2_keeps_its_sessions() {
    check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v2/node-1")).await;
}

#[tokio::test]
async fn a_new_directory_has_the_same_contents() {
    let mut cluster = Cluster::stopped(1);
    let dir = cluster.config(ID).dir;
    for (snapshot_every, client, command) in [(1, 7, b'a'), (u64::MAX, 8, b'b')] {
        let mut stream = start(&mut cluster, snapshot_every).await;
        assert_eq!(exchange(&mut stream, &[7, client]).await, [7]);
        assert_eq!(
            exchange(&mut stream, &[9, client, 1, 1, command]).await[0],
            0
        );
        let has_id = || {
            fs::read_to_string(dir.join("identity"))
                .unwrap()
                .contains("cluster-id")
        };
        let is_written = cluster.until(ID, |status| {
            has_id() && (snapshot_every > 1 || status.snapshot_index == status.last_index)
        });
        is_written.await;
        cluster.stop(ID).await;
    }
    check(&dir).await;
    if let Some(kept) = std::env::var_os("AFTERIMAGE_WRITE_GOLDEN") {
        copy(&dir, Path::new(&kept));
    }
}
