//! The cleaner: the background task that deletes unneeded files (*garbage*), so that appends don't
//! wait for that.
//!
//! It may remove these files, in any order and at any time:
//!
//! - temporary files that were never finished;
//! - obsolete segments (log files): a newer segment *hides* (overrides) their records, or a
//!   snapshot replaced the whole log;
//! - segments that the snapshot covers, once the snapshot's name is durable. It keeps those with
//!   entries that open readers need, and with the *trail*: the last
//!   [`trailing_entries`](crate::store::Options::trailing_entries) before the snapshot's end.
//!   `shared/space.rs` may shorten the trail.
//!
//! A segment goes in three stages: it is *purged* from the list in memory, its name is unlinked,
//! and its space is *freed*.
//!
//! Whichever of the unlinks survive a crash, the next open finds the same log.

use std::sync::Arc;

use super::step_running;
use crate::dir::FREE_AT_ONCE;
use crate::entry::Entry;
use crate::error::Result;
use crate::event::{Event, Phase};
use crate::ids::Index;
use crate::job::{Job, Step, run_now};
use crate::log::open_segment::SharedSegment;
use crate::rule::rule;
use crate::shared::{Shared, State, space};
use crate::sometimes::sometimes;

/// Removes covered segments and garbage.
#[derive(Debug)]
pub struct Cleaner {
    shared: Arc<Shared>,
    running: Option<Job<Result<()>>>,
    /// An empty buffer, reused to take evicted entries out of the cache and drop them unlocked.
    spare: Vec<Entry>,
}

impl Cleaner {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Cleaner {
            shared,
            running: None,
            spare: Vec::new(),
        }
    }

    /// Whether a step would find work.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.running.is_some() || {
            let state = self.shared.state();
            // Space is freed even in a poisoned store: a caller may be waiting for it.
            let has_replaced =
                !state.garbage.snapshots.is_empty() && rule!(ReplacedSnapshotsAreClosed);
            has_replaced || !state.garbage.files.is_empty() || self.can_clean(&state)
        }
    }

    #[inline]
    fn can_clean(&self, state: &State) -> bool {
        let has_garbage = !state.garbage.names.is_empty();
        !state.is_poisoned && (has_garbage || purgeable(&self.shared, state) > 0)
    }

    /// Does the slow work of freeing: the space of replaced snapshots, the space of files that
    /// the open removed, and the entries that left the cache. Every step that begins to clean
    /// does this first. If there is a file to free and nothing to clean, the step does only this.
    pub fn free_unused(&mut self) {
        self.shared.state().cache.take_evicted(&mut self.spare);
        self.spare.clear();
        let unlinked = std::mem::take(&mut self.shared.state().garbage.files);
        let mut has_freed = !unlinked.is_empty();
        for file in unlinked {
            run_now(file.free(self.shared.options.segment_bytes));
        }
        let replaced = std::mem::take(&mut self.shared.state().garbage.snapshots);
        has_freed |= !replaced.is_empty();
        for snapshot in replaced {
            let bytes = snapshot.data_len();
            if let Some(file) = snapshot.into_file() {
                run_now(file.free(bytes));
            }
        }
        if has_freed {
            space::measure(&self.shared);
        }
    }

    /// Runs at most one file operation, besides [`Cleaner::free_unused`]. `Stalled`: a name could
    /// not be removed. No acknowledgement depends on that: call again later.
    ///
    /// # Errors
    ///
    /// The directory could not be synced, which poisons the store; or the store was poisoned
    /// meanwhile.
    pub fn step(&mut self) -> Result<Step> {
        if !self.has_work() {
            return Ok(Step::Idle);
        }
        if self.running.is_none() {
            self.free_unused();
            if !self.can_clean(&self.shared.state()) {
                return Ok(Step::Ran);
            }
            let shared = self.shared.clone();
            self.running = Some(Job::new(async move {
                let result = clean(&shared).await;
                shared.state().space.purged_bytes = 0;
                space::measure(&shared);
                result
            }));
        }
        // `or_stall` turns an error into `Stalled`, unless the store is poisoned.
        step_running(&mut self.running).map_or(Ok(Step::Ran), |done| self.shared.or_stall(done))
    }
}

/// How many of the oldest segments are no longer needed: the snapshot covers them, and they hold
/// neither the trail nor entries that a reader has yet to read.
fn purgeable(shared: &Shared, state: &State) -> usize {
    // Exclusive: only entries below `end` may be purged.
    let mut end = state.snapshot_index();
    let options = &shared.options;
    if options.reserve_bytes > 0 && options.trailing_entries == 0 && end > Index(0) {
        // Include the segment that ends with the snapshot's last entry: it may take up the whole
        // disk, and a store with a reserve (the default) must get out of a full disk.
        end = end.next();
    }
    if !rule!(OnlyWhatIsCoveredIsCleaned) && end > Index(0) {
        end = end + 8; // a planted bug: a few entries too far
    }
    // A purged segment may hide truncated records in an older file, whose unlink a crash may undo.
    // Then the first remaining segment must hide them. So its name must be durable, which is
    // certain once one of its records is durable.
    let durable = |end: Index| {
        if rule!(PurgesStopAtTheDurableIndex) {
            end.min(state.durable_index)
        } else {
            end
        }
    };
    end = trail_start(shared, durable(end)).max(durable(state.space.trail_from));
    let is_short = state.stalled.is_some() || !state.reserve.is_whole();
    if let Some(retained) = state.retained.filter(|_| !is_short) {
        // A leader also needs the term of the entry before the first one that it sends.
        end = end.min(Index(retained.0.saturating_sub(1)));
    }
    end = end.max(durable(state.space.needed_below));
    if let Some(next_to_read) = state.pins.lowest()
        && rule!(ReadersHoldTheCleanerBack)
    {
        end = end.min(next_to_read);
    }
    // Limit the number per round, because the files stay open until their space is freed.
    segments_below(state, end).min(shared.files.max())
}

/// The first index of the trail, which ends at `end`.
fn trail_start(shared: &Shared, end: Index) -> Index {
    Index(end.0.saturating_sub(shared.options.trailing_entries))
}

/// How many segments have only records below `end`. The last segment is never counted, because
/// the writer may be using it.
fn segments_below(state: &State, end: Index) -> usize {
    state
        .live
        .windows(2)
        .take_while(|pair| pair[1].header.base <= end)
        .count()
}

/// Moves the segments that are no longer needed from the log to the garbage.
fn purge(shared: &Shared, state: &mut State) {
    let purged = purgeable(shared, state);
    let end = state.snapshot_index();
    let below_trail = || segments_below(state, trail_start(shared, end));
    sometimes!(PurgeHeldByTrail, below_trail() < segments_below(state, end));
    sometimes!(PurgeHeldByReader, purged < below_trail());
    for segment in state.live.drain(..purged) {
        state.garbage.names.push(segment.header.file_name());
        state.space.purged_bytes += segment.bytes();
        state.garbage.segments.push(segment);
    }
    state.garbage.purged += purged;
    if purged > 0
        && let Some(first) = state.live.first()
    {
        // Cached entries below the first segment would leave a gap in the log.
        state.cache.purge(first.header.base);
    }
}

/// Removes the garbage. After an error, what is left of it waits for the next attempt.
async fn clean(shared: &Shared) -> Result<()> {
    shared.observe(Event::Begin(Phase::Clean));
    let (names, segments, first) = {
        let mut state = shared.state();
        purge(shared, &mut state);
        // `names` are all files to unlink. `segments` are the handles of former log segments.
        let names = std::mem::take(&mut state.garbage.names);
        let segments = std::mem::take(&mut state.garbage.segments);
        (names, segments, state.first_index())
    };
    if let Err(e) = keep_open(shared, &segments) {
        let mut state = shared.state();
        state.garbage.names.extend(names);
        state.garbage.segments.extend(segments);
        return Err(e);
    }
    for (done, name) in names.iter().enumerate() {
        if let Err(e) = shared.dir.unlink(name).await {
            let mut state = shared.state();
            sometimes!(CleanedInPart);
            // `segments` is dropped: these files are then freed at once, not in pieces.
            state.garbage.names.extend_from_slice(&names[done..]);
            return Err(e);
        }
    }
    shared.or_poison(shared.dir.sync().await)?;
    let purged = std::mem::take(&mut shared.state().garbage.purged);
    if purged > 0 {
        shared.observe(Event::Purged {
            first,
            segments: purged,
        });
    }
    // A reader may still use a segment: then its space is freed when that reader is done.
    for segment in segments.into_iter().filter_map(Arc::into_inner) {
        segment.file.free(shared.options.segment_bytes).await;
    }
    shared.observe(Event::End(Phase::Clean));
    Ok(())
}

/// Opens the files that are needed after their names are removed, and keeps them open: those that
/// a reader uses, and those whose space is freed in pieces (as many as may be open).
fn keep_open(shared: &Shared, segments: &[SharedSegment]) -> Result<()> {
    // The pool (`shared.files`) closes files that are not held, and can reopen them only by name.
    // `free` shrinks a large file in pieces, because freeing it at once would delay every sync.
    let freed_in_pieces = if shared.options.segment_bytes > FREE_AT_ONCE.get() {
        shared.files.max()
    } else {
        0
    };
    for (n, segment) in segments.iter().enumerate() {
        let has_reader = Arc::strong_count(segment) > 1;
        if n < freed_in_pieces || has_reader {
            segment.file.hold()?;
        }
    }
    Ok(())
}
