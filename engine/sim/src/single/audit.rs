//! Reads a running store in every way that it offers, and compares the results with its mirror. Some
//! readers stay open across steps, so they meet purges, truncations and newer snapshots.

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{LogReader, LogScan, SnapshotReader, Store};
use afterimage_engine::{Entry, EntryId, Error, Index, Term};
use afterimage_sim::plan::HostSetup;
use afterimage_sim::rng::SimRng;

use super::data::{meta, snapshot};
use crate::check::one_store::Mirror;
use crate::check::one_store::probes::{Audited, demand};

#[derive(Default)]
pub(super) struct Readers {
    /// With the last entry that it has returned.
    logs: [Option<(LogReader, Option<EntryId>)>; 2],
    /// With its next index, and the mirror's replacements at its start.
    scan: Option<(LogScan, Index, u64)>,
    snapshot: Option<SnapshotReader>,
    /// A read failed while the store collected its terms, with a snapshot up to here.
    pub lost_terms_upto: Index,
}

pub(super) struct Audit<'a> {
    pub store: &'a Store,
    pub mirror: &'a Mirror,
    pub readers: &'a mut Readers,
    pub host: HostSetup,
    pub rng: &'a mut SimRng,
}

impl Readers {
    /// `None`: the store has given that term up. Raft then sends the snapshot, which covers the entry.
    pub fn term(&self, store: &Store, index: Index) -> Result<Option<Term>, Error> {
        self.unless_lost(index, store.term(index))
    }

    fn unless_lost(&self, index: Index, term: Result<Term, Error>) -> Result<Option<Term>, Error> {
        match term {
            Err(Error::Purged { .. }) if index <= self.lost_terms_upto => Ok(None),
            term => term.map(Some),
        }
    }

    /// The first entry that must not be purged.
    pub fn pin(&self) -> Option<Index> {
        (0..self.logs.len())
            .filter_map(|nth| self.pin_of(nth))
            .min()
    }

    fn pin_of(&self, nth: usize) -> Option<Index> {
        let (reader, read) = self.logs[nth].as_ref()?;
        Some(read.map_or(reader.next_index(), |it| it.index))
    }
}

impl Audit<'_> {
    pub fn run(&mut self) -> Audited {
        let (first, last) = (self.store.first_index(), self.mirror.last);
        // Half of the reads are near the end, where the log changes.
        let low = *self
            .rng
            .pick(&[first.0, first.0.max(last.0.saturating_sub(4))]);
        let index = Index(
            self.rng
                .between(low.saturating_sub(1).clamp(1, last.0 + 1), last.0 + 1),
        );
        let bytes = *self.rng.pick(&[0, 100, 700, 4000, usize::MAX]);
        match self.rng.below(10) {
            nth @ (0 | 1) => self.read_on(nth as usize, index, bytes),
            2 | 3 => self.scan_on(index),
            4 => self.read_snapshot(),
            5 => self.misuse(),
            _ if index < first || index > last => self.read_outside(index),
            6 => self.read_cached(index, bytes),
            7 => self.check_range("entries", &self.store.entries(index, bytes)?, index, bytes),
            _ => {
                let entry = self.store.entry(index)?;
                let term = self.readers.term(self.store, index)?;
                demand(
                    term.is_none_or(|term| term == entry.term),
                    format_args!("`term` is wrong for entry {index}"),
                )?;
                self.check_range("entry", &[entry], index, 0)
            }
        }
    }

    /// Leaves readers in the part of the log that the next step may remove.
    pub fn begin_readers(&mut self) -> Audited {
        let first = self.store.first_index();
        self.readers.scan = None;
        self.scan_on(first)?;
        match self.rng.below(6) as usize {
            nth @ (0 | 1) => {
                self.readers.logs[nth] = None;
                self.read_on(nth, first, 0)?;
            }
            // A scan meets a purge only if no reader holds that back.
            _ => self.readers.logs = Default::default(),
        }
        // This makes a small pool close the scan's file.
        for index in (first.0..=self.mirror.last.0).step_by(2) {
            self.readers.term(self.store, Index(index))?;
        }
        self.read_snapshot()
    }

    /// Leaves a reader whose last entry is the one at `index`.
    pub fn leave_reader_after(&mut self, index: Index) -> Audited {
        self.readers.logs[0] = Some((self.store.reader(index)?, None));
        self.read_on(0, index, 0)
    }

    pub fn continue_readers(&mut self) -> Audited {
        let last = self.mirror.last;
        (0..2).try_for_each(|nth| self.read_on(nth, last, 0).and_then(|()| self.scan_on(last)))?;
        self.read_snapshot()
    }

    fn check_range(&self, call: &str, entries: &[Entry], from: Index, max: usize) -> Audited {
        demand(
            !entries.is_empty(),
            format_args!("`{call}` does not return entry {from}"),
        )?;
        for (entry, index) in entries.iter().zip(from.0..) {
            let is_right = entry.index.0 == index && self.mirror.has(entry);
            demand(
                is_right,
                format_args!(
                    "`{call}` returns a {}/{} that is not entry {index} of the log",
                    entry.term, entry.index
                ),
            )?;
        }
        let bytes: usize = entries.iter().map(|it| it.data.len()).sum();
        demand(
            bytes <= max || entries.len() == 1,
            format_args!("`{call}` returns {bytes} bytes, and {max} were asked for"),
        )
    }

    fn read_outside(&self, index: Index) -> Audited {
        let is_refused = |read: Result<(), Error>| match read {
            Err(Error::Purged { .. }) => index <= self.mirror.snapshot.0,
            Err(Error::Unavailable { .. }) => index > self.mirror.last,
            _ => false,
        };
        let (store, (covered, term)) = (self.store, self.mirror.snapshot);
        let beyond = if index > self.mirror.last {
            index.next()
        } else {
            index
        };
        let are_refused = is_refused(store.entries(index, 1).map(drop))
            && is_refused(store.visit(index, |_| ()))
            && is_refused(store.reader(beyond).map(drop))
            && (index == covered || is_refused(store.term(index).map(drop)));
        demand(
            are_refused,
            format_args!(
                "a read of {index}, which is outside the log, does not get the right error"
            ),
        )?;
        demand(
            store.term(covered)? == term,
            "`term` is wrong for the end of the snapshot",
        )
    }

    fn read_cached(&mut self, from: Index, bytes: usize) -> Audited {
        let count = self.rng.below(4);
        let Some(entries) = self.store.cached_entries(from, from + count, bytes) else {
            return Ok(());
        };
        demand(
            entries.len() as u64 <= count,
            "`cached_entries` reads past the end of its range",
        )?;
        if count == 0 {
            return Ok(());
        }
        self.check_range("cached_entries", &entries, from, bytes)
    }

    fn read_on(&mut self, nth: usize, index: Index, bytes: usize) -> Audited {
        let (Some(pin), Some((mut reader, read))) =
            (self.readers.pin_of(nth), self.readers.logs[nth].take())
        else {
            self.readers.logs[nth] = Some((
                self.store.reader(index.max(self.store.first_index()))?,
                None,
            ));
            return Ok(());
        };
        let next = read.map_or(pin, |it| it.index.next());
        let is_gone = pin < self.mirror.start
            || read.is_some_and(|it| self.mirror.log.get(&it.index) != Some(&it));
        let entries = match reader.read(bytes) {
            Err(Error::Purged { .. } | Error::Replaced { .. }) if is_gone => return Ok(()),
            entries => entries?,
        };
        demand(
            !is_gone || (read.is_none() && entries.is_empty()),
            format_args!("a reader goes on at {next}, although its log was replaced"),
        )?;
        if next <= self.mirror.last || !entries.is_empty() {
            self.check_range("LogReader::read", &entries, next, bytes)?;
        }
        if self.rng.below(4) > 0 {
            self.readers.logs[nth] = Some((reader, entries.last().map(Entry::id).or(read)));
        }
        Ok(())
    }

    fn scan_on(&mut self, index: Index) -> Audited {
        let new = || (self.store.scan(index), index, self.mirror.replacements);
        let (mut scan, mut next, replacements) = self.readers.scan.take().unwrap_or_else(new);
        let is_current = replacements == self.mirror.replacements;
        for _ in 0..*self.rng.pick(&[1, 1, 3, 20]) {
            let entry = match scan.read_next() {
                Err(Error::Purged { .. }) if next < self.store.first_index() => return Ok(()),
                entry => entry?.map(|it| it.to_entry()),
            };
            match entry {
                None if next > self.mirror.last => break,
                // A scan may finish a range that has been replaced.
                Some(entry) if !is_current && entry.index == next => {}
                entry => self.check_range("scan", entry.as_slice(), next, 0)?,
            }
            next = next.next();
        }
        if is_current && self.rng.below(8) > 0 {
            self.readers.scan = Some((scan, next, replacements));
        }
        Ok(())
    }

    fn read_snapshot(&mut self) -> Audited {
        let current = self.store.open_snapshot()?;
        let Some(reader) =
            std::mem::replace(&mut self.readers.snapshot, current.clone()).or(current)
        else {
            return Ok(());
        };
        let (index, term, len) = (
            reader.meta().last_index,
            reader.meta().last_term,
            reader.data_len(),
        );
        let offset = self.rng.between(0, len);
        let (piece, (data, _)) = (reader.read(offset)?, snapshot(index, term, len, self.host));
        let is_right = data[offset as usize..].starts_with(&piece)
            && piece.is_empty() == (offset == len)
            && *reader.meta() == meta(index, term, self.host);
        demand(
            is_right,
            format_args!("the snapshot up to {index} is wrong when it is read at {offset}"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_covered_term_may_count_as_purged_and_only_after_a_failed_read() {
        let is_excused = |lost_upto, index, error| {
            let readers = Readers {
                lost_terms_upto: Index(lost_upto),
                ..Readers::default()
            };
            readers.unless_lost(Index(index), Err(error)).is_ok()
        };
        let purged = || Error::Purged { first: Index(9) };
        assert!(is_excused(5, 5, purged()));
        assert!(!is_excused(5, 6, purged()) && !is_excused(0, 1, purged()));
        assert!(!is_excused(5, 5, Error::Poisoned));
    }
}
