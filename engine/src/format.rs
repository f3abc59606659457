//! The decoders of the on-disk formats, for tools and for fuzzing.
//!
//! They accept any bytes: they never panic, and never allocate more than the size of their input.
//! If the input was not written by this engine, they return a value that says so. If a newer build
//! has written it, they return its format version. The byte tables are in the modules that define
//! these types, and in `docs/internals/format.md`.

pub use crate::bytes::{SECTOR, Sector, VERSION};
pub use crate::commit_hint::CommitHint;
pub use crate::hard_state::Slot;
pub use crate::log::record::{Parsed, RecordHeader, parse as parse_record};
pub use crate::log::segment::{Link, SegmentHeader, parse_name as parse_segment_name};
pub use crate::membership::decode_membership;
pub use crate::snapshot::Header as SnapshotHeader;
