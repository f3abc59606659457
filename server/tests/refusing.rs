//! Bad input closes the one connection, with a reason in the log, and the server goes on.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_server::{Client, Error, NodeId, Role};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::{Cluster, PATIENCE, Port};
use crate::fake_peer::FakePeer;
use crate::logs;

const ID: NodeId = NodeId(1);
/// The start of a handshake with node 1.
const HELLO: &[u8] = b"aftrimge\x06\x04test\x01";
/// The field `Format` alone.
pub const ORIGIN: &[u8] = &[5, 1, 2];

pub fn frame(payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes(), payload].concat()
}

/// The handshake with node 1 of a client, or of this peer, which has no founders.
pub fn hello(peer: Option<u8>) -> Vec<u8> {
    match peer {
        // Nothing can listen on port 0, so the server's answers to the peer go nowhere.
        Some(id) => peer_hello(id, "127.0.0.1:0"),
        None => frame(&[HELLO, &[0]].concat()),
    }
}

pub fn peer_hello(id: u8, address: &str) -> Vec<u8> {
    let from = [1, id, address.len() as u8];
    frame(&[HELLO, &from, address.as_bytes(), ORIGIN].concat())
}

/// The reasons for which the servers on this thread have closed connections.
pub struct Reasons(Arc<Mutex<Vec<String>>>);

impl Reasons {
    pub fn capture() -> Self {
        let reasons = Arc::<Mutex<Vec<String>>>::default();
        let sink = reasons.clone();
        logs::capture(move |line| {
            let reason = line.strip_prefix("closed a connection: ");
            sink.lock().unwrap().extend(reason.map(str::to_owned));
        });
        Reasons(reasons)
    }

    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Sends the bytes, waits until the server hangs up, and checks its reason.
    pub async fn check(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        bytes: &[u8],
        expected: &str,
    ) {
        stream.write_all(bytes).await.unwrap();
        stream.flush().await.unwrap();
        // A reset is as good as an end.
        let ended = timeout(PATIENCE, stream.read_to_end(&mut Vec::new()))
            .await
            .is_ok();
        let reasons = self.take();
        let is_expected = matches!(&reasons[..], [reason] if reason.contains(expected));
        assert!(ended && is_expected, "{expected}: {reasons:?}");
    }
}

#[tokio::test]
async fn bad_input_closes_only_its_connection() {
    let reasons = Reasons::capture();
    let cluster = Cluster::started(1).await;
    let mut client = cluster.client();
    client.propose("a").await.unwrap();

    let as_client = |bytes: &[u8]| [&hello(None), bytes].concat();
    let peer = FakePeer::meet(9, Port::new().listen(), &cluster.address(ID)).await;
    let as_peer = |bytes: &[u8]| [&peer.hello(), bytes].concat();
    let message = |bytes: &[u8]| peer.message(bytes);
    let cases = [
        (
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            "above the limit of 1024",
        ),
        (frame(b"hello"), "not a handshake"),
        (frame(b"aftrimge\0"), "version 0"),
        (
            frame(b"aftrimge\x06\x05other\x01\0"),
            "cluster `test`, not `other`",
        ),
        (frame(b"aftrimge\x06\x04test\x02\0"), "node 1, not node 2"),
        (
            frame(b"aftrimge\x06\x04test\x01\x01\x09\x01x"),
            "not `host:port`",
        ),
        (hello(Some(1)), "two servers have the ID 1"),
        (frame(b"aftrimge\x05\x04test\x01\0"), "version 5"),
        (
            frame(b"aftrimge\x06\x04test\x01\x01\x09\x03h:1"),
            "has no origin",
        ),
        (hello(None)[..9].to_vec(), "timed out in the handshake"),
        (as_client(&[0, 0x20, 0, 0]), "above the limit of 1049600"),
        (as_client(&frame(&[99])), "can't be decoded"),
        (as_client(&frame(&[2, 0])), "it ends too early"),
        (as_peer(&[0xff; 4]), "above the limit of 16777216"),
        // An append that claims 2^62 entries.
        (
            as_peer(&message(
                b"\x01\x04\0\0\0\x80\x80\x80\x80\x80\x80\x80\x80\x40",
            )),
            "can't be decoded",
        ),
        // A heartbeat without an envelope.
        (
            as_peer(&frame(&[1, 1, 7, 0, 0])),
            "its attachment or its history is invalid",
        ),
        // These are decoded, and would break assertions of the node. It leads in term 1.
        (
            as_peer(&message(&[1, 7, 0, 0])),
            "the term has another leader",
        ),
        (
            as_peer(&message(&[1, 5, 99])),
            "entries that were never sent",
        ),
        (
            as_peer(&message(&[9, 4, 0, 0, 0, 1, 5, 1, 1, 0, 0])),
            "out of order",
        ),
        (
            as_peer(&message(&[9, 4, 0, 0, 0, 1, 1, 9, 1, 0, 0])),
            "contradict what is committed",
        ),
        (
            as_peer(&message(&[9, 4, 2, 1, 0, 1, 3, 9, 2, 0, 0])),
            "no client and sequence",
        ),
        (
            as_peer(&message(&[9, 4, 2, 1, 0, 1, 3, 9, 3, 0, 0])),
            "a membership is invalid",
        ),
    ];
    for (bytes, expected) in &cases {
        let stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
        reasons.check(stream, bytes, expected).await;
    }

    assert_eq!(client.propose("b").await.unwrap(), b"2");
    let status = client.status(ID).await.unwrap();
    assert_eq!((status.role, status.term.0), (Role::Leader, 1));
    assert_eq!(status.metrics.connections_refused, cases.len() as u64);
    assert_eq!(status.metrics.messages_refused, 6);
}

#[tokio::test]
async fn silent_connections_lock_nobody_out() {
    let reasons = Reasons::capture();
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(ID);
    config.election_timeout = PATIENCE / 5;
    cluster.start(config).await;
    let mut silent = Vec::new();
    for _ in 0..256 {
        silent.push(TcpStream::connect(cluster.address(ID)).await.unwrap());
    }
    cluster.client().status(ID).await.unwrap();
    reasons
        .check(silent.remove(0), &[], "too many handshakes")
        .await;
}

#[tokio::test]
async fn a_client_learns_why_it_is_refused() {
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(ID);
    config.clients_max = 1;
    cluster.start(config).await;
    let mut first = cluster.client();
    first.propose("a").await.unwrap();
    let mut impatient = cluster.client_config();
    impatient.timeout = Duration::from_millis(100);
    let mut second = Client::new(impatient).unwrap();
    // A stalled machine may keep one call from getting as far as the refusal.
    let mut full = "timed out".to_owned();
    while full.contains("timed out") {
        full = second.read("").await.unwrap_err().to_string();
    }
    assert!(full.contains("too many clients"), "{full}");

    let mut config = cluster.client_config();
    config.cluster = "other".to_owned();
    let other = Client::new(config).unwrap().status(ID).await;
    assert!(matches!(other, Err(Error::Unavailable(why)) if why.contains("cluster `test`")));
    assert_eq!(first.read("").await.unwrap(), b"a");
}
