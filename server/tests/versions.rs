//! How the two ends of a connection agree on a version of the wire format.

use afterimage_server::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::refusing::frame;

const ID: NodeId = NodeId(1);

pub async fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut frame).await.unwrap();
    frame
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
    let cases: [(u8, &[u8], &[u8]); 7] = [
        (1, &[], &[0]),
        (2, &[], &[2, 2]),
        (3, &[], &[2, 3]),
        (4, &[], &[2, 4]),
        (5, &[], &[2, 5]),
        (6, &[], &[2, 6]),
        (127, &unknown_field, &[2, 6]),
    ];
    for (offered, fields, welcome) in cases {
        let mut stream = TcpStream::connect(cluster.address(ID)).await.unwrap();
        let hello = [b"aftrimge", &[offered][..], b"\x04test\x01\0", fields].concat();
        assert_eq!(exchange(&mut stream, &hello).await, welcome);
        let read = [&[1, 0], fields].concat();
        assert_eq!(exchange(&mut stream, &read).await, b"\0\x01a");
    }
}

#[tokio::test]
async fn a_client_greets_a_server_of_version_1_again() {
    let cluster = Cluster::stopped(1);
    let listener = cluster.ports[&ID].listen();
    let serve = async {
        for (version, welcome) in [(6, &b"\x01\x02no"[..]), (1, &[0])] {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_eq!(read_frame(&mut stream).await[8], version);
            stream.write_all(&frame(welcome)).await.unwrap();
            if version == 1 {
                assert_eq!(read_frame(&mut stream).await[0], 0, "a plain command");
                stream.write_all(&frame(b"\0\x01x")).await.unwrap();
            }
        }
    };
    let mut client = cluster.client();
    let (answer, ()) = tokio::join!(client.propose("a"), serve);
    assert_eq!(answer.unwrap(), b"x");
}
