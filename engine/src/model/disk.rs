//! A member's directory, as the values that its files hold.

use super::truth::Told;
use crate::entry::{Entry, EntryKind, HardState, SnapshotMeta, fitting};
use crate::error::{Error, Result};
use crate::ids::{Index, Term};
use crate::membership::{Membership, decode_membership};
use crate::raft::LogView;
use crate::raft::history::TermStart;
use crate::repair::memory::Memory;
use crate::repair::protocol::Disk;
use crate::repair::{Doubt, Position, Span};

/// Tells apart the entries that one index can have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Digest(pub u32);

impl Digest {
    pub fn of(entry: &Entry) -> Self {
        Digest(entry.fingerprint() << 8 | entry.term.0 as u32)
    }

    pub fn term(self) -> Term {
        Term(u64::from(self.0 & 0xff))
    }
}

/// A snapshot and the entries after it. The state machine's state is the list of its entries.
#[derive(Clone, Default, Hash)]
pub(super) struct Log {
    pub snapshot: Option<SnapshotMeta>,
    pub snapshot_terms: Vec<TermStart>,
    /// From index 1 on, so with those that the snapshot covers.
    pub digests: Vec<Digest>,
    pub entries: Vec<Entry>,
}

impl Log {
    pub fn covered(&self) -> usize {
        self.digests.len() - self.entries.len()
    }

    pub fn position(&self, index: usize) -> Position {
        let last = self.digests[..index].last().copied().unwrap_or_default();
        Position::new(last.term(), Index(index as u64))
    }

    pub fn end(&self) -> Position {
        self.position(self.digests.len())
    }

    pub fn has(&self, at: Position) -> bool {
        at.index <= self.last_index() && self.position(at.index.0 as usize) == at
    }

    /// The newest membership up to `index`, unless that is the configured one.
    pub fn membership_at(&self, index: Index) -> Option<Membership> {
        let is_change =
            |entry: &&Entry| entry.kind == EntryKind::Membership && entry.index <= index;
        match self.entries.iter().rfind(is_change) {
            Some(change) => decode_membership(&change.data),
            None => {
                Some(self.snapshot.as_ref()?.membership.clone()).filter(|it| !it.voters.is_empty())
            }
        }
    }

    /// Removes the entries from `from` on, and returns them.
    pub fn cut(&mut self, from: Index) -> Vec<Entry> {
        let kept = (from - self.first_index()) as usize;
        self.digests.truncate(from.0 as usize - 1);
        self.entries.split_off(kept)
    }

    pub fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            self.cut(first.index);
            self.digests.extend(entries.iter().map(Digest::of));
            self.entries.extend_from_slice(entries);
        }
    }

    /// Replaces the entries that a snapshot covers. Returns whether those after it were kept.
    pub fn install(&mut self, meta: &SnapshotMeta, state: &[Digest]) -> bool {
        let keeps = self.has(Position::new(meta.last_term, meta.last_index));
        (self.entries).retain(|entry| keeps && entry.index > meta.last_index);
        self.digests = state.to_vec();
        self.digests.extend(self.entries.iter().map(Digest::of));
        self.snapshot = Some(meta.clone());
        keeps
    }

    fn check(&self, index: Index, first: Index) -> Result<()> {
        let last = self.last_index();
        if index > last {
            Err(Error::Unavailable { last })
        } else if index < first {
            let first = self.first_index();
            Err(Error::Purged { first })
        } else {
            Ok(())
        }
    }
}

impl LogView for Log {
    fn first_index(&self) -> Index {
        Index(self.covered() as u64 + 1)
    }

    fn last_index(&self) -> Index {
        Index(self.digests.len() as u64)
    }

    fn term(&self, index: Index) -> Result<Term> {
        if index > Index(0) {
            self.check(index, self.first_index().prev())?;
        }
        Ok(self.position(index.0 as usize).term)
    }

    fn entries(&self, from: Index, max_bytes: usize) -> Result<Vec<Entry>> {
        self.check(from, self.first_index())?;
        let skipped = (from - self.first_index()) as usize;
        Ok(fitting(self.entries[skipped..].iter(), max_bytes))
    }
}

/// A record in a file that was set aside.
#[derive(Clone, Hash)]
pub(super) struct Record {
    pub entry: Entry,
    pub prev_term: Term,
    /// Otherwise only its index and its term can be read.
    pub is_intact: bool,
}

/// What is durable.
#[derive(Clone, Default, Hash)]
pub(super) struct Files {
    pub hard_state: HardState,
    pub log: Log,
    /// The file `member`.
    pub memory: Option<Memory>,
    /// What the member had been told when it wrote that file.
    pub told: Told,
    pub aside: Vec<Record>,
}

impl Files {
    pub fn records_aside(&self) -> impl Iterator<Item = &Entry> {
        let intact = self.aside.iter().filter(|record| record.is_intact);
        intact.map(|record| &record.entry)
    }

    /// The entries in the snapshot, the log and the files set aside, with their indexes.
    pub fn copies(&self) -> impl Iterator<Item = (usize, Digest)> {
        let aside = (self.records_aside()).map(|entry| (entry.index.0 as usize, Digest::of(entry)));
        (1..).zip(self.log.digests.iter().copied()).chain(aside)
    }

    pub fn has_copy(&self, index: usize, digest: Digest) -> bool {
        self.copies().any(|copy| copy == (index, digest))
    }
}

impl Disk for Files {
    fn snapshot_end(&self) -> Position {
        self.log.position(self.log.covered())
    }

    fn snapshot_terms(&self) -> Vec<TermStart> {
        self.log.snapshot_terms.clone()
    }

    fn saved_doubt(&self) -> Option<Doubt> {
        self.memory.as_ref()?.doubt
    }

    fn spans_aside(&self) -> Vec<Span> {
        let span = |record: &Record| Span {
            term: record.entry.term,
            first: record.entry.index,
            last: record.entry.index,
            is_intact: record.is_intact,
            prev_term: Some(record.prev_term),
        };
        self.aside.iter().map(span).collect()
    }

    fn terms_aside(&self) -> Vec<TermStart> {
        self.records_aside()
            .filter_map(|it| TermStart::of_blank(it.into()))
            .collect()
    }

    fn entries_aside(&self, first: Position) -> Result<Vec<Entry>> {
        let mut entries = self.records_aside();
        let found = entries.find(|entry| Position::of(entry) == first);
        Ok(Vec::from_iter(found.cloned()))
    }
}
