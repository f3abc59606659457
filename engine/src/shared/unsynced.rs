//! Tracks the log data that the writer task has written without a sync, for its next sync.
//!
//! An unsynced append adds its segment here. If it begins a new segment, that file's name is not
//! durable either. The next sync covers all these records and names, or fails. Until then they are
//! not acknowledged, and a power cut may lose any of them. Each new segment's header states up to
//! where the log was durable ([`SegmentHeader::floor`]), and recovery checks the rest.
//!
//! [`SegmentHeader::floor`]: crate::format::SegmentHeader

use std::ops::Range;
use std::sync::Arc;

use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::log::open_segment::SharedSegment;
use crate::options::Options;

/// The most records that may lie between the last durable one and the last written one. Records
/// and segment headers store this distance in four bytes. Half of that range is left for the
/// append that crosses the limit, whose records are written before its sync.
const RECORDS_MAX: Limit<u64> = Limit(u32::MAX as u64 / 2, Knob::UnsyncedRecords);

/// What the next sync has to cover.
#[derive(Debug, Default)]
pub(crate) struct Unsynced {
    /// The segments with unsynced records, in order.
    segments: Vec<SharedSegment>,
    /// The offset at which they begin in the first of those. The other segments have no durable record.
    start: u64,
    /// The name of at least one of them is not durable.
    has_new_names: bool,
    bytes: u64,
}

impl Unsynced {
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// The segments, and whether the directory needs a sync too.
    pub fn all(&self) -> (Vec<SharedSegment>, bool) {
        (self.segments.clone(), self.has_new_names)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether a segment was begun without a sync.
    pub fn has_new_names(&self) -> bool {
        self.has_new_names
    }

    /// Whether `bytes` more may be left unsynced, if the log then ends at `last` and is durable up
    /// to `durable`. Unsynced segments stay open, so `open_files` limits their number.
    pub fn has_room(&self, bytes: u64, options: &Options, durable: Index, last: Index) -> bool {
        self.segments.len() < options.open_files.max(1)
            && self.bytes.saturating_add(bytes) <= options.unsynced_bytes
            && last.0.saturating_sub(durable.0) < RECORDS_MAX.get()
    }

    pub fn has(&self, segment: &SharedSegment) -> bool {
        self.segments.iter().any(|s| Arc::ptr_eq(s, segment))
    }

    /// Whether the record at this offset is unsynced.
    pub fn has_record(&self, segment: &SharedSegment, offset: u64) -> bool {
        match self.segments.iter().position(|s| Arc::ptr_eq(s, segment)) {
            Some(0) => offset >= self.start,
            later => later.is_some(),
        }
    }

    /// Notes that records were appended to `segment` at these offsets.
    pub fn add(&mut self, segment: &SharedSegment, offsets: Range<u64>) {
        if self.is_empty() {
            self.start = offsets.start;
        }
        let last = self.segments.last();
        if last.is_none_or(|last| !Arc::ptr_eq(last, segment)) {
            self.segments.push(segment.clone());
        }
        self.bytes += offsets.end - offsets.start;
    }

    /// Notes that a new segment got its name, so the directory needs a sync.
    pub fn add_name(&mut self) {
        self.has_new_names = true;
    }
}
