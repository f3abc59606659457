//! The options of a store.

/// The options of a [`Store`](crate::store::Store). Begin with the default.
#[derive(Debug, Clone)]
pub struct Options {
    /// The size at which a segment (one file of the log) is closed, in bytes.
    pub segment_bytes: u64,
    /// How much data of the newest entries is cached in memory, in bytes. The cache holds at most
    /// `max(1024, cache_bytes / 64)` entries. Up to 2 MiB of evicted ones may wait to be freed.
    pub cache_bytes: usize,
    /// The data of one snapshot chunk on disk, in bytes.
    pub chunk_bytes: usize,
    /// When the log is purged, this many entries up to the snapshot's end stay in it (rounded up
    /// to whole segments). A follower that lags by less is sent entries instead of the snapshot.
    /// After an install that discards the log there are no such entries.
    pub trailing_entries: u64,
    /// The commit index is written to disk, without a sync, each time it has risen by this many
    /// entries. So a restarted replica can apply those entries before it hears from other members
    /// ([`Report::commit_hint`](crate::store::Report::commit_hint)). 0, the default: never.
    pub commit_hint_every: u64,
    /// Term and vote are written to two slots in turn. This opens the store even if one is corrupt,
    /// using the other; the report says so. It is off by default, because the bad slot may have
    /// held the newest vote. A member that forgets a vote may vote twice in a term, and can't learn
    /// from the other members whether it did.
    pub accept_bad_slot: bool,
    /// How much [`Store::submit_unsynced`](crate::store::Store::submit_unsynced) may leave
    /// unsynced, in bytes on the disk. If there is more, the writer syncs all of it.
    ///
    /// An open rewrites all entries that are not proven durable, so it may need the time and space
    /// to write this much. A sync alone leaves no such proof on the disk: the next append does.
    pub unsynced_bytes: u64,
    /// How many of the log's files are open at once, not counting those that are written to. Other
    /// files are reopened when they are read. If more segments than this are unsynced, the writer
    /// syncs them. With direct I/O ([`OsFs`](crate::fs::OsFs)), each file may take two descriptors.
    pub open_files: usize,
    /// Space held back on the disk, in bytes, for a store that has filled its disk. Then a
    /// snapshot of up to half of this size can still be saved, the log is purged up to it, and
    /// appends continue. The store can also always be opened. It holds back at most a quarter of
    /// its available space: see [`Status::reserved_bytes`](crate::store::Status::reserved_bytes).
    /// With 0 nothing is held back, and a full store can continue only if space is freed elsewhere.
    ///
    /// An open rewrites the last batch, and needs a part of this space for it. So when the disk is
    /// nearly full, no batch may be larger than `reserve_bytes / 32`.
    pub reserve_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            segment_bytes: 32 << 20,
            cache_bytes: 4 << 20,
            chunk_bytes: 256 << 10,
            trailing_entries: 0,
            commit_hint_every: 0,
            accept_bad_slot: false,
            unsynced_bytes: 256 << 20,
            open_files: 50,
            reserve_bytes: 64 << 20,
        }
    }
}
