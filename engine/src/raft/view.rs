//! The log as the Raft core sees it. The core does no I/O: it keeps new (*fresh*) entries until its
//! *host*, the code that drives it, collects them in a `Ready` and adds them to the stored log.

use super::LogView;
use crate::entry::{Entry, fitting};
use crate::error::{Error, Result};
use crate::ids::{Index, Term};

/// The host's log, overlaid with the `fresh` entries. They replace it from their first index on.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    log: &'a dyn LogView,
    fresh: &'a [Entry],
}

impl<'a> View<'a> {
    pub(super) fn new(log: &'a dyn LogView, fresh: &'a [Entry]) -> Self {
        View { log, fresh }
    }

    pub(super) fn first_index(&self) -> Index {
        self.log.first_index()
    }

    pub(super) fn last_index(&self) -> Index {
        match self.fresh.last() {
            Some(entry) => entry.index,
            None => self.log.last_index(),
        }
    }

    pub(super) fn last(&self) -> Result<(Index, Term)> {
        let index = self.last_index();
        Ok((index, self.term(index)?))
    }

    /// Like [`LogView::term`].
    pub(super) fn term(&self, index: Index) -> Result<Term> {
        match self.fresh.first() {
            Some(first) if index >= first.index => {
                let entry = self.fresh.get((index - first.index) as usize);
                let last = self.last_index();
                entry.map_or(Err(Error::Unavailable { last }), |entry| Ok(entry.term))
            }
            _ => self.log.term(index),
        }
    }

    /// Like [`View::term`], but `None` if the log ends before `index`.
    pub(super) fn term_if_present(&self, index: Index) -> Result<Option<Term>> {
        match self.term(index) {
            Ok(term) => Ok(Some(term)),
            Err(Error::Unavailable { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`View::term`], but `None` if a snapshot has replaced the entry.
    pub(super) fn term_if_kept(&self, index: Index) -> Result<Option<Term>> {
        none_if_purged(self.term(index))
    }

    /// Like [`LogView::entries`], but `None` if a snapshot has replaced the entries.
    pub(super) fn entries_if_kept(
        &self,
        from: Index,
        max_bytes: usize,
    ) -> Result<Option<Vec<Entry>>> {
        let Some(first) = self.fresh.first() else {
            return none_if_purged(self.log.entries(from, max_bytes));
        };
        if from < first.index {
            let entries = none_if_purged(self.log.entries(from, max_bytes))?;
            // The log's entries after these are about to be replaced.
            return Ok(entries.map(|mut entries| {
                entries.truncate((first.index - from) as usize);
                entries
            }));
        }
        let fresh = &self.fresh[(from - first.index) as usize..];
        Ok(Some(fitting(fresh.iter(), max_bytes)))
    }

    /// Searches backwards from `from` for an entry whose term is at most `term`. Stops early at
    /// `floor`, or at a purged entry. After a rejected append, this lets leader and follower skip
    /// whole terms in the search for their last common entry (Raft thesis, 3.5).
    pub(super) fn last_not_above(&self, from: Index, floor: Index, term: Term) -> Result<Index> {
        let mut index = from.max(floor);
        while index > floor {
            match self.term_if_kept(index)? {
                Some(here) if here > term => index = index.prev(),
                // Before the start of the log only a snapshot helps: no need to look further.
                _ => break,
            }
        }
        Ok(index)
    }
}

fn none_if_purged<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Ok(found) => Ok(Some(found)),
        Err(Error::Purged { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries 3..=6 of term 1, after a snapshot that ends at 2.
    struct Log;

    fn entry(index: u64, term: u64) -> Entry {
        Entry::command(Index(index), Term(term), [0; 10])
    }

    impl LogView for Log {
        fn first_index(&self) -> Index {
            Index(3)
        }
        fn last_index(&self) -> Index {
            Index(6)
        }
        fn term(&self, index: Index) -> Result<Term> {
            match index.0 {
                0 => Ok(Term(0)),
                1 => Err(Error::Purged { first: Index(3) }),
                2..=6 => Ok(Term(1)),
                _ => Err(Error::Unavailable { last: Index(6) }),
            }
        }
        fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
            self.term(from)?;
            if from < Index(3) {
                return Err(Error::Purged { first: Index(3) });
            }
            let count = (max_bytes / 10).max(1);
            Ok((from.0..=6)
                .take(count)
                .map(|index| entry(index, 1))
                .collect())
        }
    }

    /// Checks what `entries_if_kept` reads, as (index, term), with these `fresh` entries.
    fn check(fresh: &[Entry], from: u64, max_bytes: usize, expected: Option<&[(u64, u64)]>) {
        let view = View::new(&Log, fresh);
        let entries = view.entries_if_kept(Index(from), max_bytes).unwrap();
        let ids = |entries: Vec<Entry>| -> Vec<(u64, u64)> {
            entries
                .iter()
                .map(|entry| (entry.index.0, entry.term.0))
                .collect()
        };
        assert_eq!(entries.map(ids).as_deref(), expected);
        for &(index, term) in expected.unwrap_or_default() {
            assert_eq!(view.term(Index(index)).unwrap(), Term(term));
        }
    }

    #[test]
    fn fresh_entries_hide_the_suffix_that_they_replace() {
        let fresh = [entry(5, 2), entry(6, 2), entry(7, 2)];
        check(&[], 4, 100, Some(&[(4, 1), (5, 1), (6, 1)]));
        check(&[], 2, 100, None);
        check(&fresh, 2, 100, None);
        check(&fresh, 3, 100, Some(&[(3, 1), (4, 1)]));
        check(&fresh, 3, 10, Some(&[(3, 1)]));
        check(&fresh, 5, 100, Some(&[(5, 2), (6, 2), (7, 2)]));
        check(&fresh, 5, 20, Some(&[(5, 2), (6, 2)]));
        check(&fresh, 6, 0, Some(&[(6, 2)]));
        check(&fresh[..1], 3, 100, Some(&[(3, 1), (4, 1)]));
        // The replaced log was longer.
        let view = View::new(&Log, &fresh[..1]);
        assert_eq!(view.last().unwrap(), (Index(5), Term(2)));
        assert_eq!(view.term_if_present(Index(6)).unwrap(), None);
        assert_eq!(view.term_if_kept(Index(1)).unwrap(), None);
    }

    #[test]
    fn whole_terms_are_skipped_down_to_the_floor() {
        let fresh = [entry(5, 2), entry(6, 4), entry(7, 4)];
        let view = View::new(&Log, &fresh);
        let find = |from, floor, term| {
            let found = view.last_not_above(Index(from), Index(floor), Term(term));
            found.unwrap().0
        };
        assert_eq!(find(7, 0, 4), 7);
        assert_eq!(find(7, 0, 3), 5);
        assert_eq!(find(7, 0, 1), 4);
        assert_eq!(find(7, 6, 1), 6);
        // Before the start of the log only a snapshot helps.
        assert_eq!(find(4, 0, 0), 1);
    }
}
