//! The writer: writes submitted batches to the log's files, the *segments*. Batches that wait at
//! the same time form a *group*, which needs only one sync. Each group goes through `Group::take`,
//! `write` and `complete`. A `rule!` is always true in production; `sometimes!` counts for tests.
//!
//! The order of the file operations is the durability contract:
//!
//! - **Append**: write the records after the last one, sync, acknowledge.
//! - **Roll, truncate, continue after an open**: write the header and the first records into a
//!   temporary file, sync it, rename it into place, sync the directory, acknowledge. The new
//!   segment *hides* (overrides) every record from its first index on in all older segments. A
//!   truncated segment is never appended to.
//! - **Append without a sync**: write, and leave the sync to the next group that needs one. That
//!   group syncs every such segment and the directory before it is acknowledged. If a new segment
//!   is begun without a sync, its header is still synced before the rename, so a segment with a
//!   name always has a valid header. A truncation always syncs, and so does the roll after it.
//!
//! A failed write or sync *poisons* the store, which then refuses all changes: after a failed sync,
//! neither a retry nor a read proves that the data is durable. A *shortage* (of space or of file
//! descriptors) only stalls the writer: the group is written into a new segment later.

use std::sync::Arc;

use super::frames::{Frames, PIECE, WRITE_BACK};
use super::group::{Group, bytes_on_disk};
use super::new_segment::{NewSegment, link_before, publish_segment};
use super::step_running;
use super::sync::{sync_data, sync_unsynced};
use crate::dir::EarlyWriteback;
use crate::entry::HardState;
use crate::error::{Error, Op, Result};
use crate::event::{Event, Phase};
use crate::ids::Index;
use crate::job::{Job, Step};
use crate::log::record::Seed;
use crate::planted;
use crate::rule::rule;
use crate::shared::{Active, Shared, State, reserve, space};
use crate::sometimes::sometimes;
use crate::sync::MutexGuard;

/// Writes submitted batches to the disk, in order.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    running: Option<Job<(Group, Result<()>)>>,
    /// A group that found the disk full.
    stalled: Option<Group>,
    /// An empty buffer, kept so that the next group need not allocate one for its frames.
    spare: Vec<u8>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Writer {
            shared,
            running: None,
            stalled: None,
            spare: Vec::new(),
        }
    }

    /// Whether a step would find work.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.running.is_some() || self.stalled.is_some() || {
            let state = self.shared.state();
            !state.queue.is_empty() && !state.is_poisoned
        }
    }

    /// Runs at most one file operation. `Stalled`: the disk is full, or the process has no file
    /// descriptor left. The batches are kept: call again later.
    ///
    /// # Errors
    ///
    /// The error that poisoned the store. Nothing more is acknowledged.
    pub fn step(&mut self) -> Result<Step> {
        if self.running.is_none() {
            self.shared.state().check_not_poisoned()?;
            let Some(mut group) = self.stalled.take().or_else(|| Group::take(&self.shared)) else {
                return Ok(Step::Idle);
            };
            sometimes!(GroupAfterStall, self.shared.state().stalled.is_some());
            group.skip_replaced(&self.shared);
            group.frames = std::mem::take(&mut self.spare);
            let shared = self.shared.clone();
            self.running = Some(Job::new(async move {
                let mut result = write(&shared, &mut group).await;
                if matches!(result, Err(Error::Io { op: Op::Sync, .. })) {
                    // Even a sync that found no space has marked its pages clean.
                    result = shared.or_poison(result);
                }
                if result.as_ref().is_err_and(Error::is_shortage) {
                    space::measure(&shared);
                    // The result stays the shortage, unless this sync fails.
                    result = sync_earlier_groups(&shared, &mut group).await.and(result);
                }
                (group, result)
            }));
        }
        let Some((mut group, result)) = step_running(&mut self.running) else {
            return Ok(Step::Ran);
        };
        self.spare = std::mem::take(&mut group.frames);
        self.spare.clear();
        self.spare.shrink_to(2 * PIECE.get());
        match result {
            Ok(()) => complete(&self.shared, &group).map(|()| Step::Ran),
            Err(e) if e.is_shortage() && !self.shared.state().is_poisoned => {
                // Nothing was acknowledged. There may now be bytes after the last record, so the
                // writer continues in a new segment, which hides them.
                let abandoned = {
                    let mut state = self.shared.state();
                    state.stalled = Some(e);
                    state.active.take()
                };
                if rule!(FailedWritesDoNotMoveTheEnd) {
                    if let Some(abandoned) = abandoned {
                        abandoned.segment.file.release();
                    }
                } else {
                    self.shared.state().active = abandoned.map(planted::past_a_hole);
                }
                self.stalled = Some(group);
                self.shared.observe(Event::Stalled);
                Ok(Step::Stalled)
            }
            Err(e) => self.shared.or_poison(Err(e)),
        }
    }
}

/// Locks the state to advance it after a write or a sync. Meanwhile a read may have found an
/// earlier record lost, which a sync does not notice.
fn state_to_advance(shared: &Shared) -> Result<MutexGuard<'_, State>> {
    let state = shared.state();
    state.check_not_poisoned()?;
    Ok(state)
}

/// The group is written, and durable if it was synced. Advances the store's state: `written` and
/// `settled_index` always, `persisted` and `durable_index` (the acknowledged part) after a sync.
fn complete(shared: &Shared, group: &Group) -> Result<()> {
    let (durable, has_risen) = {
        let mut state = state_to_advance(shared)?;
        state.written = group.ticket;
        state.is_writing = false;
        state.stalled = None;
        let mut settled = state.written_index;
        // Written entries are *settled* unless a batch in the queue is about to replace them.
        for from in state.queue.iter().filter_map(|batch| batch.truncate_from) {
            settled = settled.min(from.prev());
        }
        sometimes!(DurableHeldBack, settled < state.written_index);
        state.settled_index = settled;
        if !group.needs_sync {
            return Ok(());
        }
        state.cache.evict(settled);
        state.persisted = if rule!(SyncsCompleteWhatTheyCovered) {
            group.ticket
        } else {
            state.next_ticket - 1
        };
        let previous = std::mem::replace(&mut state.durable_index, settled);
        (settled, settled > previous)
    };
    if let Some(from) = group.truncated {
        shared.observe(Event::Truncated { from });
    }
    // A group without entries can make earlier ones durable, which waited for this sync.
    if group.truncated.is_some() || !group.entries.is_empty() || has_risen {
        shared.observe(Event::Durable { index: durable });
    }
    Ok(())
}

/// Syncs the earlier groups while this one waits for space. A snapshot of their entries may be the
/// only way to free space, and it needs them durable.
async fn sync_earlier_groups(shared: &Shared, group: &mut Group) -> Result<()> {
    if shared.state().is_poisoned || !rule!(WrittenBatchesDoNotWaitForSpace) {
        return Ok(());
    }
    sync_unsynced(shared).await?;
    let risen_to = {
        let mut state = state_to_advance(shared)?;
        group.floor = state.written_index;
        state.persisted = state.written;
        let durable = state.settled_index;
        let previous = std::mem::replace(&mut state.durable_index, durable);
        (durable > previous).then_some(durable)
    };
    if let Some(index) = risen_to {
        shared.observe(Event::Durable { index });
    }
    Ok(())
}

async fn write(shared: &Shared, group: &mut Group) -> Result<()> {
    if let Some(hard_state) = group.hard_state {
        write_hard_state(shared, hard_state).await?;
    }
    // The first index at which the log changes: `cut` if the group replaces entries that are
    // already in the segments, or else that of its first entry.
    let Some(base) = group.cut.or(group.entries.first().map(|e| e.index)) else {
        if group.needs_sync {
            sync_unsynced(shared).await?;
        }
        return Ok(());
    };
    let (active, segment_bytes) = {
        let state = shared.state();
        let segment_bytes = state.space.segment_bytes(shared.options.segment_bytes);
        (state.active.clone(), segment_bytes)
    };
    // Fails with a shortage if the space that is held back for a snapshot can't be allocated.
    let is_exempt = reserve::refill_before_append(shared, base).await?;
    match active {
        Some(active) if group.cut.is_none() && active.end.offset < segment_bytes => {
            shared.observe(Event::Begin(Phase::Append));
            append(shared, active, group).await?;
            shared.observe(Event::End(Phase::Append));
        }
        // A planted bug: never taken in production.
        Some(active)
            if group.cut.is_some()
                && base >= active.segment.header.base
                && !rule!(NothingIsAppendedAfterACut) =>
        {
            shared.observe(Event::Begin(Phase::Truncate));
            let active = planted::cut_in_place(shared, &active, base)?;
            append(shared, active, group).await?;
            shared.observe(Event::End(Phase::Truncate));
        }
        _ => {
            space::check_new_segment(shared, is_exempt)?;
            let phase = if group.cut.is_some() {
                Phase::Truncate
            } else {
                Phase::Roll
            };
            shared.observe(Event::Begin(phase));
            begin_segment(shared, base, group).await?;
            shared.observe(Event::End(phase));
        }
    }
    Ok(())
}

async fn write_hard_state(shared: &Shared, hard_state: HardState) -> Result<()> {
    shared.observe(Event::Begin(Phase::HardState));
    let mut file = shared.state().hard_state_file.clone();
    // After an error the disk may hold the old state or the new one, so the store can't continue.
    // That includes a full disk, which an overwrite should never meet.
    shared.or_poison(file.write(hard_state).await)?;
    shared.state().hard_state_file = file;
    shared.observe(Event::HardStateDurable { hard_state });
    shared.observe(Event::End(Phase::HardState));
    Ok(())
}

/// Continues in a new segment. It is durable on return if the group needs a sync.
async fn begin_segment(shared: &Shared, base: Index, group: &mut Group) -> Result<()> {
    // If the last segment is still empty, the new one hides it and makes it garbage. The empty one
    // may itself hide truncated records. The new one takes that over, so it must be durable.
    let last_base = shared.state().live.last().map(|last| last.header.base);
    let hides_last = last_base.is_some_and(|last_base| last_base >= base);
    group.needs_sync |= hides_last;
    // If a segment that replaces entries is deleted, the replaced entries look like the log again.
    // Only a floor at the end of that segment tells its deletion from a roll that a crash has undone.
    group.needs_sync |= shared.state().last_segment_replaces;
    // An open rewrites unsynced records, and a nearly full disk may have no space for that.
    group.needs_sync |= reserve::update_is_nearly_full(shared);
    let needs_sync = group.needs_sync;
    // After a sync, the new header can state that everything before `base` is durable.
    if needs_sync && (group.cut.is_none() || rule!(TruncationsSyncWhatCameBefore)) {
        sync_unsynced(shared).await?;
    }
    // Headers and records store a *floor*: the index up to which the log is known to be durable.
    // Recovery treats damage up to there as corruption, so it must never be too high.
    let floor = if needs_sync || !rule!(FloorsAreDurable) {
        base.prev()
    } else {
        group.floor
    };
    let link = link_before(shared, base)?; // for the header: where the previous record ends
    let mut new = NewSegment::begin(shared, base, link, floor, &mut group.frames).await?;
    // Without a sync, only the header is written here, and the records are appended below.
    if needs_sync {
        new.write(&group.entries).await?;
    }
    let (segment, end) = new.finish(needs_sync).await?;
    let hidden = publish_segment(shared, segment.clone(), end);
    if needs_sync {
        let mut state = shared.state();
        state.last_segment_replaces |= group.cut.is_some();
        state.garbage.names.extend(hidden);
        return Ok(());
    }
    assert!(hidden.is_empty(), "a segment that hides others is synced");
    sometimes!(RolledUnsynced);
    {
        let mut state = shared.state();
        state.unsynced.add(&segment, end.offset..end.offset);
        state.unsynced.add_name();
    }
    // If this append finds the disk full, the segment is left as it is until a newer one hides it.
    // Removing or truncating it would free space, but is unsafe: an open after a kill would not see
    // the removed records, and a later power cut could bring them back.
    append(shared, Active { segment, end }, group).await
}

/// Appends to the active segment. If the group needs a sync, it is durable on return, with
/// everything before it.
async fn append(shared: &Shared, active: Active, group: &mut Group) -> Result<()> {
    let (segment, start) = (active.segment, active.end);
    let all_synced = shared.state().unsynced.is_empty();
    let entries = &group.entries;
    if shared.tears_visibly && rule!(MembersAppendIntoAllocatedSpace) {
        // After a crash a file that grows may show stale data, which can't be told from damage.
        let (allocated, end) = (segment.bytes(), start.offset + bytes_on_disk(entries));
        if end > allocated {
            segment.file.allocate(allocated, end - allocated).await?;
        }
    }
    group.may_be_in_segment = true;
    let early_writeback = || EarlyWriteback::new(start.offset, WRITE_BACK.get());
    let mut frames = Frames {
        seed: Seed::new(segment.header.nonce),
        masks: segment.masks,
        needs_whole_sectors: shared.tears_visibly,
        floor: group.floor,
        end: start,
        marks: Vec::with_capacity(entries.len()),
        buf: &mut group.frames,
        // If no caller waits, the kernel decides when to write.
        writeback: group.needs_sync.then(early_writeback),
    };
    frames.encode(&segment.file, entries).await?;
    // Write-through makes only its own write durable. So it is not used if earlier writes are
    // unsynced.
    let written_through = if group.needs_sync && all_synced {
        frames.write_through(&segment.file, start).await
    } else {
        None
    };
    let writes_through = written_through.is_some();
    if let Some(result) = written_through {
        shared.or_poison(result)?;
        sometimes!(WrittenThrough);
    } else {
        frames.flush(&segment.file).await?;
        let rolls_next = frames.end.offset >= shared.segment_bytes();
        if !group.needs_sync {
            let offsets = start.offset..frames.end.offset;
            shared.state().unsynced.add(&segment, offsets);
        } else if !all_synced {
            // Lists this segment too, so that the sync covers it.
            let no_bytes = start.offset..start.offset;
            shared.state().unsynced.add(&segment, no_bytes);
            sync_unsynced(shared).await?;
        } else if !rolls_next || rule!(LastAppendOfASegmentIsSynced) {
            // Only a planted bug skips this sync, before a roll.
            sync_data(shared, &segment.file).await?;
        }
    }
    let Frames { end, marks, .. } = frames;
    segment.remember_places(&marks);
    segment.grown_to(end.offset);
    let mut state = shared.state();
    state.written_index = end.index.prev();
    state.active = Some(Active { segment, end });
    state.writes_through = writes_through;
    Ok(())
}
