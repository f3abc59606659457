//! Reads the log in order, while other tasks change it.
//!
//! Entries that the reader has not read yet are not purged: the cleaner keeps the segments from
//! the reader's position on, as long as the reader exists. The reader does not delay a
//! truncation, or an install that discards the log. Those change the content of the log, and the
//! next [`LogReader::read`] reports them.

use std::sync::Arc;

use crate::entry::{Entry, EntryRef};
use crate::error::{Error, Result};
use crate::ids::Index;
use crate::rule::rule;
use crate::shared::Shared;
use crate::sometimes::sometimes;

/// Reads entries one after the other, and keeps those that it has not read yet from being purged.
/// It holds no file open and no lock. When it is dropped, its segments may be purged.
///
/// A reader that is never read and never dropped keeps the log from shrinking.
#[derive(Debug)]
pub struct LogReader {
    shared: Arc<Shared>,
    /// The ID of its *pin*: the position that it registers in the store to hold back purges.
    pin: u64,
    next: Index,
    /// The last entry that was read.
    last_read: Option<Entry>,
    /// The store's count of truncations and log discards when `last_read` was last verified.
    replacements: u64,
    /// The error that has ended it. The same entry may return later, but the pin is gone.
    end: Option<Error>,
}

impl LogReader {
    /// See [`Store::reader`](super::Store::reader).
    pub(crate) fn new(shared: Arc<Shared>, from: Index) -> Result<Self> {
        let mut state = shared.state();
        let (first, last) = (state.first_index(), state.last_index);
        if from < first {
            return Err(Error::Purged { first });
        }
        if from > last.next() {
            return Err(Error::Unavailable { last });
        }
        let (pin, replacements) = (state.pins.add(from), state.replacements);
        drop(state);
        Ok(LogReader {
            shared,
            pin,
            next: from,
            last_read: None,
            replacements,
            end: None,
        })
    }

    /// The index of the entry that is read next.
    pub fn next_index(&self) -> Index {
        self.next
    }

    /// The next entries: as many as fit in `max_bytes` of data, but at least one. Empty at the end
    /// of the log; more entries may follow later. The entries are in the log, but not necessarily
    /// durable: see [`Store::durable_index`](super::Store::durable_index).
    ///
    /// Everything that one reader returns is one consistent history: each entry follows the one
    /// before it. The reader compares only the last entry that it has read. As in Raft, two logs that
    /// agree on that entry are taken to agree on all before it.
    ///
    /// # Errors
    ///
    /// [`Error::Replaced`] if the last entry that was read is no longer in the log, because a
    /// suffix was truncated. [`Error::Purged`] if a leader's snapshot replaced the whole log.
    /// Both errors are permanent: make a new reader. [`Error::Io`] and [`Error::Corrupt`] as for
    /// [`LogView::entries`](crate::raft::LogView::entries).
    pub fn read(&mut self, max_bytes: usize) -> Result<Vec<Entry>> {
        if let Some(error) = &self.end {
            return Err(error.clone());
        }
        let read = self.read_next(max_bytes);
        if let Err(error @ (Error::Replaced { .. } | Error::Purged { .. })) = &read {
            self.end = Some(error.clone());
            sometimes!(ReaderReplaced, matches!(read, Err(Error::Replaced { .. })));
            sometimes!(ReaderPurged, matches!(read, Err(Error::Purged { .. })));
            // This reader no longer needs any entries.
            self.shared.state().pins.remove(self.pin);
        }
        read
    }

    fn read_next(&mut self, max_bytes: usize) -> Result<Vec<Entry>> {
        loop {
            let (replacements, last) = {
                let state = self.shared.state();
                (state.replacements, state.last_index)
            };
            if replacements != self.replacements {
                self.check_last_read()?;
            }
            let entries = if self.next > last {
                Ok(Vec::new())
            } else {
                self.shared.entries(self.next, max_bytes)
            };
            let mut state = self.shared.state();
            if state.replacements != replacements {
                // Some of the entries may be from the old log, and some from the new one.
                continue;
            }
            let entries = entries?;
            self.replacements = replacements;
            if let Some(entry) = entries.last() {
                self.last_read = Some(entry.clone());
                self.next = entry.index.next();
                // The last entry read stays pinned, for `check_last_read`.
                state.pins.advance(self.pin, entry.index);
            }
            return Ok(entries);
        }
    }

    /// Fails if the last entry that was read is no longer in the log. In Raft its term would show
    /// that, but a store also takes another entry of the same index and term.
    fn check_last_read(&self) -> Result<()> {
        let Some(last) = &self.last_read else {
            return Ok(());
        };
        let index = last.index;
        let is_same = |now: EntryRef<'_>| {
            now == last.into() || (now.term == last.term && !rule!(ReadersCompareWholeEntries))
        };
        match self.shared.visit(index, is_same) {
            Ok(true) => Ok(()),
            Ok(false) | Err(Error::Unavailable { .. }) => Err(Error::Replaced { index }),
            Err(e) => Err(e),
        }
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.shared.state().pins.remove(self.pin);
    }
}
