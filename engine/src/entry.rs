//! The entries of the log, and the other state that is stored with it.

pub use afterimage_host::entry::{Entry, EntryId, EntryKind, EntryRef, HardState, SnapshotMeta};

/// Copies of the first entries: as many as fit in `max_bytes` of data, but at least one.
pub(crate) fn fitting<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    max_bytes: usize,
) -> Vec<Entry> {
    /// Room for more entries than these may well stay unused.
    const EXPECTED_MAX: usize = 64;
    let mut bytes = 0;
    let mut taken = Vec::with_capacity(entries.size_hint().1.unwrap_or(0).min(EXPECTED_MAX));
    for entry in entries {
        bytes += entry.data.len();
        if bytes > max_bytes && !taken.is_empty() {
            break;
        }
        taken.push(entry.clone());
    }
    taken
}
