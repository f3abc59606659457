//! Rebuilds a node's log from the events in a trace. It has the entries' terms, but no payloads.

use std::collections::BTreeMap;

use afterimage_engine::{EntryId, Event, Index, Term};

use crate::trace::TraceEvent;
use crate::trace::names::EntryName;

/// The contents of a node's log at one moment.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub entries: BTreeMap<Index, Term>,
    /// The last entry that the snapshot covers.
    pub snapshot: Option<EntryName>,
}

impl Log {
    /// The last entry, or the snapshot's if that is later. Term and index are 0 without either.
    pub fn last(&self) -> EntryName {
        let covered = self.snapshot.unwrap_or_default();
        match self.entries.last_key_value() {
            Some((&index, &term)) if index >= covered.index => name(term, index),
            _ => covered,
        }
    }

    pub fn entry(&self, index: Index) -> Option<EntryName> {
        Some(name(*self.entries.get(&index)?, index))
    }

    pub fn has(&self, entry: EntryName) -> bool {
        self.entry(entry.index) == Some(entry)
    }

    pub fn entries_after(&self, index: Index) -> impl Iterator<Item = EntryName> {
        let later = self.entries.range(index.next()..);
        later.map(|(index, term)| name(*term, *index))
    }

    /// Applies the next event of the log's node.
    pub fn follow(&mut self, event: &TraceEvent) {
        match event {
            TraceEvent::Engine(Event::Appended { entries }) => self.append(entries),
            TraceEvent::Engine(Event::TruncateRequested { from }) => {
                self.entries.split_off(from);
            }
            TraceEvent::Engine(Event::SnapshotSaved { meta }) => {
                self.snapshot = Some(name(meta.last_term, meta.last_index));
            }
            TraceEvent::Engine(Event::SnapshotInstalled { meta, kept_suffix }) => {
                self.snapshot = Some(name(meta.last_term, meta.last_index));
                if !kept_suffix {
                    self.entries.clear();
                }
            }
            TraceEvent::Up(contents) => {
                self.snapshot = contents.snapshot.map(|(index, term, _)| name(term, index));
                self.entries.clear();
                self.append(&contents.entries);
            }
            _ => {}
        }
    }

    fn append(&mut self, entries: &[EntryId]) {
        if let Some(first) = entries.first() {
            self.entries.split_off(&first.index);
        }
        self.entries
            .extend(entries.iter().map(|e| (e.index, e.term)));
    }
}

fn name(term: Term, index: Index) -> EntryName {
    EntryName { term, index }
}
