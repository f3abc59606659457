//! The snapshot: one file with the state machine's data, which replaces the log up to an index. A
//! newer snapshot replaces it by an atomic rename.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | magic `AFTIMSNP` |
//! | 8 | 4 | format version |
//! | 12 | 4 | data of one chunk, in bytes |
//! | 16 | 8 | log id: the same in every file of the directory |
//! | 24 | 8 | last index |
//! | 32 | 8 | last term |
//! | 40 | 8 | `min_generation`: log segments of lower generations are obsolete |
//! | 48 | 8 | length of the data, in bytes |
//! | 56 | 4 | CRC over the CRCs of all chunks |
//! | 60 | 4 | length of the membership, in bytes |
//! | 64 | 4 | CRC of the membership |
//! | 68 | 4 | length of the trailer, in bytes |
//! | 72 | 8 | nonce: seeds the chunks' CRCs |
//! | 80 | | on a member that repairs itself: the newest terms that it covers (`raft/history.rs`) |
//! | 508 | 4 | CRC of this sector |
//! | 512 | m | the membership, padded with zeros to whole sectors |
//! | | | chunks: data, then a CRC over nonce, number and data; all but the last are full |
//! | | | the trailer, only if there are earlier terms: those terms, then a CRC as for one more chunk |
//!
//! The header is written last: only then is the length of the data known, and whether the existing
//! log is kept or discarded (`min_generation`). It is synced together with the data, before the
//! rename. `tasks/snapshot_writer.rs` writes the file; this module has its format and its reader.

mod format;
mod reader;

pub use format::Header;
pub(crate) use format::{ChunkLayout, HEADER_TERMS_MAX, MEMBERSHIP_BYTES_MAX, chunks_start};
pub use reader::SnapshotReader;

/// The file name of the current snapshot.
pub(crate) const NAME: &str = "snapshot";
