//! The files that a store no longer needs, queued for `tasks/cleaner.rs` to remove.

use crate::dir::Handle;
use crate::log::open_segment::SharedSegment;
use crate::snapshot::SnapshotReader;

/// Names to be removed, and files whose names are already removed.
///
/// Closing the last handle of a large file frees its space, which takes long. So these files stay
/// open until the cleaner frees them.
#[derive(Debug, Default)]
pub(crate) struct Garbage {
    /// Files to unlink, at any time and in any order.
    pub names: Vec<String>,
    /// How many segments were purged from the log, and not yet reported as removed.
    pub purged: usize,
    /// No longer in the log. Readers may still use them.
    pub segments: Vec<SharedSegment>,
    /// Durably replaced by a newer snapshot.
    pub snapshots: Vec<SnapshotReader>,
    /// Files that recovery has already unlinked.
    pub files: Vec<Handle>,
}
