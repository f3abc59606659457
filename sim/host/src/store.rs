//! What a store exchanges with its callers: the report of an open, the source of a snapshot, and
//! the names of its segment files.

use std::io;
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

/// A frozen state of a state machine, read once from start to end.
pub trait SnapshotSource: Send {
    /// Appends up to about `max` bytes to `out`. Returns `false` once everything was given.
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool;

    /// What the store calls in place of `read`, for a source that can fail. After an error the
    /// snapshot is not saved, and the one before it stays.
    fn try_read(&mut self, out: &mut Vec<u8>, max: usize) -> io::Result<bool> {
        Ok(self.read(out, max))
    }
}

/// A state that is in memory as bytes.
impl<T: AsRef<[u8]> + Send> SnapshotSource for io::Cursor<T> {
    fn read(&mut self, out: &mut Vec<u8>, max: usize) -> bool {
        let all = self.get_ref().as_ref();
        let rest = &all[(self.position() as usize).min(all.len())..];
        let (piece, more) = rest.split_at(max.min(rest.len()));
        out.extend_from_slice(piece);
        let (given, is_all) = (piece.len() as u64, more.is_empty());
        self.set_position(self.position() + given);
        !is_all
    }
}

/// No state at all: the snapshot only says where the log begins.
impl SnapshotSource for io::Empty {
    fn read(&mut self, _: &mut Vec<u8>, _: usize) -> bool {
        false
    }
}

/// The base and the generation in a segment's name. If the header differs, the header is right.
pub fn parse_segment_name(name: &str) -> Option<(Index, u64)> {
    let (base, generation) = name
        .strip_prefix("log-")?
        .strip_suffix(".seg")?
        .split_once('-')?;
    if base.len() != 20 || generation.len() != 16 {
        return None;
    }
    Some((
        Index(base.parse().ok()?),
        u64::from_str_radix(generation, 16).ok()?,
    ))
}
