//! The checkers' model of one node's store: what recovery must find in it, and what it may find.
//! `apply` updates it with each event of the store, and `recovered` after each open.
//!
//! The *hard state* is the term and vote. An *install* stores a leader's snapshot, and discards the
//! log unless the log contains the snapshot's last entry.

use std::collections::BTreeSet;

use afterimage_host::repair::Position;
use afterimage_host::{EntryId, Event, HardState, Index, SnapshotMeta, Term};

use super::span::Span;
use crate::model::trace::Contents;

/// What one store has promised. Batches reach the disk in the order in which they were submitted.
/// So recovery may find a prefix of the current log, or of the log as it was before a truncation
/// that is not durable yet, and nothing else.
#[derive(Debug, Clone, Default, Hash)]
pub struct StoreModel {
    /// The newest log, durable or not. A `Span` is a deque addressed by log index. Old entries are
    /// dropped from its front (`set_snapshot`), so it may begin later than the store's log.
    log: Span<EntryId>,
    /// Suffixes whose truncation is not durable, oldest first.
    replaced: Vec<Replaced>,
    /// Entries of `log` up to here were acknowledged as durable.
    durable: Index,
    /// The last hard state acknowledged as durable.
    hard_state: HardState,
    /// All hard states that the store was ever given; `None` until the store was first seen.
    hard_states: Option<BTreeSet<HardState>>,
    snapshot: Option<Snapshot>,
    /// Each snapshot that the store was given: its last index and term, and a CRC of its data.
    /// Empty in a cluster, where the nodes' snapshots are compared with each other instead.
    snapshots_given: BTreeSet<(Index, Term, u32)>,
    /// Entries below this index were discarded by an install, and must not reappear.
    discarded_below: Index,
    /// Where the log may restart if a crash interrupts an install that discards it. The install
    /// announces this index with `TruncateRequested`. So does a plain truncation: `discarded_by`
    /// tells the two apart. Cleared by the next append, finished install or open.
    discarding: Option<Index>,
}

/// A suffix that recovery may still bring back.
#[derive(Debug, Clone, Hash)]
struct Replaced {
    from: Index,
    suffix: Vec<EntryId>,
}

/// The newest durable snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Snapshot {
    pub last_index: Index,
    pub last_term: Term,
    /// CRC of the data, once it was read back.
    pub crc: Option<u32>,
}

impl StoreModel {
    pub fn last_index(&self) -> Index {
        self.log.last()
    }

    /// The index up to which everything was acknowledged as durable, in the log or by the snapshot.
    /// The end of the log, or of the snapshot if that is further.
    pub fn last_position(&self) -> Position {
        let index = self.last_index().max(self.snapshot_index());
        Position::new(self.term(index).unwrap_or_default(), index)
    }

    pub fn durable_index(&self) -> Index {
        self.durable.max(self.snapshot_index())
    }

    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Whether this hard state was ever submitted. True if nothing is known of the store yet.
    pub fn was_given(&self, hard_state: HardState) -> bool {
        let given = self.hard_states.as_ref();
        given.is_none_or(|given| given.contains(&hard_state))
    }

    pub fn snapshot(&self) -> Option<Snapshot> {
        self.snapshot
    }

    pub(crate) fn give_snapshot(&mut self, last_index: Index, last_term: Term, crc: u32) {
        self.snapshots_given.insert((last_index, last_term, crc));
    }

    /// Whether this (last index, last term, CRC) is in `snapshots_given`. True if that is empty.
    pub fn was_given_snapshot(&self, snapshot: (Index, Term, u32)) -> bool {
        self.snapshots_given.is_empty() || self.snapshots_given.contains(&snapshot)
    }

    /// The snapshot's last index, or 0.
    pub fn snapshot_index(&self) -> Index {
        self.snapshot.map_or(Index(0), |s| s.last_index)
    }

    pub fn discarded_below(&self) -> Index {
        self.discarded_below
    }

    pub fn entry(&self, index: Index) -> Option<EntryId> {
        self.log.get(index).copied()
    }

    /// Whether a reader may be given this entry. The model drops entries when an install announces
    /// that it will discard them, but they stay readable until the install ends.
    pub fn may_be_read(&self, entry: EntryId) -> bool {
        let is_forgotten = entry.index < self.log.first();
        let is_being_discarded = || {
            let last = self.replaced.last().filter(|_| self.discarding.is_some());
            last.is_some_and(|replaced| replaced.suffix.contains(&entry))
        };
        is_forgotten || self.entry(entry.index) == Some(entry) || is_being_discarded()
    }

    /// The term at `index`, if it is known: the term of an entry or of the snapshot's end, or 0
    /// before the first entry.
    pub fn term(&self, index: Index) -> Option<Term> {
        if index == Index(0) {
            return Some(Term(0));
        }
        match self.entry(index) {
            Some(entry) => Some(entry.term),
            None => self
                .snapshot
                .filter(|s| s.last_index == index)
                .map(|s| s.last_term),
        }
    }

    /// Every log of which recovery may find a prefix, newest first.
    pub fn possible_logs(&self) -> Vec<Span<EntryId>> {
        let mut log = self.log.clone();
        let mut logs = vec![log.clone()];
        for replaced in self.replaced.iter().rev() {
            log.cut_from(replaced.from);
            for &entry in &replaced.suffix {
                log.push(entry);
            }
            logs.push(log.clone());
        }
        logs
    }

    /// Whether recovery found a snapshot whose install discarded the log, but was interrupted
    /// before it reported that. Such a snapshot is newer than the acknowledged one, ends just
    /// before the announced truncation, and does not match the log.
    pub fn discarded_by(&self, contents: &Contents) -> bool {
        contents.snapshot.is_some_and(|(last_index, last_term, _)| {
            last_index > self.snapshot_index()
                && self.discarding == Some(last_index.next())
                && self.term(last_index) != Some(last_term)
        })
    }

    /// Applies an event of a store that is up.
    pub fn apply(&mut self, event: &Event) {
        match event {
            Event::Appended { entries } => self.append(entries),
            Event::TruncateRequested { from } => {
                self.discarding = Some(*from);
                self.truncate(*from);
            }
            Event::Durable { index } => self.acknowledge(*index),
            Event::Truncated { from } => self.acknowledge_truncation(*from),
            Event::HardStateSubmitted { hard_state } => self.give_hard_state(*hard_state),
            Event::HardStateDurable { hard_state } => {
                self.give_hard_state(*hard_state);
                self.hard_state = *hard_state;
            }
            Event::SnapshotSaved { meta } => self.set_snapshot(meta),
            Event::SnapshotInstalled { meta, kept_suffix } => {
                self.discarding = None;
                self.set_snapshot(meta);
                // Even with `kept_suffix`, the log may end before the snapshot does.
                if !kept_suffix || self.log.last() < meta.last_index {
                    self.log = Span::starting_at(meta.last_index.next());
                    self.replaced.clear();
                    self.durable = meta.last_index;
                    self.discarded_below = meta.last_index.next();
                }
            }
            _ => {}
        }
    }

    /// Resets the model to the contents that recovery found, all of which now count as durable.
    pub fn recovered(&mut self, contents: &Contents) {
        let first = contents.first_index.max(Index(1));
        if self.discarded_by(contents) {
            self.log = Span::starting_at(first);
            self.discarded_below = first;
        } else {
            // Entries below `first` may come back with segments whose removal was not durable, so
            // the model keeps them to compare with.
            self.log.cut_from(first);
            // A `Span` can't have a gap: start anew if the kept entries end too early.
            if self.log.last().next() != first {
                self.log = Span::starting_at(first);
            }
        }
        for &entry in &contents.entries {
            self.log.push(entry);
        }
        self.replaced.clear();
        self.discarding = None;
        self.durable = self.log.last();
        let given = self.hard_states.get_or_insert_default();
        given.extend([HardState::default(), contents.hard_state]);
        self.hard_state = contents.hard_state;
        self.snapshot = contents
            .snapshot
            .map(|(last_index, last_term, crc)| Snapshot {
                last_index,
                last_term,
                crc: Some(crc),
            });
    }

    /// Forgets what was promised, after a loss that the store has rightly reported.
    pub fn restart(&mut self, contents: &Contents) {
        let snapshots_given = std::mem::take(&mut self.snapshots_given);
        *self = StoreModel {
            snapshots_given,
            ..StoreModel::default()
        };
        self.recovered(contents);
    }

    fn give_hard_state(&mut self, hard_state: HardState) {
        self.hard_states.get_or_insert_default().insert(hard_state);
    }

    fn append(&mut self, entries: &[EntryId]) {
        let Some(first) = entries.first() else { return };
        // Nothing is appended during an install. So an install that was announced has failed, and
        // must have left nothing that could still discard these entries.
        self.discarding = None;
        self.truncate(first.index);
        for &entry in entries {
            self.log.push(entry);
        }
    }

    fn truncate(&mut self, from: Index) {
        if from > self.log.last() {
            return;
        }
        let suffix = self.log.cut_from(from);
        self.replaced.push(Replaced { from, suffix });
        self.durable = self.durable.min(from.prev());
    }

    fn acknowledge(&mut self, index: Index) {
        // The acknowledgement is about the log as it is now. If it reaches past the start of a
        // truncation, that truncation and all earlier ones are durable as well.
        let index = index.min(self.log.last());
        if let Some(newest) = self.replaced.iter().rposition(|r| r.from <= index) {
            self.replaced.drain(..=newest);
        }
        self.durable = self.durable.max(index);
    }

    fn acknowledge_truncation(&mut self, from: Index) {
        if let Some(done) = self.replaced.iter().position(|r| r.from == from) {
            self.replaced.drain(..=done);
        }
    }

    fn set_snapshot(&mut self, meta: &SnapshotMeta) {
        let previous = self.snapshot_index();
        // Old segments may come back until their removal is durable, so the entries since the
        // previous snapshot are kept to compare with.
        self.log.forget_below(previous);
        self.snapshot = Some(Snapshot {
            last_index: meta.last_index,
            last_term: meta.last_term,
            crc: None,
        });
    }
}
