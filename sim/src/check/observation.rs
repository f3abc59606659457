//! The input of the checkers. Only records go into a run's trace and digest.

use afterimage_engine::node::{Reply, Request};
use afterimage_engine::repair::{Envelope, Position};
use afterimage_engine::{Index, NodeId};

use super::available::Condition;
use super::intact::Intact;
use super::repair::RepairFact;
use crate::check::on_disk::stored::StoredSnapshot;
use crate::model::trace::{Contents, Record};

#[derive(Clone, Copy)]
pub(crate) enum Observation<'a> {
    Record(&'a Record),
    /// With the number of messages that the run has sent so far.
    Fact(NodeId, Fact<'a>, u64),
    /// With the time, in microseconds.
    Condition(u64, &'a Condition),
    Repair(NodeId, &'a RepairFact<'a>),
    Exemption(Exemption<'a>),
}

/// What a member gets or gives, in more detail than a record has.
#[derive(Clone, Copy)]
pub(crate) enum Fact<'a> {
    Sends(&'a Envelope),
    /// A message that counts for its receiver. The run's messages are numbered as they are sent.
    Takes(&'a Envelope, u64),
    /// Its open has found that it may have lost data.
    StartsInDoubt,
    /// It begins to open a damaged disk.
    OpensOn(&'a Intact),
    /// It acknowledges a snapshot up to `end`, and a power cut would leave `stored`.
    HasSnapshot {
        end: Position,
        stored: Option<&'a StoredSnapshot>,
        sessions_max: u32,
    },
    /// A fault has damaged this sector of the file at this path, or has deleted the file.
    FileIsDamaged(&'a str, Option<u32>),
    WritesHint(Index),
    Request(&'a Request),
    /// With the client and the sequence number.
    Replies((u64, u64), &'a Reply),
}

/// A change of what the checkers demand, after a loss that `docs/internals/fault-model.md` permits.
#[derive(Clone, Copy)]
pub(crate) enum Exemption<'a> {
    /// The member has lost data. Its store is checked from these contents on.
    StoreRestarts(NodeId, &'a Contents),
    /// The member has a new doubt, and does not count as healthy.
    InDoubt(NodeId),
    /// The member's exemption ends. Checksums must still reveal damage that is left where no data is.
    Repaired(NodeId),
    /// An operator has given up the terms that no member knows, and any committed entries from
    /// `first_lost` on.
    LossAccepted { first_lost: Option<Index> },
    /// Too little has survived.
    NeedNotConverge,
}
