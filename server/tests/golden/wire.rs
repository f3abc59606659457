//! Plays the conversations `*.txt` with a running server 1, as its clients and as its peer 2.
//!
//! `NAME > BYTES` sends a frame on the connection NAME, and `NAME < BYTES` is the frame that the
//! released server sent next. `link` is the connection that the server opens to its peer; any other
//! is opened at its first line. `NAME closed` is the end of one. Bytes are written as:
//!
//! ```text
//! 2a      one byte
//! "text"  a string, after its length
//! PEER    the peer's address, as a string
//! ?       any number: a time or a counter
//! TEXT    any string: a sentence for people
//! ...     any further bytes: counters that were added
//! ```
//!
//! The tests print each frame that they receive, which is how a conversation is written down.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use afterimage_server::Server;
use tokio::net::TcpListener;

use super::socket::{Socket, sized};
use super::{config, copy, golden, nowhere, patiently};
use crate::cluster::{Chain, Port, found_if_missing, until};

/// No timer fires, so the server sends only what the conversation causes.
const NEVER: Duration = Duration::from_hours(1);

/// A client's request for the status.
const STATUS: [u8; 1] = [0x02];

enum Part {
    Bytes(Vec<u8>),
    AnyNumber,
    AnyText,
    AnyRest,
}

fn parse(text: &str, peer: &str) -> Vec<Part> {
    let word = |word| match word {
        "PEER" => Part::Bytes(sized(peer.as_bytes())),
        "?" => Part::AnyNumber,
        "TEXT" => Part::AnyText,
        "..." => Part::AnyRest,
        hex => Part::Bytes(vec![u8::from_str_radix(hex, 16).expect(hex)]),
    };
    let mut parts = Vec::new();
    for (position, piece) in text.split('"').enumerate() {
        if position % 2 == 0 {
            parts.extend(piece.split_whitespace().map(word));
        } else {
            parts.push(Part::Bytes(sized(piece.as_bytes())));
        }
    }
    parts
}

/// A varint, and what follows it.
fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_at(bytes.iter().position(|byte| *byte < 0x80)? + 1);
    let digits = number.iter().rev().map(|byte| u64::from(byte & 0x7f));
    Some((digits.fold(0, |high, low| high << 7 | low), rest))
}

fn matches(parts: &[Part], frame: &[u8]) -> bool {
    let rest = parts.iter().try_fold(frame, |rest, part| match part {
        Part::Bytes(bytes) => rest.strip_prefix(&bytes[..]),
        Part::AnyNumber => split_number(rest).map(|(_, rest)| rest),
        Part::AnyText => split_number(rest).and_then(|(len, rest)| rest.get(len as usize..)),
        Part::AnyRest => rest.get(rest.len()..),
    });
    rest.is_some_and(<[u8]>::is_empty)
}

fn bytes(parts: Vec<Part>) -> Vec<u8> {
    let exact = parts.into_iter().flat_map(|part| match part {
        Part::Bytes(bytes) => bytes,
        _ => panic!("a frame to be sent has no wildcard"),
    });
    exact.collect()
}

async fn play(name: &str, parent: &Path, election_timeout: Duration) {
    let (own, peer) = (Port::new(), Port::new());
    let listener = peer.listen();
    let mut config = config(parent, 1, &[nowhere(1), peer.address()]);
    config.election_timeout = election_timeout;
    found_if_missing(&config).await;
    let server = Server::start_on(own.listen(), config, Chain::default()).await;
    let server = server.unwrap();

    converse(name, &server, &peer, &listener, election_timeout).await;
    server.shutdown().await.unwrap();
}

async fn converse(
    name: &str,
    server: &Server,
    peer: &Port,
    listener: &TcpListener,
    election_timeout: Duration,
) {
    let conversation = std::fs::read_to_string(golden(name)).unwrap();
    let mut sockets = BTreeMap::new();
    let mut frames_received = 0;
    for (number, line) in (1..).zip(conversation.lines()) {
        let mut words = line.split('#').next().unwrap().trim().splitn(3, ' ');
        let (Some(who), Some(verb)) = (words.next(), words.next()) else {
            continue;
        };
        let parts = parse(words.next().unwrap_or_default(), &peer.address());
        let place = format!("{name}:{number}: {line}");
        let mut hello = None;
        if who == "link" && !sockets.contains_key(who) {
            let (socket, frame) = patiently(&place, Socket::accept(listener)).await;
            sockets.insert(who, socket);
            hello = Some(frame);
        } else if !sockets.contains_key(who) {
            sockets.insert(who, Socket::connect(&server.local_addr().to_string()).await);
        }
        let socket = sockets.get_mut(who).unwrap();
        match verb {
            ">" => {
                let frame = bytes(parts);
                if frame == STATUS {
                    // A change of the members is answered when it is committed, and applied later.
                    until(server, |it| it.applied_index == it.commit_index).await;
                }
                socket.send(&frame).await;
            }
            "<" => {
                if who == "link" && hello.is_none() {
                    patiently(&place, socket.keep_alive(election_timeout / 2)).await;
                }
                let frame = match hello {
                    None => patiently(&place, socket.receive()).await.expect(&place),
                    Some(hello) => hello,
                };
                let hex: String = frame.iter().map(|byte| format!(" {byte:02x}")).collect();
                println!("{who} <{hex}");
                assert!(matches(&parts, &frame), "{place}\nbut the server sent{hex}");
                frames_received += 1;
            }
            "closed" => assert_eq!(patiently(&place, socket.receive()).await, None, "{place}"),
            _ => panic!("{place}: unknown line"),
        }
    }
    assert!(frames_received > 0, "{name} expects nothing");
}

#[tokio::test]
async fn a_follower_speaks_version_1() {
    play(
        "v1/follower.txt",
        tempfile::tempdir().unwrap().path(),
        NEVER,
    )
    .await;
}

#[tokio::test]
async fn a_leader_speaks_version_1() {
    let parent = tempfile::tempdir().unwrap();
    copy(&golden("v1/node-1"), &parent.path().join("node-1"));
    play("v1/leader.txt", parent.path(), NEVER).await;
}

#[tokio::test]
async fn a_server_that_hears_nothing_speaks_version_1() {
    let parent = tempfile::tempdir().unwrap();
    play("v1/silence.txt", parent.path(), Duration::from_secs(3)).await;
}

#[tokio::test]
async fn a_server_speaks_versions_2_to_5_with_its_clients() {
    let (parent, own, peer) = (tempfile::tempdir().unwrap(), Port::new(), Port::new());
    let mut config = config(parent.path(), 1, &[nowhere(1)]);
    let timeout = Duration::from_millis(150);
    config.election_timeout = timeout;
    found_if_missing(&config).await;
    let server = Server::start_on(own.listen(), config, Chain::default()).await;
    let server = server.unwrap();
    until(&server, |status| status.has_sessions).await;
    converse("v3/clients.txt", &server, &peer, &peer.listen(), timeout).await;
    converse("v5/clients.txt", &server, &peer, &peer.listen(), timeout).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_server_speaks_version_6_with_its_clients() {
    play("v6/clients.txt", tempfile::tempdir().unwrap().path(), NEVER).await;
}
