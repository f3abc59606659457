//! Sends snapshots to followers that need entries which are no longer in the log.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::ids::{Index, NodeId};
use crate::raft::Body;
use crate::raft::{Message, SnapshotRead};
use crate::store::{SnapshotReader, Store};

use super::{Node, StateMachine};

impl<S: StateMachine> Node<S> {
    /// Keeps the cleaner from purging what a follower needs after its snapshot.
    pub(super) fn retain_log(&mut self) {
        let needed_from = if self.is_log_held {
            Some(Index(1))
        } else {
            self.raft.needed_from()
        };
        if needed_from != self.retained_from {
            self.retained_from = needed_from;
            self.store.retain_from(needed_from);
        }
    }
}

/// The snapshots that followers are reading. Each follower's snapshot is kept open, so that a
/// newer one does not make the follower start again. There is at most one per member.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    open: BTreeMap<NodeId, Transfer>,
}

#[derive(Debug)]
struct Transfer {
    reader: SnapshotReader,
    idle_ticks: u32,
}

impl Transfers {
    /// The requested snapshot, or the current one if that is no longer available.
    pub fn reader(&mut self, store: &Store, read: &SnapshotRead) -> Result<SnapshotReader> {
        let held = self
            .open
            .remove(&read.to)
            .map(|transfer| transfer.reader)
            .filter(|reader| reader.meta().last_index == read.last_index);
        let reader = if let Some(reader) = held {
            reader
        } else {
            let current = store.open_snapshot()?;
            // The beginning of the log was purged, otherwise the core would send entries.
            current.expect("what was purged from the log is in a snapshot")
        };
        // Kept open even after the last piece, because that piece may get lost.
        let transfer = Transfer {
            reader: reader.clone(),
            idle_ticks: 0,
        };
        self.open.insert(read.to, transfer);
        Ok(reader)
    }

    /// Called once per tick. Closes snapshots that were idle for over `idle_ticks_max` ticks: an
    /// open one keeps its disk space even after it was replaced.
    pub fn tick(&mut self, idle_ticks_max: u32) {
        self.open.retain(|_, transfer| {
            transfer.idle_ticks += 1;
            transfer.idle_ticks <= idle_ticks_max
        });
    }
}

/// Builds the `Snapshot` message that the Raft core asked for, with `bytes` of data, or else one
/// chunk. Another snapshot than the requested one starts from offset 0.
pub(super) fn read_piece(
    reader: &SnapshotReader,
    from: NodeId,
    read: &SnapshotRead,
    bytes: Option<usize>,
) -> Result<Message> {
    let can_resume =
        reader.meta().last_index == read.last_index && read.offset <= reader.data_len();
    let offset = if can_resume { read.offset } else { 0 };
    let mut data = reader.read(offset)?;
    if let Some(bytes) = bytes {
        while data.len() < bytes && offset + (data.len() as u64) < reader.data_len() {
            data.extend(reader.read(offset + data.len() as u64)?);
        }
        data.truncate(bytes);
    }
    let body = Body::Snapshot {
        meta: reader.meta().clone(),
        offset,
        done: offset + data.len() as u64 == reader.data_len(),
        data,
    };
    Ok(Message {
        from,
        to: read.to,
        term: read.term,
        body,
    })
}
