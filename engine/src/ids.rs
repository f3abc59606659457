//! The numbers of Raft, each with a type of its own: log index, term and node ID.

pub use afterimage_host::ids::{Index, NodeId, Term};

/// The limit for indexes, segment generations and sequence numbers. A higher number on disk was not
/// written by this engine. The limit is far below `u64::MAX`, so adding 1 can't overflow.
pub(crate) const NUMBER_MAX: u64 = u64::MAX >> 1;
