//! Raft without I/O: messages and ticks in, decisions out.
//!
//! The *core* is [`Raft`]. Its *host* is the code that drives it, such as this crate's `node`.
//! The core has no clock (the host calls [`Raft::tick`]), no randomness (the host passes entropy
//! in) and no disk: it reads older entries through [`LogView`] and states in each [`Ready`] what
//! must be written. Persistence is asynchronous: the host continues to call the core while a
//! batch is being written, and reports each batch with [`Raft::persisted`], in order.

mod catch_up;
mod change;
mod check;
mod config;
mod core;
mod doubt;
mod durability;
mod election;
mod follower;
mod handover;
pub(crate) mod history;
mod leader;
mod members;
mod progress;
mod quorum;
mod reads;
mod serving;
mod transfer;
#[cfg(test)]
mod untimed;
mod view;
mod window;

pub use self::change::{Change, Refused};
pub use self::check::InvalidMessage;
pub(crate) use self::check::malformed;
pub use self::config::Config;
pub use self::core::{NotLeader, Raft};
pub use self::progress::PeerProgress;
pub use self::serving::MajorityAtRisk;
pub use afterimage_host::raft::{Body, Message};

use crate::entry::{Entry, HardState, SnapshotMeta};
use crate::error::Result;
use crate::ids::{Index, NodeId, Term};

/// The log as the core may read it: everything that earlier [`Ready`]s contained, durable or not.
pub trait LogView {
    /// The first index that can still be read; `last_index + 1` in an empty log.
    fn first_index(&self) -> Index;
    /// The last index; the snapshot's `last_index` in an empty log.
    fn last_index(&self) -> Index;
    /// The term of the entry at `index`, also for the snapshot's own last
    /// index and for index 0 (term 0). `Error::Purged` below that,
    /// `Error::Unavailable` above the end.
    fn term(&self, index: Index) -> Result<Term>;
    /// The entries from `from` on, as many as fit in `max_bytes` of data, but
    /// at least one. `Error::Purged` or `Error::Unavailable` as for `term`.
    fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>>;
}

/// What the host must do now. Take it after every call of the core and handle
/// it before the next call.
#[derive(Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(Clone, Hash))]
pub struct Ready {
    /// Number of this batch, for [`Raft::persisted`]; increases by one for each
    /// `Ready` that has something to persist. `None` if there is nothing.
    pub seq: Option<u64>,
    /// Must be made durable before the entries of the same batch.
    pub hard_state: Option<HardState>,
    /// Must be appended. If the first one's index is at or below the log's last index, the log is
    /// truncated from that index on first.
    pub entries: Vec<Entry>,
    /// Must be sent at once.
    pub messages: Vec<Message>,
    /// Must be sent when this batch (and so all before it) is durable: before or right after
    /// [`Raft::persisted`]. Always empty without a `seq`. If a message depends on earlier batches
    /// that are still being written, the core holds it back, and returns it in `messages` once
    /// they are durable.
    pub after_persist: Vec<Message>,
    /// Snapshot pieces that the host must read and send to followers.
    pub snapshot_reads: Vec<SnapshotRead>,
    /// A piece of the leader's snapshot, which the host must store.
    pub snapshot_piece: Option<SnapshotPiece>,
    /// The commit index, if it rose.
    pub commit: Option<Index>,
    /// Reads that may be served once `index` is applied.
    pub reads: Vec<ReadState>,
    /// The contexts of reads that must be refused: leadership was lost before they were confirmed.
    pub failed_reads: Vec<u64>,
}

impl Ready {
    /// The same as `*self == Ready::default()`, without building and dropping one.
    #[inline]
    fn is_empty(&self) -> bool {
        let Ready {
            seq: None,
            hard_state: None,
            snapshot_piece: None,
            commit: None,
            entries,
            messages,
            after_persist,
            snapshot_reads,
            reads,
            failed_reads,
        } = self
        else {
            return false;
        };
        entries.is_empty()
            && messages.is_empty()
            && after_persist.is_empty()
            && snapshot_reads.is_empty()
            && reads.is_empty()
            && failed_reads.is_empty()
    }
}

/// Read the snapshot that ends at `last_index`, at `offset` (bytes), and send the piece to `to`, in
/// `term`. If a newer snapshot has replaced it, the host may have kept it open for this peer. If
/// not, send the current one from offset 0. Do the same if `last_index` is 0, which no snapshot
/// has: the core does not know yet which one is current.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub struct SnapshotRead {
    pub to: NodeId,
    pub term: Term,
    pub last_index: Index,
    pub offset: u64,
}

/// A piece of a snapshot from the leader. The piece at offset 0 begins the install again,
/// whatever was received before. The core hands out one piece at a time. Answer each piece with
/// [`Raft::snapshot_stored`], or after the last one with [`Raft::snapshot_installed`], or with
/// [`Raft::snapshot_failed`]. Between the last piece (`done`) and its answer, the install may
/// replace the log. So no `Ready` has entries during that time, but one may have a hard state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub struct SnapshotPiece {
    pub from: NodeId,
    pub meta: SnapshotMeta,
    pub offset: u64,
    pub data: Vec<u8>,
    pub done: bool,
}

/// A read that may be served once `index` is applied. `context` is the id that the host gave it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub struct ReadState {
    pub context: u64,
    pub index: Index,
}
