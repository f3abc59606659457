//! The input of the checkers. Only records go into a run's trace and digest.

use afterimage_host::{Index, NodeId, Reply, Request, Term};

use super::available::Condition;
use super::intact::Intact;
use crate::model::trace::{Contents, Record};

#[derive(Clone, Copy)]
pub enum Observation<'a> {
    Record(&'a Record),
    /// With the number of messages that the run has sent so far.
    Fact(NodeId, Fact<'a>, u64),
    /// With the time, in microseconds.
    Condition(u64, &'a Condition),

    Exemption(Exemption<'a>),
}

/// What a member gets or gives, in more detail than a record has.
#[derive(Clone, Copy)]
pub enum Fact<'a> {
    /// It takes a piece of a snapshot up to this index, from the leader of this term.
    TakesSnapshot(Term, Index),
    /// It begins to open a damaged disk.
    OpensOn(&'a Intact),

    /// A fault has damaged this sector of the file at this path, or has deleted the file.
    FileIsDamaged(&'a str, Option<u32>),

    Request(&'a Request),
    /// With the client and the sequence number.
    Replies((u64, u64), &'a Reply),
}

/// A change of what the checkers demand, after a loss that `docs/internals/fault-model.md` permits.
#[derive(Clone, Copy)]
pub enum Exemption<'a> {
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
