//! The figures that `Store::status` returns, for monitoring and tests.

use crate::ids::Index;
use crate::shared::State;

/// The state of a store at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub first_index: Index,
    pub last_index: Index,
    pub durable_index: Index,
    /// The snapshot's last index; 0 without one.
    pub snapshot_index: Index,
    /// The number of segment files that make up the log.
    pub segments: usize,
    /// Files that the cleaner has yet to remove, not counting segments that the snapshot covers.
    pub garbage: usize,
    /// Batches that the writer has not taken yet.
    pub queued: usize,
    /// The size of written entries that are not durable, in bytes on the disk.
    pub unsynced_bytes: u64,
    /// The data of the newest entries, which are kept in memory, in bytes.
    pub cached_bytes: usize,
    /// Readers of the log that keep entries from being purged.
    pub readers: usize,
    /// The file of the next segment is preallocated.
    pub is_prepared: bool,
    /// Space that is held back, so that a snapshot and an open are possible on a full disk, in
    /// bytes: see [`Options::reserve_bytes`](super::Options::reserve_bytes).
    pub reserved_bytes: u64,
    /// The writer waits for space.
    pub is_stalled: bool,
    /// After an error such as a failed sync, the store refuses changes until it is opened again.
    pub is_poisoned: bool,
}

impl Status {
    pub(super) fn new(state: &State) -> Self {
        Status {
            first_index: state.first_index(),
            last_index: state.last_index,
            durable_index: state.durable_index,
            snapshot_index: state.snapshot_index(),
            segments: state.live.len(),
            garbage: state.garbage.names.len(),
            queued: state.queue.len(),
            unsynced_bytes: state.unsynced.bytes(),
            cached_bytes: state.cache.bytes(),
            readers: state.pins.len(),
            is_prepared: state.prepared.is_some(),
            reserved_bytes: state.reserve.held(),
            is_stalled: state.stalled.is_some(),
            is_poisoned: state.is_poisoned,
        }
    }
}
