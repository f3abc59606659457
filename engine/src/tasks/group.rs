//! Combines the batches in a store's queue into a group, which `writer.rs` writes with at most one
//! round of syncs. Nothing here touches the disk.

use crate::defensive::defensive;
use crate::entry::{Entry, HardState};
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::log::record;
use crate::rule::rule;
use crate::shared::{QueuedBatch, Shared, Ticket};
use crate::sometimes::sometimes;

/// The most data in one group, in bytes. A group has at least one batch, even a larger one.
const GROUP_BYTES: Limit<u64> = Limit(4 << 20, Knob::GroupBytes);
/// The limit rises up to this, as far as the active segment has room. Larger groups need fewer
/// syncs, but slow down the next open. It can't tell whether the last group was synced, and so
/// writes it again.
const GROUP_BYTES_ROOMY: Limit<u64> = Limit(8 << 20, Knob::RoomyGroupBytes);

/// Batches that are written to the disk together.
#[derive(Debug, Default)]
pub(super) struct Group {
    /// The last batch's ticket (its sequence number); 0 while the group is empty.
    pub ticket: Ticket,
    pub hard_state: Option<HardState>,
    /// The lowest index from which on a batch of this group replaces the log. The replaced entries
    /// may be in this group too, and never have been written. The writer reports it as an event.
    pub truncated: Option<Index>,
    /// Like `truncated`, but only if entries that are already in the segments are replaced.
    /// The writer then begins a new segment there.
    pub cut: Option<Index>,
    pub entries: Vec<Entry>,
    /// Whether to sync: for example, a caller asked for it, or the unsynced limit is reached.
    pub needs_sync: bool,
    /// Everything up to here was durable when the group was taken. The records carry it, so that
    /// recovery can tell damage from a torn write. It is a copy of the store's durable index,
    /// which a truncation that is queued meanwhile would lower.
    pub floor: Index,
    /// An attempt that found the disk full may have left some of the entries in a segment.
    pub may_be_in_segment: bool,
    /// The writer's buffer for the encoded records.
    pub frames: Vec<u8>,
}

impl Group {
    /// Takes as many batches from the queue as fit. `None`: the queue is empty.
    pub fn take(shared: &Shared) -> Option<Group> {
        let (mut state, options) = (shared.state(), &shared.options);
        let mut group = Group {
            floor: state.durable_index,
            ..Group::default()
        };
        let segment_bytes = state.space.segment_bytes(options.segment_bytes);
        let room = match &state.active {
            Some(active) => segment_bytes.saturating_sub(active.end.offset),
            None => 0,
        };
        // `Some` on a nearly full disk. The next open must have space to rewrite what may be
        // unsynced. So a group is small then, its records' headers count, and it is always synced.
        let disk_limit = state.reserve.group_bytes();
        let data_max = room.max(GROUP_BYTES.get()).min(GROUP_BYTES_ROOMY.get());
        let data_max = disk_limit.unwrap_or(data_max);
        let on_disk_max = state.reserve.group_bytes_max();
        let (mut data, mut on_disk) = (0, 0);
        while let Some(batch) = state.queue.front() {
            data += batch
                .entries
                .iter()
                .map(|e| e.data.len() as u64)
                .sum::<u64>();
            on_disk += bytes_on_disk(&batch.entries);
            if (data > data_max || on_disk > on_disk_max) && !group.is_empty() {
                break;
            }
            group.add(state.queue.pop_front()?, state.written_index);
        }
        if group.is_empty() {
            return None;
        }
        if !group.needs_sync {
            // Sync anyway if too many bytes, entries or segments would be left unsynced.
            let last = group.entries.last().map_or(Index(0), |e| e.index);
            let bytes = bytes_on_disk(&group.entries);
            let has_room = state.unsynced.has_room(bytes, options, group.floor, last);
            group.needs_sync = disk_limit.is_some() || !has_room;
            sometimes!(SyncedForRoom, group.needs_sync);
        }
        state.is_writing = true; // until the writer has completed the group
        Some(group)
    }

    /// On a nearly full disk, takes in the batches up to the last one that replaces entries of this
    /// group, or all entries after it. The replaced entries are then never written, and take no space.
    pub fn skip_replaced(&mut self, shared: &Shared) {
        let mut state = shared.state();
        let is_short = state.stalled.is_some() || state.reserve.group_bytes().is_some();
        if !is_short || !rule!(FullLogsCanVote) {
            return;
        }
        let (Some(first), Some(last)) = (self.entries.first(), self.entries.last()) else {
            return;
        };
        let (first, end) = (first.index, last.index.next());
        let replaces = |batch: &QueuedBatch| batch.truncate_from.is_some_and(|from| from <= end);
        let Some(position) = state.queue.iter().rposition(replaces) else {
            return;
        };
        defensive!("replaced-entries-skipped");
        let written_index = state.written_index;
        for batch in state.queue.drain(..=position) {
            self.add(batch, written_index);
        }
        if self.entries.is_empty() && self.may_be_in_segment && rule!(StalledWritesAreHidden) {
            // Only a new segment keeps the next open from finding them.
            self.cut = self.cut.or(Some(first));
        }
    }

    fn is_empty(&self) -> bool {
        self.ticket == 0
    }

    /// Adds the next batch. `written_index`: the last entry that is already in the segments.
    fn add(&mut self, batch: QueuedBatch, written_index: Index) {
        sometimes!(GroupOfBatches, !self.is_empty());
        self.ticket = batch.ticket;
        self.hard_state = batch.hard_state.or(self.hard_state);
        self.needs_sync = self.needs_sync && rule!(GroupsKeepTheirSyncs);
        self.needs_sync |= batch.needs_sync || batch.truncate_from.is_some();
        if let Some(from) = batch.truncate_from {
            let keep = self.entries.partition_point(|e| e.index < from);
            sometimes!(GroupReplacesItself, keep < self.entries.len());
            self.entries.truncate(keep);
            self.truncated = Some(self.truncated.map_or(from, |t| t.min(from)));
            if from <= written_index {
                self.cut = Some(self.cut.map_or(from, |c| c.min(from)));
            }
        }
        if self.entries.is_empty() {
            self.entries = batch.entries;
        } else {
            self.entries.extend(batch.entries);
        }
    }
}

pub(super) fn bytes_on_disk(entries: &[Entry]) -> u64 {
    let frame = |e: &Entry| record::frame_len(e.data.len()) as u64;
    entries.iter().map(frame).sum()
}
