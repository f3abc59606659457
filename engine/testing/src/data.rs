//! Short constructors for test data: entries, batches, votes and snapshots.

use std::io::Cursor;

use afterimage_engine::format::SECTOR;
use afterimage_engine::store::{Batch, SnapshotSource};
use afterimage_engine::{Entry, HardState, Index, Membership, NodeId, SnapshotMeta, Term};

/// A command entry whose data is `bytes` copies of the index's lowest byte.
pub fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    Entry::command(Index(index), Term(term), vec![index as u8; bytes])
}

/// A batch of one [`entry`] of term 1.
pub fn batch(index: u64, bytes: usize) -> Batch {
    Batch::from(vec![entry(1, index, bytes)])
}

/// The hard state of a member that has voted for `node` in `term`.
pub fn vote(term: u64, node: u64) -> HardState {
    HardState {
        term: Term(term),
        vote: Some(NodeId(node)),
    }
}

/// Describes a snapshot that ends with the entry `last` of `term`, in a cluster of one member.
pub fn meta(term: u64, last: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_index: Index(last),
        last_term: Term(term),
        membership: Membership::of([NodeId(1)]),
    }
}

/// These bytes as the data of a snapshot.
pub fn source(data: Vec<u8>) -> Box<dyn SnapshotSource> {
    Box::new(Cursor::new(data))
}

/// Recomputes the CRC that ends a file's header sector, after a test has changed the header.
pub fn seal(bytes: &mut [u8]) {
    let crc = crc32fast::hash(&bytes[..SECTOR - 4]);
    bytes[SECTOR - 4..SECTOR].copy_from_slice(&crc.to_le_bytes());
}

/// The last argument of `Install::push`: whether the snapshot ends with this piece.
pub const LAST_PIECE: bool = true;
pub const MORE_PIECES: bool = false;
