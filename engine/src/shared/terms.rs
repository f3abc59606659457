//! The term of each entry of the log, in memory, for a node that must not wait for the disk.

use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::ids::{Index, Term};
use crate::raft::LogView;

/// The first index of each term, in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct Terms(Vec<(Index, Term)>);

impl Terms {
    /// Searches the log from its end. The entries up to `covered` are in the snapshot, so damage
    /// among them must not fail an open: they count as purged, and the scrub reports it.
    pub fn read(log: &dyn LogView, covered: Index) -> Result<Self> {
        let (mut starts, mut last) = (Vec::new(), log.last_index());
        while last >= log.first_index() {
            let floor = if last > covered {
                covered.next()
            } else {
                log.first_index()
            };
            let start = match start_of_term(log, floor, last) {
                Err(error) if error.is_damage() && last <= covered => break,
                start => start?,
            };
            last = start.0.prev();
            starts.push(start);
        }
        starts.reverse();
        Ok(Terms(starts))
    }

    /// `index` must be in the log.
    pub fn get(&self, index: Index) -> Result<Term> {
        let count = self.0.partition_point(|(start, _)| *start <= index);
        let first = self.0.first().map_or(index.next(), |(start, _)| *start);
        let found = self.0[..count].last().map(|(_, term)| *term);
        found.ok_or(Error::Purged { first })
    }

    pub fn extend(&mut self, entries: &[Entry]) {
        for entry in entries {
            if self.0.last().is_none_or(|(_, term)| *term != entry.term) {
                self.0.push((entry.index, entry.term));
            }
        }
    }

    /// Forgets the entries from `from` on.
    pub fn cut(&mut self, from: Index) {
        self.0.retain(|(start, _)| *start < from);
    }

    /// Forgets the terms that end before `first`.
    pub fn purge(&mut self, first: Index) {
        let begun = self.0.partition_point(|(start, _)| *start <= first);
        self.0.drain(..begun.saturating_sub(1));
    }
}

/// The first entry from `low` on that has the term of `high`.
fn start_of_term(log: &dyn LogView, mut low: Index, mut high: Index) -> Result<(Index, Term)> {
    let term = log.term(high)?;
    // Most logs have one term.
    let mut probe = low;
    while low < high {
        if log.term(probe)? == term {
            high = probe;
        } else {
            low = probe.next();
        }
        probe = low + (high - low) / 2;
    }
    Ok((high, term))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::error::Corruption;

    /// The terms of the entries from 1 on. 0 stands for a damaged one.
    struct Log(Vec<u64>);

    impl LogView for Log {
        fn first_index(&self) -> Index {
            Index(1)
        }
        fn last_index(&self) -> Index {
            Index(self.0.len() as u64)
        }
        fn term(&self, index: Index) -> Result<Term> {
            match self.0[index.0 as usize - 1] {
                0 => Err(Error::Corrupt {
                    path: "log".into(),
                    offset: 0,
                    what: Corruption::DurableRecord,
                }),
                term => Ok(Term(term)),
            }
        }
        fn entries(&self, _: Index, _: usize) -> Result<Vec<Entry>> {
            unreachable!()
        }
    }

    proptest! {
        #[test]
        fn the_table_follows_the_log(
            mut log in prop::collection::vec(1..6u64, 20),
            covered in 0..=20u64,
            kept in 0..=20usize,
            first in 1..20u64,
        ) {
            log.sort_unstable();
            let mut terms = Terms::read(&Log(log.clone()), Index(covered)).unwrap();
            log.truncate(kept);
            terms.cut(Index(kept as u64 + 1));
            for term in [5, 5, 7] {
                log.push(term);
                terms.extend(&[Entry::command(Index(log.len() as u64), Term(term), [])]);
            }
            terms.purge(Index(first));
            for (index, term) in (1..).zip(log).filter(|(index, _)| *index >= first) {
                prop_assert_eq!(terms.get(Index(index)).unwrap(), Term(term));
            }
        }
    }

    #[test]
    fn only_damage_that_the_snapshot_covers_is_passed_over() {
        let log = Log(vec![0, 1, 2]);
        assert!(Terms::read(&log, Index(0)).is_err());
        let terms = Terms::read(&log, Index(2)).unwrap();
        assert!(matches!(terms.get(Index(1)), Err(Error::Purged { .. })));
        assert_eq!(terms.get(Index(3)).unwrap(), Term(2));
    }
}
