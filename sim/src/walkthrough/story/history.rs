//! Read-only queries over the trace of a run, such as which events a node had, or what its log
//! held. The other files of `story` use them to find the events that explain a failure.

use std::collections::BTreeMap;
use std::ops::Range;

use afterimage_engine::{EntryId, Event, Index, NodeId, Term};

use crate::disk::{OpKind, OpOutcome, OpRecord};
use crate::member::Claim;
use crate::trace::names::EntryName;
use crate::trace::{Contents, TraceEvent};
use crate::walkthrough::{About, TraceLine};

/// The events of a run. An event is given by its index in the run, called `at`; `what` is the event
/// itself.
pub(super) struct History<'a> {
    events: &'a [TraceLine],
    /// The events of each node.
    by_node: BTreeMap<NodeId, Vec<usize>>,
    /// The event in which each message was sent, by the message's number.
    sent: BTreeMap<u64, usize>,
}

/// Events in their order, each with its index in the run.
pub(super) trait Events<T>: DoubleEndedIterator<Item = (usize, T)> + Sized {
    /// The index of the first event for which `fits` is true.
    fn first_that(mut self, fits: impl Fn(T) -> bool) -> Option<usize> {
        self.find_map(|(at, what)| fits(what).then_some(at))
    }

    /// The index of the last such event.
    fn last_that(self, fits: impl Fn(T) -> bool) -> Option<usize> {
        self.rev().first_that(fits)
    }
}

impl<T, I: DoubleEndedIterator<Item = (usize, T)>> Events<T> for I {}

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
        let last = self
            .entries
            .last_key_value()
            .map(|(index, term)| name(*term, *index));
        let covered = self.snapshot.unwrap_or_default();
        last.filter(|last| last.index >= covered.index)
            .unwrap_or(covered)
    }

    pub fn entry(&self, index: Index) -> Option<EntryName> {
        Some(name(*self.entries.get(&index)?, index))
    }

    /// Applies the next event of the log's node.
    pub fn follow(&mut self, what: &TraceEvent) {
        match what {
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
            TraceEvent::Up(contents) => *self = Log::read(contents),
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

    fn read(contents: &Contents) -> Log {
        let mut log = Log {
            snapshot: contents.snapshot.map(|(index, term, _)| name(term, index)),
            ..Log::default()
        };
        log.append(&contents.entries);
        log
    }
}

fn name(term: Term, index: Index) -> EntryName {
    EntryName { term, index }
}

impl<'a> History<'a> {
    pub fn new(events: &'a [TraceLine]) -> Self {
        let mut history = History {
            events,
            by_node: BTreeMap::new(),
            sent: BTreeMap::new(),
        };
        for (at, event) in events.iter().enumerate() {
            if let Some(node) = event.record.node {
                history.by_node.entry(node).or_default().push(at);
            }
            if let (TraceEvent::Sent(_), Some(number)) = (&event.record.what, event.message()) {
                history.sent.insert(number, at);
            }
        }
        history
    }

    pub fn what(&self, at: usize) -> &'a TraceEvent {
        &self.events[at].record.what
    }

    /// The event's line in the trace.
    pub fn text(&self, at: usize) -> &'a str {
        &self.events[at].text
    }

    pub fn node(&self, at: usize) -> Option<NodeId> {
        self.events[at].record.node
    }

    /// Whether the event happened on a copy of a disk, on which recovery was tried again.
    pub fn is_on_copy(&self, at: usize) -> bool {
        self.events[at].about == Some(About::Copy)
    }

    pub fn answered_by(&self, at: usize) -> Option<NodeId> {
        self.events[at].answered_by()
    }

    pub fn time_us(&self, at: usize) -> u64 {
        self.events[at].record.time_us
    }

    /// Milliseconds from one event to another.
    pub fn ms_between(&self, from: usize, to: usize) -> u64 {
        self.time_us(to)
            .saturating_sub(self.time_us(from))
            .div_ceil(1000)
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.by_node.keys().copied()
    }

    /// The events in this part of the run.
    pub fn events(&self, range: Range<usize>) -> impl Events<&'a TraceEvent> {
        let events = self.events;
        (range.start..range.end.min(events.len())).map(|at| (at, &events[at].record.what))
    }

    /// The events of one node in this part of the run.
    pub fn events_of(&self, node: NodeId, range: Range<usize>) -> impl Events<&'a TraceEvent> {
        let events = self.events;
        let places = self.by_node.get(&node).map_or(&[][..], Vec::as_slice);
        let begin = places.partition_point(|at| *at < range.start);
        let end = places.partition_point(|at| *at < range.end).max(begin);
        (places[begin..end].iter()).map(move |at| (*at, &events[*at].record.what))
    }

    /// The node's last event before `before` for which `pick` is `Some`: its index, and that value.
    pub fn latest<T>(
        &self,
        node: NodeId,
        before: usize,
        pick: impl Fn(&'a TraceEvent) -> Option<T>,
    ) -> Option<(usize, T)> {
        let mut newest_first = self.events_of(node, 0..before).rev();
        newest_first.find_map(|(at, what)| Some((at, pick(what)?)))
    }

    /// The file operations of one node in this part of the run.
    pub fn operations(&self, node: NodeId, range: Range<usize>) -> impl Events<&'a OpRecord> {
        self.events_of(node, range)
            .filter_map(|(at, what)| match what {
                TraceEvent::Disk(op) => Some((at, op)),
                _ => None,
            })
    }

    /// The event in which the message of event `at` was sent, if that event is about one.
    pub fn sent(&self, at: usize) -> Option<usize> {
        self.sent.get(&self.events[at].message()?).copied()
    }

    /// The node's log right before the event `before`.
    pub fn log(&self, node: NodeId, before: usize) -> Log {
        let mut log = Log::default();
        for (_, what) in self.events_of(node, 0..before) {
            log.follow(what);
        }
        log
    }

    /// The last election that a node won before the event `before`, and its term.
    pub fn elected(&self, node: NodeId, before: usize) -> Option<(usize, Term)> {
        self.latest(node, before, TraceEvent::leads)
    }

    /// The first event that appends this entry at `node`; with `None`, at any node.
    pub fn appended(&self, entry: EntryName, node: Option<NodeId>) -> Option<usize> {
        let is_it = |e: &EntryId| name(e.term, e.index) == entry;
        let holds = |what: &TraceEvent| match what {
            TraceEvent::Engine(Event::Appended { entries }) => entries.iter().any(is_it),
            _ => false,
        };
        match node {
            Some(node) => self.events_of(node, 0..usize::MAX).first_that(holds),
            None => self.events(0..usize::MAX).first_that(holds),
        }
    }

    /// The event in which an entry became durable at a node, if that was before `before`.
    pub fn durable_at(&self, entry: EntryName, node: NodeId, before: usize) -> Option<usize> {
        let appended = self.appended(entry, Some(node))?;
        let covers = |what: &TraceEvent| match what {
            TraceEvent::Engine(Event::Durable { index }) => *index >= entry.index,
            TraceEvent::Up(contents) => (contents.entries.iter())
                .any(|found| (found.term, found.index) == (entry.term, entry.index)),
            _ => false,
        };
        (self.events_of(node, appended..before)).first_that(covers)
    }

    /// The nodes at which an entry became durable before the event `before`.
    pub fn disks_with(&self, entry: EntryName, before: usize) -> Vec<NodeId> {
        let has_it = |node: &NodeId| self.durable_at(entry, *node, before).is_some();
        self.nodes().filter(has_it).collect()
    }

    /// The votes of this term that reach a candidate, each with its voter.
    pub fn votes_for(&self, node: NodeId, term: Term, range: Range<usize>) -> impl Events<NodeId> {
        let vote = Claim::Votes(term, node);
        self.events_of(node, range)
            .filter_map(move |(at, what)| match what {
                TraceEvent::Delivered { from, claim, .. } if *claim == vote => Some((at, *from)),
                _ => None,
            })
    }
}

/// Whether the event commits the entry with this index, or a later one.
pub(super) fn commits(what: &TraceEvent, entry: Index) -> bool {
    matches!(what, TraceEvent::Engine(Event::Committed { index, .. }) if *index >= entry)
}

/// Whether this is a successful sync of the file.
pub(super) fn syncs(op: &OpRecord, file: u64) -> bool {
    let this = op.kind == OpKind::Sync && op.file == Some(file) || op.kind == OpKind::SyncAll;
    this && op.outcome == OpOutcome::Ok
}
