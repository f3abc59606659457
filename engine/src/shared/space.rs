//! Divides a disk among the log, the snapshot and the next snapshot, for a node that asks for it
//! (`NodeBuilder::follow_space`). [`Usage`] has the figures and decides without I/O. The node calls
//! [`review`] at each tick, which leaves the decisions in [`Space`] for the store's tasks.
//!
//! As the disk fills, these things happen in turn:
//!
//! 1. Segments that the snapshot covers are purged, although the trail or a follower wants them.
//! 2. A snapshot is due, and no segment is preallocated.
//! 3. The log waits, rather than take the space that the next snapshot may need.
//!
//! Only the tasks ask the filesystem for its free space, because that call may hang with the disk.

use super::{Shared, State};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::rule::rule;

/// A purge frees whole segments, so a segment takes at most 1/32 of the capacity. It has at least
/// 1/32 of the configured size.
const SEGMENT_DIVISOR: u64 = 32;
/// The log may grow by this many segments while a snapshot is saved.
const MARGIN_SEGMENTS: u64 = 3;

/// What the tasks know of the disk, and what the last [`review`] has decided.
#[derive(Debug, Default)]
pub(crate) struct Space {
    /// See `NodeBuilder::follow_space`. `None`: nothing in this file has an effect.
    snapshot_bytes: Option<u64>,
    /// The free space plus the store's own files, when that was last measured. Unlike the free
    /// space, this stays true while the store writes and purges.
    capacity: u64,
    /// The size of the purged segments that the cleaner is freeing.
    pub purged_bytes: u64,
    /// The size of the snapshots that are being written.
    pub unfinished_bytes: u64,
    /// The trail begins no earlier than here.
    pub trail_from: Index,
    /// The space of the covered entries before this index is needed.
    pub needed_below: Index,
    /// There is no room for a preallocated segment.
    pub is_tight: bool,
    /// A snapshot is being saved, or one would free space.
    can_free: bool,
}

impl Space {
    pub fn is_followed(&self) -> bool {
        self.snapshot_bytes.is_some()
    }

    /// The size at which a segment is closed, if `configured` is the option.
    pub fn segment_bytes(&self, configured: u64) -> u64 {
        if !self.is_followed() {
            return configured;
        }
        let least = (configured / SEGMENT_DIVISOR).max(configured.min(4096));
        (self.capacity / SEGMENT_DIVISOR).clamp(least, configured)
    }
}

/// How the store uses its disk. All sizes are in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    snapshot_bytes: u64,
    pub capacity: u64,
    /// The full size of the reserve.
    reserve: u64,
    /// What a snapshot can borrow of it.
    lendable: u64,
    segment: u64,
    /// The current snapshot, which is also the estimate of the state's size.
    snapshot: u64,
    /// All segments.
    log: u64,
    /// The segments that the snapshot covers.
    covered: u64,
    /// The further segments that a snapshot of the applied state would cover.
    pub freeable: u64,
    /// The writer waits for space.
    pub is_full: bool,
}

impl Usage {
    fn of(shared: &Shared, state: &State, applied: Index) -> Option<Usage> {
        let mut usage = Usage {
            snapshot_bytes: state.space.snapshot_bytes?,
            capacity: state.space.capacity,
            reserve: state.reserve.size(),
            lendable: state.reserve.lendable(),
            segment: state.space.segment_bytes(shared.options.segment_bytes),
            snapshot: state.snapshot.as_ref().map_or(0, |s| s.data_len()),
            is_full: state.stalled.as_ref().is_some_and(Error::is_no_space),
            ..Usage::default()
        };
        let snapshot_index = state.snapshot_index();
        for (n, segment) in state.live.iter().enumerate() {
            let next = state.live.get(n + 1);
            let last = next.map_or(state.written_index, |next| next.header.base.prev());
            let bytes = segment.bytes();
            usage.log += bytes;
            if last <= snapshot_index {
                usage.covered += next.map_or(0, |_| bytes);
            } else if last <= applied && (next.is_some() || usage.is_full) {
                // A writer that waits for space continues in a new segment.
                usage.freeable += bytes;
            }
        }
        Some(usage)
    }

    /// What is left for the log to grow and for the next snapshot, without the reserve.
    fn room(&self) -> u64 {
        let used = self.reserve + self.snapshot + self.log;
        self.capacity.saturating_sub(used)
    }

    /// How much is missing to save a snapshot without the reserve, even if the state has grown by
    /// every entry since the last one.
    fn shortfall(&self) -> u64 {
        let next_snapshot = self.snapshot + (self.log - self.covered);
        (next_snapshot + MARGIN_SEGMENTS * self.segment).saturating_sub(self.room())
    }

    /// The most log between two snapshots, and the longest trail. It grows with the state, so that
    /// snapshots stay a fraction of what is written.
    fn log_bytes_max(&self) -> u64 {
        self.snapshot_bytes.max(2 * self.snapshot)
    }

    pub fn wants_snapshot(&self) -> bool {
        let is_short = self.shortfall() > self.covered && self.freeable >= self.snapshot / 4;
        let needs_space = (self.is_full || is_short) && rule!(SnapshotsFollowFreeSpace);
        self.freeable > 0 && (needs_space || self.freeable >= self.log_bytes_max())
    }

    /// Less space than this is not worth a snapshot.
    pub fn worthwhile_bytes(&self) -> u64 {
        // On a tiny disk, even the smallest segment is larger than the whole log.
        self.segment.min(self.capacity / 4).max(self.snapshot / 8)
    }

    /// Whether a snapshot like the current one fits now, and the next one might not after one more segment.
    fn is_last_chance(&self) -> bool {
        let used = self.reserve - self.lendable + self.snapshot + self.log;
        let for_snapshot = self.capacity.saturating_sub(used);
        // Nothing here tells how much the state has grown, or the leader's. So the space is kept
        // for the largest snapshot that the disk is meant for: it takes 2.5 of those, and the reserve.
        let largest = self.capacity.saturating_sub(self.reserve) / 5 * 2;
        let next = largest.max(self.snapshot + self.snapshot / 16);
        (self.snapshot..next + self.segment).contains(&for_snapshot)
    }
}

/// Switches this file's rules on, after an open.
pub(crate) async fn begin(shared: &Shared, snapshot_bytes: u64) {
    let live = shared.state().live.clone();
    for segment in live {
        // If a length is unknown, the segment counts as another program's file.
        segment.grown_to(segment.file.len().await.unwrap_or(0));
    }
    shared.state().space.snapshot_bytes = Some(snapshot_bytes);
    measure(shared);
    review(shared, Index(0), /* is_saving */ false);
}

/// Updates the capacity. Other programs change it too.
pub(crate) fn measure(shared: &Shared) {
    if !shared.state().space.is_followed() {
        return;
    }
    let free = shared.dir.free_space().unwrap_or(u64::MAX);
    let mut state = shared.state();
    let snapshots = state.snapshot.iter().chain(&state.garbage.snapshots);
    let own = state.live.iter().map(|s| s.bytes()).sum::<u64>()
        + snapshots.map(|s| s.data_len()).sum::<u64>()
        + state.prepared.as_ref().map_or(0, |p| p.bytes)
        + state.reserve.held()
        + state.space.purged_bytes
        + state.space.unfinished_bytes;
    state.space.capacity = free.saturating_add(own);
}

/// Decides what the tasks do about space until the next call. `applied`: the index at which a
/// snapshot could be saved. `None` unless [`begin`] was called.
pub(crate) fn review(shared: &Shared, applied: Index, is_saving: bool) -> Option<Usage> {
    let mut state = shared.state();
    let usage = Usage::of(shared, &state, applied)?;
    let too_long = usage.covered.saturating_sub(usage.log_bytes_max());
    let needed = if usage.is_full {
        usage.covered
    } else {
        usage.shortfall().min(usage.covered)
    };
    state.space.trail_from = base_after(&state, too_long);
    if rule!(TrailsFollowFreeSpace) {
        state.space.needed_below = base_after(&state, needed);
    }
    state.space.is_tight = usage.is_full || usage.room() < usage.snapshot + 2 * usage.segment;
    state.space.can_free = is_saving || usage.freeable > 0;
    if (usage.is_full || usage.room() < usage.snapshot)
        && let Some(prepared) = state.prepared.take()
    {
        // The name keeps the space, so closing the file here frees nothing and is quick.
        state.garbage.names.push(prepared.name);
    }
    Some(usage)
}

/// Where the log begins without its oldest segments of at least this size. 0 for a size of 0.
fn base_after(state: &State, bytes: u64) -> Index {
    let (mut base, mut dropped) = (Index(0), 0);
    for (segment, next) in state.live.iter().zip(state.live.iter().skip(1)) {
        if dropped >= bytes {
            break;
        }
        dropped += segment.bytes();
        base = next.header.base;
    }
    base
}

/// Called before the writer begins a segment. `is_exempt`: a commit or a purge waits for that segment.
///
/// # Errors
///
/// "No space", if the next snapshot needs that space. Without the snapshot nothing could be purged.
pub(crate) fn check_new_segment(shared: &Shared, is_exempt: bool) -> Result<()> {
    measure(shared);
    let state = shared.state();
    let usage = Usage::of(shared, &state, Index(0));
    let may_wait = state.space.can_free || !is_exempt;
    if may_wait && usage.is_some_and(|usage| usage.is_last_chance()) {
        return Err(shared.dir.no_space(crate::snapshot::NAME));
    }
    Ok(())
}
