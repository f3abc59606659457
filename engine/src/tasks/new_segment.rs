//! Creates a segment: `NewSegment::begin`, `write` and `finish` make its file, and
//! `publish_segment` then adds it to the log.
//!
//! A segment is one of the log's files. The writer and recovery create them. A new one *hides* the
//! records of all older segments from its first index (its *base*) on. A `rule!` is always true in
//! production: see `rule.rs`.

use std::sync::Arc;

use super::frames::{Frames, WRITE_BACK};
use crate::dir::{EarlyWriteback, Handle};
use crate::entry::Entry;
use crate::error::Result;
use crate::event::Event;
use crate::fs::SyncMode;
use crate::ids::Index;
use crate::log::open_segment::{Segment, SharedSegment};
use crate::log::places::Places;
use crate::log::record::Seed;
use crate::log::segment::{Link, Mark, SegmentHeader, start_mark};
use crate::planted;
use crate::rule::rule;
use crate::shared::{Active, Shared};
use crate::sometimes::sometimes;

/// A segment that is being created. Its file has a temporary name until it is finished.
pub(crate) struct NewSegment<'a> {
    shared: &'a Shared,
    header: SegmentHeader,
    /// The file's current name.
    tmp: String,
    file: Handle,
    /// `Data` for a file from the preallocator, which has synced its metadata. Otherwise `All`.
    mode: SyncMode,
    /// Encodes and buffers the records. The header is the first thing in its buffer.
    frames: Frames<'a>,
    places: Places,
    /// The size of the preallocator's file, or 0.
    prepared_bytes: u64,
}

impl<'a> NewSegment<'a> {
    /// Begins a segment whose first record will be `base`. It will follow the record that `prev`
    /// describes. Everything up to `floor` is durable. Nothing is written yet; `buf` holds the
    /// encoded records until they are.
    pub async fn begin(
        shared: &'a Shared,
        base: Index,
        prev: Link,
        floor: Index,
        buf: &'a mut Vec<u8>,
    ) -> Result<Self> {
        let prepared = shared.state().prepared.take();
        let prepared_bytes = prepared.as_ref().map_or(0, |p| p.bytes);
        // In a statement of its own, so that the lock is released before `env` is called.
        let generation = shared.state().next_generation();
        let header = SegmentHeader {
            log_id: shared.log_id,
            base,
            generation,
            nonce: if rule!(EverySegmentHasItsOwnNonce) {
                shared.host.env.random()
            } else {
                0
            },
            prev,
            floor,
            created_at_ms: shared.host.env.now_ms(),
        };
        let start = start_mark(&header);
        let masks = shared.tears_visibly;
        buf.extend_from_slice(&if masks && !shared.is_member {
            header.encode_strict()
        } else {
            header.encode_for(shared.is_member)
        });
        let (tmp, file, mode) = if let Some(p) = prepared {
            sometimes!(PreparedUsed);
            (p.name, p.file, SyncMode::Data)
        } else {
            let tmp = shared.tmp_name("segment");
            // List the name as garbage only on failure: the cleaner may remove it at once.
            let created = shared.dir.create_new(&tmp).await;
            let file = created.inspect_err(|_| shared.state().garbage.names.push(tmp.clone()))?;
            // The preallocator pauses while the log rolls without syncs, as in a bulk load.
            let continues_unsynced = floor < base.prev();
            if continues_unsynced {
                let allocated = preallocate(shared, &file).await;
                allocated.inspect_err(|_| shared.state().garbage.names.push(tmp.clone()))?;
            }
            (tmp, file, SyncMode::All)
        };
        let tmp = if rule!(SegmentsAreWrittenBeforeTheyAreNamed) {
            tmp
        } else {
            planted::name_early(shared, tmp, &header).await?
        };
        Ok(NewSegment {
            shared,
            header,
            tmp,
            file,
            mode,
            frames: Frames {
                seed: Seed::new(header.nonce),
                masks: masks && rule!(SparseRecordsAreMasked),
                // No open reads the file before it is synced and renamed.
                needs_whole_sectors: false,
                floor,
                end: start,
                marks: Vec::new(),
                buf,
                writeback: Some(EarlyWriteback::new(start.offset, WRITE_BACK.get())),
            },
            places: Places::new(start),
            prepared_bytes,
        })
    }

    /// Leaves the temporary file for the cleaner to remove.
    pub fn give_up(&self) {
        sometimes!(SegmentGivenUp);
        self.shared.state().garbage.names.push(self.tmp.clone());
    }

    pub async fn write(&mut self, entries: &[Entry]) -> Result<()> {
        let written = self.frames.encode(&self.file, entries).await;
        written.inspect_err(|_| self.give_up())?;
        for mark in self.frames.marks.drain(..) {
            self.places.push(mark);
        }
        Ok(())
    }

    /// Gives the segment its final name. Its content is durable on return. Its name is durable
    /// too with `durable_name`, else after the log's next sync. Also returns where its records end.
    pub async fn finish(mut self, durable_name: bool) -> Result<(SharedSegment, Mark)> {
        let flushed = self.frames.flush(&self.file).await;
        flushed.inspect_err(|_| self.give_up())?;
        let (shared, header, tmp, file) = (self.shared, self.header, self.tmp, self.file);
        let end = self.frames.end;
        // Only with the rule broken: replaced entries count as durable, so the sync may be skipped.
        let needs_sync =
            rule!(TruncationsLowerTheDurableIndex) || end.index > shared.state().durable_index;
        if needs_sync {
            shared.or_poison(file.sync(self.mode).await)?;
        }
        let name = header.file_name();
        if let Err(e) = shared.dir.rename(&tmp, &name).await {
            shared.state().garbage.names.push(tmp);
            return Err(e);
        }
        let is_empty = end.index == header.base; // as for a truncation without new entries
        let syncs_name =
            durable_name && (!is_empty || rule!(TruncationsAreDurableWhenAcknowledged));
        if syncs_name {
            shared.or_poison(shared.dir.sync().await)?;
        }
        shared.observe(Event::SegmentCreated {
            base: header.base,
            generation: header.generation,
        });
        let file = file
            .renamed(shared.dir.join(&name))
            .pooled(&shared.files, name);
        let mut segment = Segment::with_places(header, file, self.places);
        segment.masks = self.frames.masks;
        segment.grown_to(end.offset.max(self.prepared_bytes));
        Ok((Arc::new(segment), end))
    }
}

/// Preallocates a whole segment, if there is space. Otherwise block allocation takes a sixth of
/// each write's time, and a sync may find the disk full, which stops the store until a reopen.
async fn preallocate(shared: &Shared, file: &Handle) -> Result<()> {
    match file.allocate(0, shared.segment_bytes()).await {
        Err(e) if !e.is_no_space() => Err(e),
        _ => Ok(()),
    }
}

/// Makes the new segment the active one. Returns the names of the segments that it hides, which
/// are garbage from now on.
pub(crate) fn publish_segment(shared: &Shared, segment: SharedSegment, end: Mark) -> Vec<String> {
    let mut state = shared.state();
    let visible = state
        .live
        .partition_point(|s| s.header.base < segment.header.base);
    let hidden = state.live.split_off(visible);
    let names = hidden.iter().map(|s| s.header.file_name()).collect();
    state.last_segment_replaces = !hidden.is_empty();
    state.garbage.segments.extend(hidden);
    state.live.push(segment.clone());
    state.written_index = end.index.prev();
    let previous = state.active.replace(Active { segment, end });
    // `release` lets the file pool close the file. An unsynced one stays open until its sync.
    let synced = previous.filter(|previous| {
        !state.unsynced.has(&previous.segment) || !rule!(UnsyncedSegmentsStayOpen)
    });
    drop(state);
    if let Some(previous) = synced {
        previous.segment.file.release();
    }
    names
}

/// Where the record before `base` ends, for a segment that begins at `base`.
pub(crate) fn link_before(shared: &Shared, base: Index) -> Result<Link> {
    let prev = base.prev();
    let (segment, active) = {
        let state = shared.state();
        let (snapshot_index, snapshot_term) = state.snapshot_end();
        match state.segment_of(prev) {
            Some((segment, _)) => (segment, state.active.clone()),
            // The log begins here, or the snapshot replaces what came before.
            None if prev == snapshot_index => {
                return Ok(Link {
                    term: snapshot_term,
                    ..Link::default()
                });
            }
            None => unreachable!("{prev} is neither in the log nor the snapshot's end"),
        }
    };
    let is_same = |active: &&Active| Arc::ptr_eq(&active.segment, &segment);
    let mark = match active.as_ref().filter(is_same) {
        // The usual case: the log is continued, not cut. Then nothing has to be read.
        Some(&Active { end, .. }) if end.index == base || !rule!(SegmentsLinkToTheCut) => end,
        _ => segment.locate(base)?,
    };
    Ok(Link {
        term: mark.prev_term,
        generation: segment.header.generation,
        end: mark.offset,
        crc: mark.prev_crc,
        doubtful: false,
    })
}
