//! What a running store must show its readers, and which batch each ticket stands for.

use std::collections::{BTreeMap, VecDeque};

use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Store, Ticket};
use afterimage_engine::{Entry, EntryId, Event, HardState, Index, Term};
use afterimage_sim::check::StoreModel;
use afterimage_sim::report::Finding;
use afterimage_sim::trace::Contents;
use afterimage_sim::verdict::RuleId;

/// Unlike the checkers' model, this keeps the entries that a snapshot covers, and is exact during an
/// install.
#[derive(Default)]
pub(crate) struct Mirror {
    pub log: BTreeMap<Index, EntryId>,
    /// Where the log began at the open, or after the last install that discarded it.
    pub start: Index,
    pub last: Index,
    pub snapshot: (Index, Term),
    /// How often entries were truncated or discarded.
    pub replacements: u64,
    hard_state: HardState,
    /// For each batch that is not persisted, the end of the log and the hard state that it covers.
    batches: VecDeque<(Ticket, Index, HardState)>,
}

impl Mirror {
    pub fn new(contents: &Contents) -> Self {
        Mirror {
            log: contents.entries.iter().map(|it| (it.index, *it)).collect(),
            start: contents.first_index,
            last: contents.last_index,
            snapshot: contents
                .snapshot
                .map_or_else(Default::default, |(index, term, _)| (index, term)),
            hard_state: contents.hard_state,
            ..Mirror::default()
        }
    }

    /// The mirror of another process on the same files, whose log ends at `last`.
    pub fn reopened(&self, last: Index) -> Self {
        let log = self
            .log
            .range(..=last)
            .map(|(index, entry)| (*index, *entry))
            .collect();
        Mirror {
            log,
            last,
            snapshot: self.snapshot,
            ..Mirror::default()
        }
    }

    pub fn apply(&mut self, event: &Event) {
        match event {
            Event::Appended { entries } => {
                for entry in entries {
                    self.truncate(entry.index);
                    self.log.insert(entry.index, *entry);
                    self.last = entry.index;
                }
            }
            Event::HardStateSubmitted { hard_state } => self.hard_state = *hard_state,
            Event::SnapshotSaved { meta } | Event::SnapshotInstalled { meta, .. } => {
                self.snapshot = (meta.last_index, meta.last_term);
                if self
                    .log
                    .get(&meta.last_index)
                    .is_none_or(|it| it.term != meta.last_term)
                {
                    self.log.clear();
                    self.replacements += 1;
                    (self.start, self.last) = (meta.last_index.next(), meta.last_index);
                }
            }
            _ => {}
        }
    }

    pub fn truncate(&mut self, from: Index) {
        if from <= self.last {
            self.log.split_off(&from);
            self.last = from.prev();
            self.replacements += 1;
            for (_, last, _) in &mut self.batches {
                *last = self.last.min(*last);
            }
        }
    }

    pub fn submit(&mut self, ticket: Ticket) {
        self.batches.push_back((ticket, self.last, self.hard_state));
    }

    pub fn has(&self, entry: &Entry) -> bool {
        self.log.get(&entry.index) == Some(&entry.id())
    }

    /// The checkers follow the store's events, and a host follows its methods. So the methods must
    /// promise no more than the events.
    pub fn check(&mut self, store: &Store, acked: &StoreModel) -> Option<Finding> {
        let problem = self.compare(store, acked).err()?;
        Some(Finding::new(RuleId::StoreStatus, problem))
    }

    fn compare(&mut self, store: &Store, acked: &StoreModel) -> Result<(), String> {
        let (status, persisted) = (store.status(), store.persisted());
        while let Some((ticket, last, hard_state)) =
            self.batches.pop_front_if(|it| it.0 <= persisted)
        {
            if acked.durable_index() < last || acked.hard_state() < hard_state {
                return Err(format!(
                    "batch {ticket} counts as persisted before it is durable"
                ));
            }
        }
        let (durable, last) = (store.durable_index(), store.last_index());
        if durable > acked.durable_index() || durable != status.durable_index {
            return Err(format!(
                "the durable index is {durable} instead of {}",
                acked.durable_index()
            ));
        }
        if last != self.last {
            return Err(format!("the log ends at {last} instead of {}", self.last));
        }
        if store.hard_state() != self.hard_state {
            return Err("the hard state is not the one that was submitted last".to_owned());
        }
        Ok(())
    }
}
