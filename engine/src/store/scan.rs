//! The reader that `Store::scan` returns: it goes through the log in order, with little memory.

use std::fmt;
use std::sync::Arc;

use crate::entry::{Entry, EntryRef};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::knob::{Knob, Limit};
use crate::log::open_segment::{Cursor, SharedSegment};
use crate::shared::{Location, Shared};

/// How many bytes a [`LogScan`] reads from a file at once.
const READ_BYTES: Limit<usize> = Limit(256 << 10, Knob::ReadBytes);
/// How many entries a [`LogScan`] takes from the cache at once.
const CACHED: Limit<usize> = Limit(256, Knob::ScanEntries);

/// Reads the log from start to end without copying data. At most 256 KiB, or one entry if that is
/// larger, are in memory. Every record is checked. The segment that is being read stays readable
/// even if it is purged.
///
/// It fetches a range of entries at a time: the rest of a segment, or some cached entries. If the
/// log is truncated meanwhile, it returns the rest of the old range and then new entries, whereas a
/// [`LogReader`](super::LogReader) never mixes the two. Entries may not be durable yet.
pub struct LogScan {
    shared: Arc<Shared>,
    next: Index,
    source: Source,
}

enum Source {
    Nothing,
    Segment {
        segment: SharedSegment,
        /// Boxed: it is large, and the other sources are not.
        cursor: Box<Cursor>,
        /// The last index to read from this segment.
        end: Index,
    },
    Cached {
        entries: Vec<Entry>,
        returned: usize,
    },
}

impl LogScan {
    pub(super) fn new(shared: Arc<Shared>, from: Index) -> Self {
        LogScan {
            shared,
            next: from,
            source: Source::Nothing,
        }
    }

    /// The next entry; `None` at the current end of the log. More entries may follow later.
    ///
    /// # Errors
    ///
    /// [`Error::Purged`] if the next entry was purged, [`Error::Corrupt`], [`Error::Io`].
    /// [`Error::Poisoned`] if the disk has lost an unsynced entry.
    pub fn read_next(&mut self) -> Result<Option<EntryRef<'_>>> {
        if self.is_exhausted() && !self.refill()? {
            return Ok(None);
        }
        match &mut self.source {
            Source::Nothing => Ok(None),
            Source::Cached { entries, returned } => {
                let entry = &entries[*returned];
                *returned += 1;
                self.next = entry.index.next();
                Ok(Some(entry.into()))
            }
            Source::Segment {
                segment, cursor, ..
            } => {
                // A new cursor may begin before `next`: a segment knows only some records' offsets.
                let header = loop {
                    let header = segment.advance(cursor);
                    let header = self.shared.or_failed_write(segment, header)?;
                    if header.index >= self.next {
                        break header;
                    }
                };
                self.next = header.index.next();
                Ok(Some(cursor.entry(&header)))
            }
        }
    }

    fn is_exhausted(&self) -> bool {
        match &self.source {
            Source::Nothing => true,
            Source::Segment { end, .. } => self.next > *end,
            Source::Cached { entries, returned } => *returned == entries.len(),
        }
    }

    /// Fetches the range that begins at `next`. Returns `false` at the end of the log.
    fn refill(&mut self) -> Result<bool> {
        // Dropped before the lock is taken: this may be the last use of a purged file, and
        // closing it may take long.
        self.source = Source::Nothing;
        let state = self.shared.state();
        self.source = match state.locate(self.next) {
            Err(Error::Unavailable { .. }) => return Ok(false),
            Err(e) => return Err(e),
            Ok(Location::Cached(at)) => Source::Cached {
                entries: state
                    .cache
                    .iter_from(at)
                    .take(CACHED.get())
                    .cloned()
                    .collect(),
                returned: 0,
            },
            Ok(Location::Segment(segment, end)) => Source::Segment {
                // Don't reuse the old cursor: the bytes that it has read ahead may be stale.
                cursor: Box::new(segment.cursor(self.next, READ_BYTES.get())),
                segment,
                end,
            },
        };
        Ok(true)
    }
}

impl fmt::Debug for LogScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogScan")
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
