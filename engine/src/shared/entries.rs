//! Reads the log's entries, from the cache or from a segment's file. The state's lock is held only
//! to find out where an entry is, never while a file is read. If a purge unlinks the file in the
//! meantime, the open handle keeps its content.

use std::mem;

use super::{Shared, State};
use crate::entry::{Entry, EntryRef};
use crate::error::{Error, Result};
use crate::ids::{Index, Term};
use crate::log::open_segment::{READ_BYTES, SharedSegment};

pub(crate) enum Location {
    /// The cache, at this position.
    Cached(usize),
    /// A segment (a file of the log), and the last index that may be read from it.
    Segment(SharedSegment, Index),
}

impl State {
    /// Where the entry at `index` is. [`Error::Purged`] or [`Error::Unavailable`] if the log has
    /// none.
    pub fn locate(&self, index: Index) -> Result<Location> {
        let first = self.first_index();
        if index < first {
            return Err(Error::Purged { first });
        }
        if index > self.last_index {
            return Err(Error::Unavailable {
                last: self.last_index,
            });
        }
        if let Some(at) = self.cache.position(index) {
            return Ok(Location::Cached(at));
        }
        let first_cached = self.cache.first_index().unwrap_or(Index(u64::MAX));
        // Everything below the cached entries is in a segment.
        let Some((segment, end)) = self.segment_of(index) else {
            unreachable!("{index} is neither cached nor in a segment");
        };
        // Beyond these limits, the file may still have entries that were replaced or truncated.
        let end = end.min(first_cached.prev()).min(self.last_index);
        Ok(Location::Segment(segment, end))
    }
}

impl Shared {
    /// Passes on the result of a read of `segment`. If an unsynced record is bad, its write-back has
    /// failed and the page cache has dropped it. That is a failed write, and no damage to the log.
    pub fn or_failed_write<T>(&self, segment: &SharedSegment, read: Result<T>) -> Result<T> {
        match read {
            Err(Error::Corrupt { offset, .. })
                if self.state().unsynced.has_record(segment, offset) =>
            {
                self.or_poison(Err(Error::Poisoned))
            }
            read => read,
        }
    }

    /// Passes one entry to `visit` without copying its data: the fastest way to read it.
    pub fn visit<T>(&self, index: Index, visit: impl FnOnce(EntryRef<'_>) -> T) -> Result<T> {
        let state = self.state();
        match state.locate(index)? {
            Location::Cached(at) => {
                let entry = state.cache.iter_from(at).next().cloned();
                drop(state); // not held while `visit` runs
                let entry = entry.expect("the cache reaches up to the log's end");
                Ok(visit((&entry).into()))
            }
            Location::Segment(segment, _) => {
                drop(state);
                self.or_failed_write(&segment, segment.visit(index, visit))
            }
        }
    }

    /// See [`LogView::term`](crate::raft::LogView::term).
    pub fn term(&self, index: Index) -> Result<Term> {
        if index == Index(0) {
            return Ok(Term(0));
        }
        {
            let state = self.state();
            if index == state.last_index {
                return Ok(state.last_term);
            }
            let (snapshot_index, snapshot_term) = state.snapshot_end();
            if index == snapshot_index {
                return Ok(snapshot_term);
            }
            let cached = state.cache.position(index);
            if let Some(entry) = cached.and_then(|at| state.cache.iter_from(at).next()) {
                return Ok(entry.term);
            }
            if let Some(terms) = &state.cache.terms {
                return state.locate(index).and_then(|_| terms.get(index));
            }
        }
        self.visit(index, |entry| entry.term)
    }

    /// See [`LogView::entries`](crate::raft::LogView::entries).
    pub fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        let mut next = from;
        loop {
            let (segment, end, mut buf) = {
                let mut state = self.state();
                match state.locate(next) {
                    Err(Error::Unavailable { .. }) if !entries.is_empty() => return Ok(entries),
                    Err(e) => return Err(e),
                    Ok(Location::Cached(at)) => {
                        for entry in state.cache.iter_from(at) {
                            bytes += entry.data.len();
                            if bytes > max_bytes && !entries.is_empty() {
                                break;
                            }
                            entries.push(entry.clone());
                        }
                        return Ok(entries);
                    }
                    Ok(Location::Segment(segment, end)) => {
                        (segment, end, mem::take(&mut state.read_buffer))
                    }
                }
            };
            let part = segment.read(next, end, max_bytes.saturating_sub(bytes), &mut buf);
            let part = self.or_failed_write(&segment, part)?;
            if buf.len() <= READ_BYTES.get() {
                self.state().read_buffer = buf;
            }
            bytes += part.iter().map(|e| e.data.len()).sum::<usize>();
            // `read` returns one entry even if it does not fit. Keep it only if there is no other.
            if bytes > max_bytes && !entries.is_empty() {
                return Ok(entries);
            }
            next = next + part.len() as u64;
            if entries.is_empty() {
                entries = part;
            } else {
                entries.extend(part);
            }
            if bytes >= max_bytes {
                return Ok(entries);
            }
        }
    }
}
