//! Keeps the newest log entries in memory, so that they can be read before they are written, and
//! without I/O afterwards. Part of the store's `State`, and protected by its lock.

use std::collections::VecDeque;

use super::terms::Terms;
use crate::entry::Entry;
use crate::ids::Index;
use crate::knob::{Knob, Limit};

/// Entries without data need memory too, so their number is capped at `limit / BYTES_PER_ENTRY`.
const BYTES_PER_ENTRY: usize = 64;
/// This many entries are allowed even if the limit is low.
const ENTRIES_ALWAYS_ALLOWED: Limit<usize> = Limit(1 << 10, Knob::CachedEntries);
/// How much may wait for [`Cache::take_evicted`]: bytes of data, and entries.
const EVICTED_BYTES: Limit<usize> = Limit(2 << 20, Knob::EvictedBytes);
const EVICTED_ENTRIES: Limit<usize> = Limit(4 << 10, Knob::EvictedEntries);

/// The newest entries, up to the last one of the log. It holds at least every entry that is not
/// in a file yet.
#[derive(Debug)]
pub(crate) struct Cache {
    entries: VecDeque<Entry>,
    /// The size of the entries' data.
    bytes: usize,
    /// The cache drops entries while `bytes` exceeds this, but keeps those that are not in a file.
    limit: usize,
    /// Evicted entries that are not freed yet. Freeing small entries costs as much as computing
    /// their CRCs, so it is deferred until no caller is waiting.
    evicted: Vec<Entry>,
    evicted_bytes: usize,
    /// Those of the evicted entries too, for a node that lends its reads.
    pub terms: Option<Terms>,
}

impl Cache {
    /// A cache for entries with up to `limit` bytes of data.
    pub fn new(limit: usize) -> Self {
        Cache {
            entries: VecDeque::new(),
            bytes: 0,
            limit,
            evicted: Vec::new(),
            evicted_bytes: 0,
            terms: None,
        }
    }

    /// The size of all entries' data.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn first_index(&self) -> Option<Index> {
        self.entries.front().map(|first| first.index)
    }

    /// The position of the entry with this index, which may be past the end; `None` below the
    /// first entry.
    pub fn position(&self, index: Index) -> Option<usize> {
        let at = index.0.checked_sub(self.first_index()?.0)?;
        usize::try_from(at).ok()
    }

    /// The entries from a position on.
    pub fn iter_from(&self, position: usize) -> impl Iterator<Item = &Entry> {
        self.entries.iter().skip(position)
    }

    pub fn extend(&mut self, entries: &[Entry]) {
        if let Some(terms) = &mut self.terms {
            terms.extend(entries);
        }
        self.bytes += entries.iter().map(|e| e.data.len()).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Drops the oldest entries while the cache is over its limit, but only those up to
    /// `settled`: later ones can't be read from the log's files yet.
    /// Frees them at once. Called when an unsynced batch is submitted.
    pub fn trim(&mut self, settled: Index) {
        let (count, bytes) = self.surplus(settled);
        self.bytes -= bytes;
        self.entries.drain(..count);
    }

    /// Like [`Cache::trim`], for the writer after a sync, while callers wait for it. The cleaner
    /// frees the entries later ([`Cache::take_evicted`]). If too many wait, these are freed now.
    pub fn evict(&mut self, settled: Index) {
        let (count, bytes) = self.surplus(settled);
        self.bytes -= bytes;
        let out = self.entries.drain(..count);
        if self.evicted_bytes + bytes <= EVICTED_BYTES.get()
            && self.evicted.len() + count <= EVICTED_ENTRIES.get()
        {
            self.evicted_bytes += bytes;
            self.evicted.extend(out);
        }
    }

    /// Swaps the evicted entries into `spare`, which must be empty, for the caller to free. The
    /// cache reuses the allocation of `spare`: a new one would cost more than deferring saves.
    pub fn take_evicted(&mut self, spare: &mut Vec<Entry>) {
        self.evicted_bytes = 0;
        std::mem::swap(&mut self.evicted, spare);
    }

    /// Drops all entries from `from` on.
    pub fn cut(&mut self, from: Index) {
        if let Some(terms) = &mut self.terms {
            terms.cut(from);
        }
        while let Some(entry) = self.entries.pop_back_if(|e| e.index >= from) {
            self.bytes -= entry.data.len();
        }
    }

    /// Drops all entries before `first`.
    pub fn purge(&mut self, first: Index) {
        if let Some(terms) = &mut self.terms {
            terms.purge(first);
        }
        while let Some(entry) = self.entries.pop_front_if(|e| e.index < first) {
            self.bytes -= entry.data.len();
        }
    }

    pub fn clear(&mut self) {
        self.cut(Index(0));
    }

    /// How many of the oldest entries, up to `settled`, are over the limit, and the size of their
    /// data in bytes.
    fn surplus(&self, settled: Index) -> (usize, usize) {
        let entries_max = (self.limit / BYTES_PER_ENTRY).max(ENTRIES_ALWAYS_ALLOWED.get());
        let (mut count, mut bytes) = (0, 0);
        for entry in &self.entries {
            let fits =
                self.bytes - bytes <= self.limit && self.entries.len() - count <= entries_max;
            if fits || entry.index > settled {
                break;
            }
            count += 1;
            bytes += entry.data.len();
        }
        (count, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::ids::Term;

    /// Entries with these indexes, each with this many bytes of data.
    fn entries(indexes: std::ops::RangeInclusive<u64>, bytes: usize) -> Vec<Entry> {
        let entry = |index| Entry::command(Index(index), Term(1), vec![0; bytes]);
        indexes.map(entry).collect()
    }

    fn indexes(cache: &Cache) -> Vec<u64> {
        cache.entries.iter().map(|entry| entry.index.0).collect()
    }

    #[test]
    fn the_oldest_entries_are_dropped_if_they_are_in_the_segments() {
        let mut cache = Cache::new(25);
        cache.extend(&entries(1..=5, 10));
        cache.trim(Index(2));
        assert_eq!((indexes(&cache), cache.bytes()), (vec![3, 4, 5], 30));
        cache.trim(Index(5));
        assert_eq!((indexes(&cache), cache.bytes()), (vec![4, 5], 20));
    }

    #[test]
    fn evicted_entries_wait_to_be_freed_up_to_a_limit() {
        let mut cache = Cache::new(0);
        cache.extend(&entries(1..=4, 1 << 20));
        for settled in 1..=4 {
            cache.evict(Index(settled));
        }
        assert_eq!(cache.bytes(), 0);
        let mut taken = Vec::new();
        cache.take_evicted(&mut taken);
        assert_eq!(taken, entries(1..=2, 1 << 20), "the others are freed");
        cache.extend(&entries(5..=5, 1));
        cache.evict(Index(5));
        taken.clear();
        cache.take_evicted(&mut taken);
        assert_eq!(taken, entries(5..=5, 1));
        cache.take_evicted(&mut Vec::new());
        assert!(cache.evicted.is_empty());
    }

    #[test]
    fn entries_without_data_are_limited_by_their_number() {
        let mut cache = Cache::new(64 << 10);
        for n in 0..40 {
            cache.extend(&entries(n * 1000 + 1..=(n + 1) * 1000, 0));
            cache.evict(Index(40_000));
        }
        assert_eq!(cache.entries.len(), 1024);
        assert_eq!(cache.first_index(), Some(Index(40_000 - 1023)));
        assert!(
            (EVICTED_ENTRIES.get() - 1000..=EVICTED_ENTRIES.get()).contains(&cache.evicted.len())
        );
    }

    #[test]
    fn entries_are_dropped_at_both_ends() {
        let mut cache = Cache::new(100);
        cache.extend(&entries(3..=9, 1));
        cache.cut(Index(8));
        cache.purge(Index(5));
        assert_eq!((indexes(&cache), cache.bytes()), (vec![5, 6, 7], 3));
        let at = [4, 6, 8].map(|index| cache.position(Index(index)));
        assert_eq!(at, [None, Some(1), Some(3)]);
        assert_eq!(cache.iter_from(1).count(), 2);
        assert_eq!(cache.iter_from(3).count(), 0);
    }
}
