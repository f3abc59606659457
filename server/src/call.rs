//! What a client or the local handle asks of a server, and the answers. The order of the variants
//! and fields is part of the wire format: add at the end.

use serde::{Deserialize, Serialize};

use crate::config::validate_address;
use crate::wire::{self, Fields, WireError};
use crate::{Error, NodeId, REQUEST_BYTES_MAX, Status, rt};

/// The engine's client ID for all reads, which have no session.
pub const READ_CLIENT: u64 = 0;
/// The engine's client ID for the commands of the server itself, such as addresses.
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
    // From version 2 on.
    /// Begins the session of this client ID, which must never be sent in this call again.
    Register(u64),
    /// Postpones the end of a session, as each of its commands does.
    Renew(Session),
    CommandInSession {
        session: Session,
        #[serde(with = "serde_bytes")]
        body: Vec<u8>,
    },
}

impl Call {
    pub fn validate(&self) -> Result<(), String> {
        validate_body(self.body())?;
        match self {
            Call::Command {
                session: Session { client, .. },
                ..
            }
            | Call::CommandInSession {
                session: Session { client, .. },
                ..
            }
            | Call::Renew(Session { client, .. })
            | Call::Register(client)
                if *client <= ADDRESS_CLIENT =>
            {
                Err(format!("the client ID {client} is reserved"))
            }
            Call::AddLearner(_, address) => validate_address(address),
            _ => Ok(()),
        }
    }

    /// The user's bytes.
    pub fn body(&self) -> &[u8] {
        match self {
            Call::Command { body, .. } | Call::CommandInSession { body, .. } | Call::Read(body) => {
                body
            }
            _ => &[],
        }
    }

    pub fn needs_sessions(&self) -> bool {
        matches!(
            self,
            Call::Register(_) | Call::Renew(_) | Call::CommandInSession { .. }
        )
    }

    pub fn is_command(&self) -> bool {
        matches!(self, Call::Command { .. }) || self.needs_sessions()
    }

    /// Whether it is served even if all slots for clients are taken.
    pub fn is_of_operator(&self) -> bool {
        !self.is_command() && !matches!(self, Call::Read(_))
    }

    /// The error for a call that was sent and not answered.
    pub fn unanswered(&self) -> fn(String) -> Error {
        match self {
            Call::Read(_) | Call::Status => Error::Unavailable,
            _ => Error::Unknown,
        }
    }
}

pub fn validate_body(body: &[u8]) -> Result<(), String> {
    match body.len() {
        len if len > REQUEST_BYTES_MAX => Err(format!(
            "{len} bytes are above the limit of {REQUEST_BYTES_MAX}"
        )),
        _ => Ok(()),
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
    // From version 2 on, for the calls of sessions.
    Registered,
    /// The cluster has not switched them on.
    NoSessions,
    /// This attempt has had no effect. An earlier one may have had.
    Expired,
    /// An earlier attempt has had the effect, and its answer is gone.
    Forgotten,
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
            Answer::Expired => {
                unanswered("its session has expired, so no retry can tell".to_owned())
            }
            Answer::Forgotten => {
                unanswered("the command took effect, but its answer is forgotten".to_owned())
            }
            Answer::Status(_) | Answer::Registered | Answer::NoSessions => {
                unanswered("the answer is that of another call".to_owned())
            }
        })
    }
}
