//! Reads the log entry by entry, from a start index to the end, with little memory.

use std::fmt;
use std::sync::Arc;

use crate::entry::{Entry, EntryRef};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::log::open_segment::{Cursor, SharedSegment};
use crate::shared::{Place, Shared};

/// How many bytes a [`LogScan`] reads from a file at once.
const READ: usize = 256 << 10;
/// How many entries a [`LogScan`] takes from the cache at once.
const CACHED: usize = 256;

/// Reads the log from start to end without copying data. At most 256 KiB, or one entry if that is
/// larger, are in memory. Every record is checked. The segment that is being read stays readable
/// even if it is purged.
///
/// It takes part after part of the log (the rest of a segment, or some cached entries). If the log
/// is truncated meanwhile, it still returns the replaced entries of its part, and then new ones. A
/// [`LogReader`](super::LogReader) never does that. Entries may not be durable yet.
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
        end: Index,
    },
    Cached {
        entries: Vec<Entry>,
        /// How many of them were returned.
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
                // At first the cursor may be at an earlier record.
                let header = loop {
                    let header = segment.advance(cursor)?;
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

    fn refill(&mut self) -> Result<bool> {
        // Dropped before the lock is taken: this may be the last use of a purged file, and
        // closing it may take long.
        self.source = Source::Nothing;
        let state = self.shared.state();
        self.source = match state.place(self.next) {
            Err(Error::Unavailable { .. }) => return Ok(false),
            Err(e) => return Err(e),
            Ok(Place::Cached(at)) => Source::Cached {
                entries: state.cache.iter_from(at).take(CACHED).cloned().collect(),
                returned: 0,
            },
            Ok(Place::Segment(segment, end)) => Source::Segment {
                // The cursor is new, because data that was read past an earlier end may be out of
                // date.
                cursor: Box::new(segment.cursor(self.next, READ)),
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
