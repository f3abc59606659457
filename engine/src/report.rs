//! The report that `Store::open` returns: what recovery found in the directory, and its decisions.

use std::path::PathBuf;

use crate::entry::{HardState, SnapshotMeta};
use crate::ids::Index;

/// What an open of a store found and decided.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Report {
    pub first_index: Index,
    pub last_index: Index,
    pub hard_state: HardState,
    pub snapshot: Option<SnapshotMeta>,
    /// The files prove that every entry up to this index had been synced before this open.
    pub proven_index: Index,
    /// The commit index that was last saved on disk; 0 if none was. It may lag behind the real
    /// one. Entries up to here can be applied at once.
    pub commit_hint: Index,
    /// The log was cut here: file and offset of the first bad record.
    pub torn_tail: Option<(PathBuf, u64)>,
    /// The segment files that were dropped because they come after the cut, oldest first. They
    /// were not known to be synced. A new segment supersedes them.
    pub torn_segments: Vec<String>,
    /// The bad record may have been durable and damaged later. So the node should not vote
    /// before it has caught up (Protocol-Aware Recovery, FAST'18). This is reported until
    /// something is appended.
    pub ambiguous_tail: bool,
    /// One of the two slots for the hard state (term and vote) was bad, and the other one was used.
    /// This is reported until a newer state is written.
    pub bad_hard_state_slot: bool,
    /// Unneeded files: unfinished ones, and segments superseded by a snapshot or a newer segment.
    /// The open has removed the unfinished ones, and perhaps a few of the segments. The cleaner
    /// task removes the rest.
    pub garbage: Vec<String>,
    /// Decisions, in the order in which they were made, one line each, for people.
    pub decisions: Vec<String>,
}
