//! Raft's messages on the wire. They name neither sender nor receiver: the connection does, so a
//! peer can't speak for another. The order of the variants and fields is part of the format.

use afterimage_engine::raft::{Body, Message};
use afterimage_engine::repair::Envelope;
use afterimage_engine::{Entry, EntryKind, Index, Membership, NodeId, SnapshotMeta, Term};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Field, Fields, Framed, WireError, decode_frame};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerMessage {
    #[serde(with = "TermDef")]
    term: Term,
    #[serde(with = "BodyDef")]
    body: Body,
}

impl PeerMessage {
    pub fn between(self, from: NodeId, to: NodeId) -> Message {
        let PeerMessage { term, body } = self;
        Message {
            from,
            to,
            term,
            body,
        }
    }
}

impl From<Message> for PeerMessage {
    fn from(Message { term, body, .. }: Message) -> Self {
        PeerMessage { term, body }
    }
}

impl<S> Framed<S> {
    pub fn push_envelope(&mut self, envelope: Envelope, fields: Fields) {
        let fields = fields
            .with_bytes(Field::Attachment, &envelope.attachment())
            .with_bytes(Field::History, &envelope.history());
        self.push_with(&envelope.into_message().map(PeerMessage::from), &fields);
    }
}

pub fn decode_envelope(
    frame: &[u8],
    from: NodeId,
    to: NodeId,
) -> Result<(Envelope, Fields), WireError> {
    let (message, fields) = decode_frame::<Option<PeerMessage>>(frame)?;
    let message = message.map(|message| message.between(from, to));
    let attachment = fields.bytes(Field::Attachment);
    let envelope =
        Envelope::from_parts(from, to, message, attachment, fields.bytes(Field::History));
    let garbage = || WireError::Garbage("its attachment or its history is invalid".to_owned());
    Ok((envelope.ok_or_else(garbage)?, fields))
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Term")]
pub struct TermDef(u64);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Index")]
pub struct IndexDef(u64);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Body")]
enum BodyDef {
    PreVote {
        #[serde(with = "IndexDef")]
        last_index: Index,
        #[serde(with = "TermDef")]
        last_term: Term,
    },
    PreVoteReply {
        granted: bool,
    },
    Vote {
        #[serde(with = "IndexDef")]
        last_index: Index,
        #[serde(with = "TermDef")]
        last_term: Term,
        handover: bool,
    },
    VoteReply {
        granted: bool,
    },
    Append {
        #[serde(with = "IndexDef")]
        prev_index: Index,
        #[serde(with = "TermDef")]
        prev_term: Term,
        #[serde(with = "IndexDef")]
        commit: Index,
        #[serde(with = "entries")]
        entries: Vec<Entry>,
    },
    AppendAccepted {
        #[serde(with = "IndexDef")]
        match_index: Index,
    },
    AppendRejected {
        #[serde(with = "IndexDef")]
        prev_index: Index,
        #[serde(with = "IndexDef")]
        hint_index: Index,
        #[serde(with = "TermDef")]
        hint_term: Term,
    },
    Heartbeat {
        #[serde(with = "IndexDef")]
        commit: Index,
        round: u64,
    },
    HeartbeatReply {
        round: u64,
    },
    Snapshot {
        #[serde(with = "SnapshotMetaDef")]
        meta: SnapshotMeta,
        offset: u64,
        #[serde(with = "serde_bytes")]
        data: Vec<u8>,
        done: bool,
    },
    SnapshotWanted {
        #[serde(with = "IndexDef")]
        last_index: Index,
        offset: u64,
    },
    TimeoutNow,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SnapshotMeta")]
struct SnapshotMetaDef {
    #[serde(with = "IndexDef")]
    last_index: Index,
    #[serde(with = "TermDef")]
    last_term: Term,
    #[serde(with = "MembershipDef")]
    membership: Membership,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Membership")]
pub struct MembershipDef {
    #[serde(with = "ids")]
    voters: Vec<NodeId>,
    #[serde(with = "ids")]
    learners: Vec<NodeId>,
}

mod ids {
    use super::*;

    pub fn serialize<S: Serializer>(ids: &[NodeId], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ids.iter().map(|id| id.0))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<NodeId>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().map(NodeId).collect())
    }
}

/// Each entry as index, term, kind, timestamp and data.
mod entries {
    use serde::de::Error;
    use serde_bytes::Bytes;

    use super::*;

    pub fn serialize<S: Serializer>(entries: &[Entry], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(entries.iter().map(|entry| {
            let (kind, data) = (entry.kind as u8, Bytes::new(&entry.data));
            (entry.index.0, entry.term.0, kind, entry.timestamp_ms, data)
        }))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Entry>, D::Error> {
        let entries = Vec::<(u64, u64, u8, i64, &'de [u8])>::deserialize(from)?.into_iter();
        let owned = entries.map(|(index, term, kind, timestamp_ms, data)| {
            Ok(Entry {
                index: Index(index),
                term: Term(term),
                kind: EntryKind::from_u8(kind).ok_or_else(|| D::Error::custom("unknown kind"))?,
                timestamp_ms,
                data: data.into(),
            })
        });
        owned.collect()
    }
}
