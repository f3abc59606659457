//! Rebuilds a node's log from the events in a trace. It has the entries' terms, but no payloads.

use std::collections::BTreeMap;
use std::fmt;

use afterimage_host::{EntryId, Event, HardState, Index, Term};

use crate::model::trace::names::{EntryName, entry_names};
use crate::model::trace::shown::Shown;
use crate::model::trace::{Contents, TraceEvent};

/// The contents of a node's log at one moment.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub entries: BTreeMap<Index, Term>,
    /// The last entry that the snapshot covers.
    pub snapshot: Option<EntryName>,
    /// The node has reported the entries up to this index as durable.
    pub durable: Index,
    /// As last reported durable.
    hard_state: HardState,
    /// Earlier entries are purged. `entries` still has them, for their terms.
    first: Index,
}

impl fmt::Display for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(snapshot) = self.snapshot {
            write!(f, "snapshot {snapshot}, ")?;
        }
        let entries = entry_names(
            self.entries
                .range(self.first..)
                .map(|(index, term)| (*term, *index)),
        );
        let entries = if entries.is_empty() {
            "empty"
        } else {
            &entries
        };
        write!(f, "log {entries}, stored {}", Shown(&self.hard_state))
    }
}

impl Log {
    pub fn of(contents: &Contents) -> Log {
        Log {
            entries: contents
                .entries
                .iter()
                .map(|entry| (entry.index, entry.term))
                .collect(),
            snapshot: contents.snapshot.map(|(index, term, _)| name(term, index)),
            durable: contents.last_index,
            hard_state: contents.hard_state,
            first: contents.first_index,
        }
    }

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

    /// `2/7`, or `entry 7` if its term is unknown.
    pub fn position(&self, index: Index) -> String {
        let known = self
            .entry(index)
            .or(self.snapshot.filter(|last| last.index == index));
        known.map_or_else(|| format!("entry {index}"), |entry| entry.to_string())
    }

    /// Applies the next event of the log's node.
    pub fn follow(&mut self, event: &TraceEvent) {
        match event {
            TraceEvent::Engine(Event::Appended { entries }) => self.append(entries),
            TraceEvent::Engine(Event::TruncateRequested { from }) => self.truncate(*from),
            TraceEvent::Engine(Event::Durable { index }) => self.durable = *index,
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => {
                self.hard_state = *hard_state;
            }
            TraceEvent::Engine(Event::Purged { first, .. }) => self.first = *first,
            TraceEvent::Engine(Event::SnapshotSaved { meta }) => {
                self.snapshot = Some(name(meta.last_term, meta.last_index));
            }
            TraceEvent::Engine(Event::SnapshotInstalled { meta, kept_suffix }) => {
                self.snapshot = Some(name(meta.last_term, meta.last_index));
                if !kept_suffix {
                    self.entries.clear();
                    self.durable = meta.last_index;
                }
            }
            TraceEvent::Up(contents) => *self = Log::of(contents),
            _ => {}
        }
    }

    fn truncate(&mut self, from: Index) {
        self.entries.split_off(&from);
        self.durable = self.durable.min(Index(from.0.saturating_sub(1)));
    }

    fn append(&mut self, entries: &[EntryId]) {
        if let Some(first) = entries.first() {
            self.truncate(first.index);
        }
        self.entries
            .extend(entries.iter().map(|e| (e.index, e.term)));
    }
}

fn name(term: Term, index: Index) -> EntryName {
    EntryName { term, index }
}
