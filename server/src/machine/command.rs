//! The server's commands in the log: a tag, little-endian `u64`s, and the rest.
//!
//! ```text
//! version 1   0 the user's bytes
//!             1 node, its address
//! version 2   2 cluster ID, and `c` if the states are to be compared here
//!             3 cluster ID, the most sessions
//!             4 client
//!             5 client
//!             6 client, sequence, the user's bytes
//! ```
//! Tag 2 without the `c` is only in the logs of older releases.

use afterimage_engine::node::session;
use afterimage_engine::{Entry, EntryKind};

use crate::NodeId;
use crate::call::Session;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command<'a> {
    /// Only the engine's table of answers recognizes its retry.
    User(&'a [u8]),
    Address(NodeId, &'a str),
    ClusterId(u64),
    /// The marker of a comparison. To a server that makes none, it is a `ClusterId` without news.
    Compare(u64),
    /// Switches on the sessions. The limit is here because all replicas must use the same.
    Upgrade {
        cluster_id: u64,
        sessions_max: u64,
    },
    Register(u64),
    Renew(u64),
    InSession(Session, &'a [u8]),
}

impl<'a> Command<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let (tag, numbers, rest): (u8, &[u64], &[u8]) = match *self {
            Command::User(body) => (0, &[], body),
            Command::Address(id, address) => (1, &[id.0], address.as_bytes()),
            Command::ClusterId(id) => (2, &[id], &[]),
            Command::Compare(id) => (2, &[id], b"c"),
            Command::Upgrade {
                cluster_id,
                sessions_max,
            } => (3, &[cluster_id, sessions_max], &[]),
            Command::Register(client) => (4, &[client], &[]),
            Command::Renew(client) => (5, &[client], &[]),
            Command::InSession(session, body) => (6, &[session.client, session.sequence], body),
        };
        let mut bytes = Vec::with_capacity(1 + size_of_val(numbers) + rest.len());
        bytes.push(tag);
        for number in numbers {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes.extend_from_slice(rest);
        bytes
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (tag, mut rest) = bytes.split_first()?;
        let mut number = || {
            let (number, after) = rest.split_first_chunk()?;
            rest = after;
            Some(u64::from_le_bytes(*number))
        };
        Some(match tag {
            0 => Command::User(rest),
            1 => Command::Address(NodeId(number()?), str::from_utf8(rest).ok()?),
            2 if bytes.get(9..) == Some(b"c") => Command::Compare(number()?),
            2 => Command::ClusterId(number()?),
            3 => Command::Upgrade {
                cluster_id: number()?,
                sessions_max: number()?,
            },
            4 => Command::Register(number()?),
            5 => Command::Renew(number()?),
            6 => {
                let (client, sequence) = (number()?, number()?);
                Command::InSession(Session { client, sequence }, rest)
            }
            _ => return None,
        })
    }

    pub fn of_entry(entry: &'a Entry) -> Option<Self> {
        let data = (entry.kind == EntryKind::Command).then_some(&entry.data)?;
        Command::decode(session::Command::decode(data)?.body)
    }
}

/// The last byte of the answer to a command of a session. Snapshots have it, in the engine's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The user's answer comes before it.
    Applied = 0,
    Registered = 1,
    /// The session is not known, and this entry has had no effect.
    Expired = 2,
    /// An earlier entry has had the effect, and its answer is gone.
    Forgotten = 3,
}

impl Outcome {
    pub fn after(self, mut answer: Vec<u8>) -> Vec<u8> {
        answer.reserve_exact(1);
        answer.push(self as u8);
        answer
    }

    /// Takes it off the end of an answer.
    pub fn pop(answer: &mut Vec<u8>) -> Option<Self> {
        use Outcome::*;
        let all = [Applied, Registered, Expired, Forgotten];
        all.get(usize::from(answer.pop()?)).copied()
    }
}
