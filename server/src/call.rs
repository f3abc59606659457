//! What a client or the local handle asks of a server, and the answers. The order of the variants
//! and fields is part of the wire format: add at the end.

use serde::{Deserialize, Serialize};

use crate::config::validate_address;
use crate::founding::{FOUNDERS_MAX, Tickets};
use crate::wire::{self, Field, Fields, WireError};
use crate::{Error, NodeId, REQUEST_BYTES_MAX, Status, rt};

/// The engine's client ID for all reads, which have no session.
pub const READ_CLIENT: u64 = 0;
/// The engine's client ID for the commands of the server itself, such as addresses.
pub const ADDRESS_CLIENT: u64 = 1;
/// A stale read needs this entry, because a server that has applied nothing may not even be a member.
pub const STALE_INDEX: u64 = 1;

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
    /// Begins the session of this client ID, which must never be sent in this call again.
    Register(u64),
    /// Postpones the end of a session, as each of its commands does.
    Renew(Session),
    CommandInSession {
        session: Session,
        #[serde(with = "serde_bytes")]
        body: Vec<u8>,
    },
    /// Asks the leader for an index that covers every command which was answered before.
    ReadIndex,
    /// Has any member apply its log up to such an index, which is the answer.
    CatchUp,
    /// A linearizable read at any member.
    ReadHere(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A read at any member that has applied this entry.
    ReadAfter(u64, #[serde(with = "serde_bytes")] Vec<u8>),
    StatusOf(u64),
    /// Asks a member, or else this one, for a snapshot that covers an entry. 0 stands for the last
    /// applied one. It is repeated for as long as the answer is `Saving`.
    Snapshot {
        node: Option<u64>,
        covering: u64,
    },
    /// The answers to these two are the pieces of a backup file. An empty one ends it.
    BeginBackup,
    NextPiece,
    /// Has the leader commit the marker of a comparison, whose index is the answer.
    Compare,
    /// Nobody waits any longer for the call with this number on a shared connection. That call still
    /// gets its one answer, and this gets none.
    Withdraw(u64),
    /// Only a server whose status has had a ticket gets this call, so it needs no new version.
    Found(Tickets),
    /// Asks whether a command of so many bytes would be admitted, before its caller sends it. It travels
    /// as `Status` with a field, so an older server answers with its status, which counts as a yes.
    #[serde(skip)]
    Offer(u32),
}

impl Call {
    /// The value of its frame, and `fields` with what that value leaves out.
    pub fn to_frame(&self, fields: Fields) -> (&Call, Fields) {
        match self {
            Call::Offer(bytes) => (&Call::Status, fields.with(Field::Offer, &Some(*bytes))),
            call => (call, fields),
        }
    }

    /// The inverse of [`Call::to_frame`].
    pub fn complete(self, fields: &Fields) -> Result<Self, WireError> {
        Ok(match self {
            Call::Status => (fields.get::<Option<u32>>(Field::Offer)?).map_or(self, Call::Offer),
            call => call,
        })
    }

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
            Call::Found(tickets) if tickets.0.len() > FOUNDERS_MAX => {
                Err(format!("a call founds at most {FOUNDERS_MAX} servers"))
            }
            _ => Ok(()),
        }
    }

    /// The user's bytes.
    pub fn body(&self) -> &[u8] {
        match self {
            Call::Command { body, .. }
            | Call::CommandInSession { body, .. }
            | Call::Read(body)
            | Call::ReadHere(body)
            | Call::ReadAfter(_, body) => body,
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

    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Call::Read(_) | Call::ReadHere(_) | Call::ReadAfter(..)
        )
    }

    /// Whether it changes the members or the leader.
    pub fn is_change(&self) -> bool {
        matches!(
            self,
            Call::AddLearner(..) | Call::Promote(_) | Call::Remove(_) | Call::TransferLeadership(_)
        )
    }

    /// Whether `Config::operators_only` applies to it.
    pub fn is_privileged(&self) -> bool {
        self.is_change()
            || matches!(
                self,
                Call::Snapshot { .. }
                    | Call::BeginBackup
                    | Call::NextPiece
                    | Call::Compare
                    | Call::Found(_)
            )
    }

    /// Whether it is served even if all slots for clients are taken.
    pub fn is_of_operator(&self) -> bool {
        !self.is_command() && !self.is_read() && !matches!(self, Call::Offer(_))
    }

    /// The error for a call that was sent and not answered.
    pub fn unanswered(&self) -> fn(String) -> Error {
        if self.is_command() || self.is_change() || matches!(self, Call::Found(_)) {
            Error::Unknown
        } else {
            Error::Unavailable
        }
    }
}

/// How new the answer to a read at any member must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// It reflects every command that was answered before. A follower asks the leader how far it
    /// must apply its log for that.
    Linearizable,
    /// It reflects what that member has applied, and needs no leader. It may be arbitrarily old,
    /// and older than the last answer.
    Stale,
}

impl Freshness {
    pub(crate) fn call(self, query: Vec<u8>) -> Call {
        match self {
            Freshness::Linearizable => Call::ReadHere(query),
            Freshness::Stale => Call::ReadAfter(STALE_INDEX, query),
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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
    Registered,
    /// The cluster has not switched sessions on. A leader of 0.1.5 waits for every member with that.
    NoSessions,
    /// This attempt has had no effect. An earlier one may have had.
    Expired,
    /// An earlier attempt has had the effect, and its answer is gone.
    Forgotten,
    /// No effect, and another server may do better.
    Elsewhere(String),
    Index(u64),
    /// A snapshot that covers this entry is not saved yet.
    Saving(u64),
    /// A read waits for a slow query, perhaps its own, or a command for earlier entries. Another
    /// answer follows.
    Working,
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

    /// The error for an answer that is not the one which an operator's call expects.
    pub fn into_error(self) -> Error {
        let error = self.into_result(Error::Unavailable).err();
        error.unwrap_or_else(|| Error::Unavailable("the answer is that of another call".to_owned()))
    }

    /// The result of a call other than `Status`.
    pub fn into_result(self, unanswered: fn(String) -> Error) -> Result<Vec<u8>, Error> {
        Err(match self {
            Answer::Done(answer) => return Ok(answer),
            Answer::NotLeader(leader, _) => Error::NotLeader {
                leader: leader.map(NodeId),
            },
            Answer::Busy(why) | Answer::Elsewhere(why) => Error::Unavailable(why),
            Answer::Refused(why) => Error::Refused(why),
            Answer::Unknown(why) => unanswered(why),
            Answer::TooLarge(bytes) => Error::AnswerTooLarge(bytes),
            Answer::Expired => {
                unanswered("its session has expired, so no retry can tell".to_owned())
            }
            Answer::Forgotten => {
                unanswered("the command took effect, but its answer is forgotten".to_owned())
            }
            Answer::Status(_)
            | Answer::Registered
            | Answer::NoSessions
            | Answer::Index(_)
            | Answer::Working
            | Answer::Saving(_) => unanswered("the answer is that of another call".to_owned()),
        })
    }
}
