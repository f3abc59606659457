//! Too many clients, clients that hold memory, and a member that is frozen.

use std::net::SocketAddr;
use std::time::Duration;

use afterimage_prerequisites::require;
use afterimage_server::{ANSWER_BYTES_MAX, Client, NodeId, REQUEST_BYTES_MAX, Role, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::cluster::{Chain, Cluster, PATIENCE};
use crate::refusing::{Reasons, frame, hello};
use crate::versions::{WORKING, exchange, read_frame};

const ID: NodeId = NodeId(1);
/// The first bytes of answers.
const DONE: u8 = 0;
const BUSY: u8 = 2;
const UNKNOWN: u8 = 4;
const STATUS: u8 = 6;

/// The field of a hello.
const IS_OPERATOR: &[u8] = &[7, 1, 1];

async fn connect(cluster: &Cluster, to: NodeId) -> TcpStream {
    connect_with(cluster, to, &[]).await
}

/// A client for which the kernel buffers little.
async fn connect_with(cluster: &Cluster, to: NodeId, fields: &[u8]) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let address = cluster.address(to).parse().unwrap();
    let mut stream = socket.connect(address).await.unwrap();
    let hello = [&b"aftrimge\x06\x04test"[..], &[to.0 as u8, 0], fields].concat();
    assert_eq!(exchange(&mut stream, &hello).await, [2, 6]);
    stream
}

#[tokio::test]
async fn an_operator_is_served_when_all_slots_are_taken() {
    let (ids, mut cluster) = ([1, 2].map(NodeId), Cluster::stopped(2));
    let mut crowd = Vec::new();
    for id in ids {
        let mut config = cluster.config(id);
        config.clients_max = 2;
        config.election_timeout *= 6;
        cluster.start(config).await;
        // More than there is room for guests.
        for _ in 0..80 {
            crowd.push(connect_with(&cluster, id, IS_OPERATOR).await);
        }
    }
    let mut operator = cluster.client();
    for id in [ids[1], ids[0]] {
        operator.transfer_leadership(id).await.unwrap();
        assert_eq!(operator.status(id).await.unwrap().role, Role::Leader);
    }

    let mut guest = connect_with(&cluster, ID, IS_OPERATOR).await;
    assert_eq!(exchange(&mut guest, &[2]).await[0], STATUS);
    assert_eq!(exchange(&mut guest, &[6, 1]).await, [DONE, 0], "a transfer");
    let read = [1, 0];
    assert_eq!(
        exchange(&mut guest, &read).await,
        b"\x02\x10too many clients"
    );
    drop(crowd);
    let gets_a_slot = async { while exchange(&mut guest, &read).await[0] != DONE {} };
    timeout(PATIENCE, gets_a_slot).await.unwrap();
}

#[allow(clippy::disallowed_methods, reason = "it is the kernel's setting")]
fn backlog_of(connections: usize) -> Result<usize, String> {
    let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn");
    match limit
        .ok()
        .and_then(|text| text.trim().parse::<usize>().ok())
    {
        Some(limit) if limit >= connections => Ok(connections),
        _ => Err(format!("net.core.somaxconn is below {connections}")),
    }
}

#[tokio::test]
async fn a_burst_of_connections_fits_in_the_backlog() {
    let count = require!(backlog_of(200));
    let cluster = Cluster::stopped(1);
    let server = Server::start(cluster.config(ID), Chain::default()).await;
    let (server, mut burst) = (server.unwrap(), Vec::new());
    let address: SocketAddr = server.local_addr();
    for n in 0..count {
        // This blocks the only thread of the runtime, so the server accepts nothing meanwhile.
        let connected = std::net::TcpStream::connect_timeout(&address, PATIENCE);
        burst.push(connected.unwrap_or_else(|error| panic!("connection {n}: {error}")));
    }
}

#[tokio::test]
async fn a_new_client_does_not_wait_for_a_frozen_member() {
    let mut cluster = Cluster::stopped(3);
    // The kernel accepts for it, as for a stopped process.
    let _frozen = cluster.ports[&ID].listen();
    for id in [2, 3].map(NodeId) {
        cluster.start(cluster.config(id)).await;
    }
    let mut config = cluster.client_config();
    config.attempt_timeout = Duration::from_hours(1);
    assert_eq!(
        Client::new(config).unwrap().propose("a").await.unwrap(),
        b"1"
    );
}

/// Makes `count` calls with the largest answer, and reads only the first byte of each answer.
async fn leave_unread(
    cluster: &Cluster,
    count: u8,
    call: impl Fn(u8) -> Vec<u8>,
) -> Vec<(u8, TcpStream)> {
    let mut streams = Vec::new();
    for n in 0..count {
        let mut stream = connect(cluster, ID).await;
        stream.write_all(&frame(&call(n))).await.unwrap();
        streams.push(stream);
    }
    let mut answers = Vec::new();
    for mut stream in streams {
        let mut kind = WORKING;
        while kind == WORKING {
            stream.read_u32().await.unwrap();
            kind = stream.read_u8().await.unwrap();
        }
        answers.push((kind, stream));
    }
    answers
}

fn largest_read(_: u8) -> Vec<u8> {
    [&[1, 7], ANSWER_BYTES_MAX.to_string().as_bytes()].concat()
}

/// A leader that closes no connection for standing still.
async fn patient_leader() -> Cluster {
    let mut cluster = Cluster::stopped(2);
    let mut config = cluster.config(ID);
    config.election_timeout = 10 * PATIENCE;
    cluster.start(config).await;
    // It would take too long to campaign by itself. The other can't win again without its vote.
    cluster.start(cluster.config(NodeId(2))).await;
    let mut client = cluster.client();
    client.transfer_leadership(ID).await.unwrap();
    client.remove(NodeId(2)).await.unwrap();
    cluster
}

#[tokio::test]
async fn unread_answers_have_a_total_bound() {
    let cluster = patient_leader().await;
    let kinds = |answers: &[(u8, TcpStream)], kind| answers.iter().filter(|a| a.0 == kind).count();
    let reads = leave_unread(&cluster, 12, largest_read).await;
    assert_eq!((kinds(&reads, DONE), kinds(&reads, BUSY)), (8, 4));
    let large_command = |n| [&[0, 10 + n, 1, 5][..], b"large"].concat();
    let commands = leave_unread(&cluster, 18, large_command).await;
    assert_eq!((kinds(&commands, DONE), kinds(&commands, UNKNOWN)), (16, 2));
    let mut small = connect(&cluster, ID).await;
    assert_eq!(exchange(&mut small, b"\x01\x012").await, [DONE, 2, 0, 0]);
}

#[tokio::test]
async fn clients_that_stand_still_give_up_their_memory() {
    let (reasons, cluster) = (Reasons::capture(), Cluster::started(1).await);
    let mut client = cluster.client();
    client.propose("a").await.unwrap();
    let _unread = leave_unread(&cluster, 8, largest_read).await;
    let answer = client.read(ANSWER_BYTES_MAX.to_string()).await;
    assert_eq!(answer.unwrap().len(), ANSWER_BYTES_MAX);
    cluster
        .until(ID, |status| status.metrics.connections_refused > 0)
        .await;

    let before = cluster
        .until(ID, |_| true)
        .await
        .metrics
        .connections_refused;
    let mut unfinished = Vec::new();
    for _ in 0..80 {
        let mut stream = connect(&cluster, ID).await;
        stream.write_u32(REQUEST_BYTES_MAX as u32).await.unwrap();
        unfinished.push(stream);
    }
    client.propose(vec![1; REQUEST_BYTES_MAX]).await.unwrap();
    // Only 64 fit at a time.
    cluster
        .until(ID, |status| {
            status.metrics.connections_refused >= before + 17
        })
        .await;
    let reasons = reasons.take();
    assert!(
        reasons
            .iter()
            .all(|why| why.contains("while memory is short")),
        "{reasons:?}"
    );
}

#[tokio::test]
async fn warnings_about_bad_connections_are_throttled() {
    let (reasons, cluster) = (Reasons::capture(), Cluster::started(1).await);
    let began = tokio::time::Instant::now();
    let mut other_node = hello(None);
    for n in 0..200 {
        // Each reason four times.
        other_node[18] = 2 + n / 4;
        let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
        stream.write_all(&other_node).await.unwrap();
        assert_eq!(read_frame(&mut stream).await[0], 3, "refused");
    }
    cluster
        .until(ID, |status| status.metrics.connections_refused == 200)
        .await;
    // A slow machine gets more periods, and so a higher bound.
    let periods = 2 + began.elapsed().as_secs() as usize / 10;
    let reasons = reasons.take();
    assert!((30..=30 * periods).contains(&reasons.len()), "{reasons:?}");
    assert!(
        reasons.len() > 30 || reasons[2] != reasons[3],
        "{reasons:?}"
    );
}
