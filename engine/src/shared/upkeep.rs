//! The work that a member's node has left for `tasks/upkeep.rs`.

use crate::repair::Doubt;
use crate::repair::file::MemberFile;
use crate::repair::memory::Memory;

#[derive(Debug)]
pub(crate) struct MemberState {
    pub file: MemberFile,
    /// What the file durably says.
    pub saved: Memory,
    /// What it is to say next.
    pub due: Option<Memory>,
    /// The greatest doubt of the saves that have begun since the last one succeeded.
    pub unsettled_doubt: Option<Doubt>,
    /// What the scrub may still read. Negative after a large record.
    pub scrub_bytes: i64,
    /// The number of passes that the scrub has completed.
    pub scrub_passes: u64,
    /// There may be files that were set aside.
    pub has_aside: bool,
    /// They are to be cut down to this size.
    pub trim_to_bytes: Option<u64>,
    pub trimmed_to_bytes: Option<u64>,
}
