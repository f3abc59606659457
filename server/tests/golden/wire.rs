//! Plays the conversations `*.txt` with a running server 1, as its clients. Its peer 2 never answers.
//!
//! `NAME > BYTES` sends a frame on the connection NAME, and `NAME < BYTES` is the frame that the
//! released server sent next. A connection
//! is opened at its first line. `NAME closed` is the end of one. Bytes are written as:
//!
//! ```text
//! 2a      one byte
//! "text"  a string, after its length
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

use super::socket::{Socket, sized};
use super::{config, golden, nowhere, patiently};
use crate::cluster::{Chain, Port, found_if_missing, until};

/// No timer fires, so the server sends only what the conversation causes.
const NEVER: Duration = Duration::from_hours(1);

enum Part {
    Bytes(Vec<u8>),
    AnyNumber,
    AnyText,
    AnyRest,
}

fn parse(text: &str) -> Vec<Part> {
    let word = |word| match word {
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

async fn converse(name: &str, server: &Server) {
    let conversation = std::fs::read_to_string(golden(name)).unwrap();
    let mut sockets = BTreeMap::new();
    let mut frames_received = 0;
    for (number, line) in (1..).zip(conversation.lines()) {
        let mut words = line.split('#').next().unwrap().trim().splitn(3, ' ');
        let (Some(who), Some(verb)) = (words.next(), words.next()) else {
            continue;
        };
        let parts = parse(words.next().unwrap_or_default());
        let place = format!("{name}:{number}: {line}");
        if !sockets.contains_key(who) {
            sockets.insert(who, Socket::connect(&server.local_addr().to_string()).await);
        }
        let socket = sockets.get_mut(who).unwrap();
        match verb {
            ">" => socket.send(&bytes(parts)).await,
            "<" => {
                let frame = patiently(&place, socket.receive()).await.expect(&place);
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

async fn start(parent: &Path, addresses: &[String], election_timeout: Duration) -> Server {
    let mut config = config(parent, 1, addresses);
    config.election_timeout = election_timeout;
    found_if_missing(&config).await;
    let server = Server::start_on(Port::new().listen(), config, Chain::default()).await;
    server.unwrap()
}

#[tokio::test]
async fn a_leader_answers_each_call() {
    let parent = tempfile::tempdir().unwrap();
    let server = start(parent.path(), &[nowhere(1)], Duration::from_millis(150)).await;
    until(&server, |status| status.has_sessions).await;
    converse("v6/calls.txt", &server).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_server_without_a_leader_takes_withdrawals_and_deadlines() {
    let (parent, peer) = (tempfile::tempdir().unwrap(), Port::new());
    let _silent = peer.listen();
    let server = start(parent.path(), &[nowhere(1), peer.address()], NEVER).await;
    converse("v6/clients.txt", &server).await;
    server.shutdown().await.unwrap();
}
