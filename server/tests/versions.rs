//! How the two ends of a connection agree on a version of the wire format, or refuse each other.

use afterimage_server::{Client, Error, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::refusing::frame;

const ID: NodeId = NodeId(1);
/// Says that a query still runs. Any read may get it before its answer.
pub const WORKING: u8 = 14;
const REMEDY: &str = "to release 0.1.5 first";

pub async fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    loop {
        let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
        stream.read_exact(&mut frame).await.unwrap();
        if frame != [WORKING] {
            return frame;
        }
    }
}

pub async fn exchange(stream: &mut TcpStream, payload: &[u8]) -> Vec<u8> {
    stream.write_all(&frame(payload)).await.unwrap();
    read_frame(stream).await
}

#[tokio::test]
async fn a_server_answers_in_the_newest_version_that_both_speak() {
    let cluster = Cluster::started(1).await;
    cluster.client().propose("a").await.unwrap();
    let unknown_field = [99, 2, 7, 7];
    for (offered, fields) in [(6, &[][..]), (127, &unknown_field[..])] {
        let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
        let hello = [b"aftrimge", &[offered][..], b"\x04test\x01\0", fields].concat();
        assert_eq!(exchange(&mut stream, &hello).await, [2, 6]);
        let read = [&[1, 0], fields].concat();
        assert_eq!(exchange(&mut stream, &read).await, b"\0\x01a");
    }
}

#[tokio::test]
async fn an_older_peer_or_client_is_told_how_to_upgrade_in_a_frame_that_it_can_read() {
    let cluster = Cluster::started(1).await;
    for version in 1..=5 {
        for from in [&b"\0"[..], b"\x01\x02\x03h:1"] {
            let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
            let hello = [b"aftrimge", &[version][..], b"\x04test\x01", from].concat();
            let welcome = exchange(&mut stream, &hello).await;
            let ((kind, why), fields): ((u8, &str), _) =
                postcard::take_from_bytes(&welcome).unwrap();
            let is_permanent = [14, 1, 1];
            let expected = if version == 1 {
                (1, &[][..])
            } else {
                (3, &is_permanent[..])
            };
            assert_eq!((kind, fields), expected);
            assert!(
                why.contains(&format!("version {version}")) && why.contains(REMEDY),
                "{why}"
            );
        }
    }
}

#[tokio::test]
async fn an_older_server_is_neither_used_nor_added() {
    let (mut cluster, old) = (Cluster::stopped(1), NodeId(2));
    let mut config = cluster.config(ID);
    // The leader waits half of this for the handshake.
    config.election_timeout *= 10;
    cluster.start(config).await;
    for welcome in [&b"\x01\x02no"[..], &[2, 5]] {
        let listener = cluster.ports[&old].listen();
        let serve = async {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                read_frame(&mut stream).await;
                stream.write_all(&frame(welcome)).await.unwrap();
            }
        };
        let call = async {
            let added = cluster
                .client()
                .add_learner(old, cluster.address(old))
                .await;
            let mut config = cluster.client_config();
            config.members = [(old, cluster.address(old))].into();
            (added, Client::new(config).unwrap().read("").await)
        };
        let results = tokio::select! {
            results = call => results,
            never = serve => never,
        };
        assert!(
            matches!(&results, (Err(Error::Refused(added)), Err(Error::Unavailable(read)))
                if added.contains(REMEDY) && read.contains(REMEDY)),
            "{results:?}"
        );
    }
}
