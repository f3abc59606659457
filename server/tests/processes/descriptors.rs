//! A server whose limit of open files is far below its `clients_max`.

use std::process::Stdio;

use afterimage_server::{Client, ClientConfig, NodeId};
use tokio::net::TcpStream;
use tokio::process::Child;

use super::{PATIENCE, Ports, command, example, patiently};
use crate::versions::{exchange, read_frame};

const LIMIT: usize = 128;
const ACCEPTED: u8 = 2;

#[tokio::test]
async fn clients_leave_descriptors_for_an_operator_a_new_peer_and_a_snapshot() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::reserve());
    let addresses = ports.addresses();
    let start = |id: usize| -> Child {
        let mut node = command("sh");
        node.args(["-c", &format!("ulimit -n {LIMIT} && exec \"$@\""), "sh"]);
        node.arg(example("kv"));
        node.args([
            "--nodes",
            &addresses[..id].join(","),
            "node",
            &id.to_string(),
        ]);
        node.current_dir(&dir)
            .stdout(Stdio::null())
            .spawn()
            .unwrap()
    };
    let _nodes = [start(1), start(2)];
    let mut config = ClientConfig::new("kv", [(NodeId(1), &addresses[0])]);
    config.timeout = PATIENCE;
    let mut operator = Client::new(config).unwrap();
    operator.found(dir.path().join("receipt")).await.unwrap();

    let (mut crowd, mut refused) = (Vec::new(), 0);
    for _ in 0..2 * LIMIT {
        let mut stream = TcpStream::connect(&addresses[0]).await.unwrap();
        let welcome = exchange(&mut stream, b"aftrimge\x06\x02kv\x01\0");
        if patiently("a welcome", welcome).await[0] == ACCEPTED {
            crowd.push(stream);
        } else {
            refused += 1;
        }
    }
    assert!(!crowd.is_empty() && refused > LIMIT, "{refused}");
    // These never speak, and replace each other.
    for _ in 0..LIMIT {
        crowd.push(TcpStream::connect(&addresses[0]).await.unwrap());
    }
    let replaced = crowd.len() - LIMIT / 2;
    let refusal = patiently("a refusal", read_frame(&mut crowd[replaced])).await;
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(refusal.contains("limit of open files"), "{refusal}");

    operator
        .add_learner(NodeId(2), &addresses[1])
        .await
        .unwrap();
    operator.promote(NodeId(2)).await.unwrap();
    operator.backup(dir.path().join("backup")).await.unwrap();
}
