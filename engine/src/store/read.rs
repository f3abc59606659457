//! The methods of a store that read its log. They see all submitted entries, durable or not. If the
//! disk has lost an unsynced entry, its read poisons the store.

use super::{LogScan, Store};
use crate::entry::{Entry, EntryRef, fitting};
use crate::error::{Error, Result};
use crate::ids::{Index, Term};
use crate::raft::LogView;
use crate::shared::terms::Terms;

impl Store {
    /// Passes one entry to `visit` without copying its data: the fastest way to read it.
    ///
    /// # Errors
    ///
    /// As for [`LogView::entries`].
    pub fn visit<T>(&self, index: Index, visit: impl FnOnce(EntryRef<'_>) -> T) -> Result<T> {
        self.shared.visit(index, visit)
    }

    /// A copy of one entry.
    ///
    /// # Errors
    ///
    /// As for [`LogView::entries`].
    pub fn entry(&self, index: Index) -> Result<Entry> {
        self.visit(index, |entry| entry.to_entry())
    }

    /// Reads entry by entry, from `from` to the end of the log.
    pub fn scan(&self, from: Index) -> LogScan {
        LogScan::new(self.shared.clone(), from)
    }

    /// Reads `from..end` without I/O, for callers that must not block. Stops at `max_bytes` of
    /// data, but returns at least one entry. Empty if the range is empty or past the end of the
    /// log. Otherwise `None` if `from` is not in the cache.
    pub fn cached_entries(&self, from: Index, end: Index, max_bytes: usize) -> Option<Vec<Entry>> {
        let state = self.shared.state();
        if from >= end || from > state.last_index {
            return Some(Vec::new());
        }
        let cached = state.cache.iter_from(state.cache.position(from)?);
        Some(fitting(cached.take_while(|e| e.index < end), max_bytes))
    }

    /// From now on, [`LogView::term`] needs no I/O. Nothing may change the log during this call.
    pub(crate) fn remember_terms(&self) -> Result<()> {
        let terms = Terms::read(self, self.status().snapshot_index)?;
        self.shared.state().cache.terms = Some(terms);
        Ok(())
    }

    /// Like [`LogView::entries`], while another thread may change the log. Empty if it has.
    pub(crate) fn entries_if_present(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        // Not a `LogReader`: while this hangs, its pin would keep the log from being purged.
        let replacements = self.shared.state().replacements;
        match self.shared.entries(from, max_bytes) {
            _ if self.shared.state().replacements != replacements => Ok(Vec::new()),
            Err(_) if from < self.first_index() => Ok(Vec::new()),
            Err(Error::Purged { .. } | Error::Unavailable { .. }) => Ok(Vec::new()),
            read => read,
        }
    }
}

impl LogView for Store {
    fn first_index(&self) -> Index {
        self.shared.state().first_index()
    }

    fn last_index(&self) -> Index {
        self.shared.state().last_index
    }

    fn term(&self, index: Index) -> Result<Term> {
        self.shared.term(index)
    }

    fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        self.shared.entries(from, max_bytes)
    }
}
