//! Implements OpenRaft's `RaftLogReader`, which reads the log and the vote concurrently with
//! writes. OpenRaft's indexes (`u64`) start at 0, the engine's `Index` at 1: `to_index` converts.

use std::fmt;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use afterimage_engine::store::Store;
use afterimage_engine::{Entry, Error, Index};
use openraft::alias::VoteOf;
use openraft::type_config::TypeConfigExt;
use openraft::{OptionalSend, RaftLogReader};

use crate::completions::Completions;
use crate::config::{Config, to_index};
use crate::error::to_io;
use crate::log_driver::LogDriver;
use crate::log_store::purged;
use crate::{payload, vote};

/// Bytes per read from a file. The engine limits reads by size, not by index, so up to this much
/// may be read past the requested range.
const PIECE_BYTES: usize = 256 << 10;
/// The maximum size of the entries in one message to a follower, in bytes, unless a single entry is
/// larger.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// A read handle of the log. Several may exist at once.
pub struct LogReader<C: Config> {
    /// Keeps the callbacks of pending writes running if the log store is dropped first.
    _completions: Arc<Completions<C>>,
    driver: Arc<LogDriver>,
}

impl<C: Config> LogReader<C> {
    pub(crate) fn new(completions: Arc<Completions<C>>, driver: Arc<LogDriver>) -> Self {
        LogReader {
            _completions: completions,
            driver,
        }
    }

    /// The log's entries in `from..end`, cut short at about `max_bytes`. On a cache miss, the files
    /// are read on a blocking thread.
    async fn read(&self, from: Index, end: Index, max_bytes: usize) -> io::Result<Vec<C::Entry>> {
        let store = self.driver.store();
        let cached = store.cached_entries(from.max(first_index(store)), end, max_bytes);
        let entries = if let Some(entries) = cached {
            entries
        } else {
            let driver = self.driver.clone();
            C::spawn_blocking(move || read_with_retries(driver.store(), from, end, max_bytes))
                .await?
                .map_err(to_io)?
        };
        entries.iter().map(payload::from_entry::<C>).collect()
    }
}

/// The first entry that OpenRaft has not purged. The store may still have earlier ones.
fn first_index(store: &Store) -> Index {
    to_index(purged(store).map_or(0, |id| id.index + 1))
}

fn read_with_retries(
    store: &Store,
    from: Index,
    end: Index,
    max_bytes: usize,
) -> Result<Vec<Entry>, Error> {
    loop {
        let from = from.max(first_index(store));
        match read_once(store, from, end, max_bytes) {
            // Entries were replaced during the read. Mixing old and new ones would return a log
            // that never existed.
            Err(Error::Replaced { .. }) => {}
            // A concurrent purge has passed `from`. Retry from the new first entry.
            Err(Error::Purged { .. }) if first_index(store) > from => {}
            read => return read,
        }
    }
}

fn read_once(
    store: &Store,
    from: Index,
    end: Index,
    max_bytes: usize,
) -> Result<Vec<Entry>, Error> {
    let mut reader = match store.reader(from) {
        // `from` is past the end of the log.
        Err(Error::Unavailable { .. }) => return Ok(Vec::new()),
        reader => reader?,
    };
    let mut entries: Vec<Entry> = Vec::new();
    let mut bytes = 0;
    while reader.next_index() < end && bytes < max_bytes {
        let piece = reader.read(PIECE_BYTES.min(max_bytes - bytes))?;
        if piece.is_empty() {
            break;
        }
        bytes += piece.iter().map(|entry| entry.data.len()).sum::<usize>();
        entries.extend(piece);
    }
    entries.retain(|entry| entry.index < end);
    Ok(entries)
}

impl<C: Config> RaftLogReader<C> for LogReader<C> {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<C::Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + fmt::Debug + OptionalSend,
    {
        let from = match range.start_bound() {
            Bound::Included(&index) => to_index(index),
            Bound::Excluded(&index) => to_index(index.saturating_add(1)),
            Bound::Unbounded => to_index(0),
        };
        let end = match range.end_bound() {
            Bound::Included(&index) => to_index(index.saturating_add(1)),
            Bound::Excluded(&index) => to_index(index),
            Bound::Unbounded => Index(u64::MAX),
        };
        self.read(from, end, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<C::Entry>, io::Error> {
        self.read(to_index(start), to_index(end), MESSAGE_BYTES_MAX)
            .await
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<C>>, io::Error> {
        Ok(vote::from_hard_state(self.driver.store().hard_state()))
    }
}

impl<C: Config> fmt::Debug for LogReader<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogReader").finish_non_exhaustive()
    }
}
