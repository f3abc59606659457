//! What a client or the local handle asks of a server, and the answers. The order of the variants
//! and fields is part of the wire format: add at the end.

use serde::{Deserialize, Serialize};

use crate::config::validate_address;
use crate::wire::{self, Fields, WireError};
use crate::{Error, NodeId, REQUEST_BYTES_MAX, Status, rt};

/// The engine's client ID for all reads, which have no session.
pub const READ_CLIENT: u64 = 0;
/// The engine's client ID for the commands that store addresses.
pub const ADDRESS_CLIENT: u64 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    Command {
        session: Session,
        #[serde(with = "serde_bytes")]
        body: Vec<u8>,
    },
    Read(#[serde(with = "serde_bytes")] Vec<u8>),
    Status,
    AddLearner(u64, String),
    Promote(u64),
    Remove(u64),
    TransferLeadership(u64),
}

impl Call {
    pub fn validate(&self) -> Result<(), String> {
        match self {
            Call::Command { body, .. } | Call::Read(body) if body.len() > REQUEST_BYTES_MAX => {
                Err(format!(
                    "{} bytes are above the limit of {REQUEST_BYTES_MAX}",
                    body.len()
                ))
            }
            Call::Command { session, .. } if session.client <= ADDRESS_CLIENT => {
                Err(format!("the client ID {} is reserved", session.client))
            }
            Call::AddLearner(_, address) => validate_address(address),
            _ => Ok(()),
        }
    }

    /// The error for a call that was sent and not answered.
    pub fn unanswered(&self) -> fn(String) -> Error {
        match self {
            Call::Read(_) | Call::Status => Error::Unavailable,
            _ => Error::Unknown,
        }
    }
}

/// Names a command, so that the engine recognizes a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Session {
    pub client: u64,
    pub sequence: u64,
}

impl Session {
    pub fn new() -> Self {
        Session {
            client: rt::random().max(ADDRESS_CLIENT + 1),
            sequence: 0,
        }
    }

    /// The name of the next command.
    pub fn advance(&mut self) -> Session {
        self.sequence += 1;
        *self
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Done(#[serde(with = "serde_bytes")] Vec<u8>),
    /// No effect. The leader and its address, as far as they are known.
    NotLeader(Option<u64>, Option<String>),
    /// No effect, but the same call may succeed later.
    Busy(String),
    Refused(String),
    Unknown(String),
    TooLarge(u64),
    Status(#[serde(with = "crate::wire::status")] Box<Status>),
}

impl Answer {
    /// What follows it in its frame.
    pub fn fields(&self) -> Fields {
        match self {
            Answer::Status(status) => wire::status::to_fields(status),
            _ => Fields::default(),
        }
    }

    /// The inverse of [`Answer::fields`].
    pub fn complete(mut self, fields: &Fields) -> Result<Self, WireError> {
        if let Answer::Status(status) = &mut self {
            wire::status::complete(status, fields)?;
        }
        Ok(self)
    }

    /// The result of a call other than `Status`.
    pub fn into_result(self, unanswered: fn(String) -> Error) -> Result<Vec<u8>, Error> {
        Err(match self {
            Answer::Done(answer) => return Ok(answer),
            Answer::NotLeader(leader, _) => Error::NotLeader {
                leader: leader.map(NodeId),
            },
            Answer::Busy(why) => Error::Unavailable(why),
            Answer::Refused(why) => Error::Refused(why),
            Answer::Unknown(why) => unanswered(why),
            Answer::TooLarge(bytes) => Error::AnswerTooLarge(bytes),
            Answer::Status(_) => unanswered("the answer is that of another call".to_owned()),
        })
    }
}
