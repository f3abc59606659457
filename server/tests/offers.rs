//! After a refusal, a client asks before it sends another large command. The bytes are those of the
//! wire format.

use afterimage_server::{Client, NodeId, SharedClient};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::cluster::{Cluster, Port};
use crate::refusing::{frame, hello};
use crate::versions::{WORKING, exchange, read_frame};

const ID: NodeId = NodeId(1);
const LARGE: usize = 64 << 10;

const STATUS: u8 = 2;
const COMMAND_IN_SESSION: u8 = 9;
const DONE: &[u8] = &[0, 0];
const NOT_LEADER: u8 = 1;
const BUSY: &[u8] = &[2, 0];
const UNKNOWN: &[u8] = &[4, 0];
const CALL_NUMBER: u8 = 10;
const IS_BALANCED: u8 = 12;
const OFFER: u8 = 37;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sent {
    Command,
    Offer,
}

#[derive(Clone, Copy)]
enum Proxy {
    Answers(&'static [u8]),
    PassesOn,
    /// The server then answers as one that does not know the field.
    DropsTheOffer,
}

/// The field with this number, as it is encoded.
fn field(mut fields: &[u8], number: u8) -> &[u8] {
    while let [found, len, ..] = fields {
        let field;
        (field, fields) = fields.split_at(2 + usize::from(*len));
        if *found == number {
            return field;
        }
    }
    &[]
}

/// Stands between one client and the server, and expects these commands and offers.
async fn follow(script: &[(Sent, Proxy)], proxy: &TcpListener, server: &str) {
    let mut client = proxy.accept().await.unwrap().0;
    let mut server = TcpStream::connect(server).await.unwrap();
    let mut script = script.iter();
    while script.len() > 0 {
        let mut call = read_frame(&mut client).await;
        let sent = match &call[..] {
            [STATUS, fields @ ..] => Some((Sent::Offer, fields)),
            [COMMAND_IN_SESSION, rest @ ..] => {
                let (_, fields): ((u64, u64, &[u8]), _) = postcard::take_from_bytes(rest).unwrap();
                Some((Sent::Command, fields))
            }
            // The handshake, or the registration.
            _ => None,
        };
        if let Some((sent, fields)) = sent {
            let (expected, action) = script.next().unwrap();
            assert_eq!(sent, *expected, "{} steps are left", script.len());
            let number = field(fields, CALL_NUMBER);
            match action {
                Proxy::Answers(answer) => {
                    let answer = frame(&[answer, number].concat());
                    client.write_all(&answer).await.unwrap();
                    continue;
                }
                Proxy::PassesOn => {
                    assert_eq!(field(fields, OFFER).is_empty(), sent == Sent::Command);
                }
                Proxy::DropsTheOffer => call = [&[STATUS], number].concat(),
            }
        }
        let mut answer = exchange(&mut server, &call).await;
        while answer[0] == WORKING {
            answer = read_frame(&mut server).await;
        }
        client.write_all(&frame(&answer)).await.unwrap();
    }
}

#[tokio::test]
async fn a_refused_client_sends_a_large_command_only_once_its_offer_is_accepted() {
    let cluster = Cluster::started(1).await;
    cluster.client().propose("").await.unwrap();
    let script = [
        (Sent::Command, Proxy::Answers(BUSY)),
        (Sent::Offer, Proxy::Answers(BUSY)),
        (Sent::Offer, Proxy::Answers(UNKNOWN)),
        (Sent::Offer, Proxy::PassesOn),
        (Sent::Command, Proxy::PassesOn),
        // The second command follows a success, and meets an older server.
        (Sent::Command, Proxy::Answers(BUSY)),
        (Sent::Offer, Proxy::DropsTheOffer),
        // It may have had effect, so its retry is not held up.
        (Sent::Command, Proxy::Answers(UNKNOWN)),
        (Sent::Command, Proxy::PassesOn),
        // The third command is small.
        (Sent::Command, Proxy::Answers(BUSY)),
        (Sent::Command, Proxy::PassesOn),
    ];
    let commands = [vec![b'a'; LARGE], vec![b'b'; LARGE], vec![b'c'; LARGE - 1]];
    for is_shared in [false, true] {
        let (port, server) = (Port::new(), cluster.address(ID));
        let proxy = port.listen();
        let mut config = cluster.client_config();
        config.members.insert(ID, port.address());
        config.attempt_timeout = config.timeout;
        let mut client = if is_shared {
            SharedClient::new(config).unwrap().session()
        } else {
            Client::new(config).unwrap()
        };
        let propose = async {
            for command in &commands {
                client.propose(command.clone()).await.unwrap();
            }
        };
        tokio::join!(follow(&script, &proxy, &server), propose);
    }
    let state = cluster.client().read("").await.unwrap();
    assert!(state == commands.concat().repeat(2));
}

#[tokio::test]
async fn the_leader_decides_an_offer() {
    let cluster = Cluster::started(2).await;
    let offer_of = |bytes: u32| {
        let size = postcard::to_vec(&Some(bytes)).unwrap();
        [&[STATUS, OFFER, size.len() as u8], &size[..]].concat()
    };
    let mut plain = TcpStream::connect(cluster.address(ID)).await.unwrap();
    let mut balanced = TcpStream::connect(cluster.address(ID)).await.unwrap();
    let hello = &hello(None)[4..];
    exchange(&mut plain, hello).await;
    exchange(&mut balanced, &[hello, &[IS_BALANCED, 1, 1]].concat()).await;
    // An election may come between the calls.
    let is_decided = async {
        loop {
            cluster
                .client()
                .transfer_leadership(NodeId(2))
                .await
                .unwrap();
            if exchange(&mut plain, &offer_of(1)).await[0] == NOT_LEADER
                && exchange(&mut balanced, &offer_of(1)).await == DONE
                && exchange(&mut balanced, &offer_of(u32::MAX)).await[0] == BUSY[0]
            {
                break;
            }
        }
    };
    let decided = tokio::time::timeout(crate::cluster::PATIENCE, is_decided).await;
    decided.expect("a follower redirects an offer, or forwards it");
}
