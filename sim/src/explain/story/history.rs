//! Read-only queries over the trace of a run, such as which events a node had, or what its log
//! held. The other files of `story` use them to find the events that explain a failure.

use std::collections::BTreeMap;
use std::ops::Range;

use afterimage_host::{Event, Index, NodeId, Term};

use super::log::Log;
use crate::check::DiskDamage;
use crate::disk::{CrashReport, OpKind, OpOutcome, OpRecord};
use crate::model::Plan;
use crate::model::kv::{Answer, Operation, answered_value};
use crate::model::member::{Claim, Reply};
use crate::model::step_note::StepNote;
use crate::model::trace::names::EntryName;
use crate::model::trace::{Contents, TraceEvent};
use crate::model::walkthrough::Insight;
use crate::model::walkthrough::events::{About, TraceLine, Walkthrough};

/// The position of an event in the run.
pub(super) type EventIndex = usize;
/// Identifies a file, like an inode number: a rename does not change it.
pub(super) type FileNumber = u64;

/// The events of a failed run.
pub(super) struct History<'a> {
    /// The event that violated an invariant.
    pub failed_at: EventIndex,
    pub plan: &'a Plan,
    pub insight: &'a Insight,
    pub step_notes: &'a BTreeMap<EventIndex, StepNote>,
    pub walkthrough: &'a Walkthrough,
    events: &'a [TraceLine],
    /// See `Walkthrough::whole_from`.
    whole_from: EventIndex,
    by_node: BTreeMap<NodeId, Vec<EventIndex>>,
    /// The event in which each message was sent, by the message's number.
    sent: BTreeMap<u64, EventIndex>,
}

/// Events in their order, each with its index in the run.
pub(super) trait Events<T>: DoubleEndedIterator<Item = (EventIndex, T)> + Sized {
    /// The index of the first event for which `fits` is true.
    fn first_that(mut self, fits: impl Fn(T) -> bool) -> Option<EventIndex> {
        self.find_map(|(at, event)| fits(event).then_some(at))
    }

    fn last_that(self, fits: impl Fn(T) -> bool) -> Option<EventIndex> {
        self.rev().first_that(fits)
    }

    /// Like `filter_map`, but each value keeps the index of its event.
    fn pick<U>(self, value: impl Fn(T) -> Option<U>) -> impl Events<U> {
        self.filter_map(move |(at, event)| Some((at, value(event)?)))
    }
}

impl<T, I: DoubleEndedIterator<Item = (EventIndex, T)>> Events<T> for I {}

/// A message that has reached a node.
pub(super) struct Received {
    pub from: NodeId,
    pub claim: Claim,
}

/// A put or a get of a client that has succeeded.
pub(super) struct Request {
    pub client: u64,
    pub key: u32,
    pub is_put: bool,
    /// What it wrote or read. `None`: a key that was never written.
    pub value: Option<u64>,
    /// The log index of that value; 0 if the state machine has no versions.
    pub version: Index,
    pub invoked_at: EventIndex,
    pub answered_at: EventIndex,
}

impl<'a> History<'a> {
    pub fn new(walkthrough: &'a Walkthrough, failed_at: EventIndex, plan: &'a Plan) -> Self {
        let events = &walkthrough.events;
        let mut history = History {
            failed_at,
            plan,
            walkthrough,
            insight: &walkthrough.insight,
            step_notes: &walkthrough.step_notes,
            events,
            whole_from: walkthrough.whole_from,
            by_node: BTreeMap::new(),
            sent: BTreeMap::new(),
        };
        for (at, event) in events.iter().enumerate() {
            if let Some(node) = event.record.node {
                history.by_node.entry(node).or_default().push(at);
            }
            if let (TraceEvent::Sent(_), Some(number)) = (&event.record.event, event.message()) {
                history.sent.insert(number, at);
            }
        }
        history
    }

    pub fn event(&self, at: EventIndex) -> &'a TraceEvent {
        &self.events[at].record.event
    }

    /// The event's line in the trace.
    pub fn text(&self, at: EventIndex) -> &'a str {
        &self.events[at].text
    }

    /// The message that is sent in this event, and its receiver: "`Vote(3)` to n2".
    pub fn message(&self, at: EventIndex) -> Option<String> {
        let TraceEvent::Sent(sent) = self.event(at) else {
            return None;
        };
        Some(format!("`{}` to n{}", self.message_text(at)?, sent.to))
    }

    /// The message that is sent in this event, as the trace shows it.
    pub fn message_text(&self, at: EventIndex) -> Option<String> {
        let TraceEvent::Sent(sent) = self.event(at) else {
            return None;
        };
        let mut text = String::new();
        sent.message.show(&mut text).ok()?;
        Some(text.trim().to_owned())
    }

    /// Whether a fault has changed or removed synced data of the node.
    pub fn was_damaged(&self, node: NodeId) -> bool {
        let mut events = self.events_of(node, 0..self.failed_at + 1);
        events.any(|(_, event)| DiskDamage::of(event) != DiskDamage::None)
    }

    /// Whether the violation showed in a store, and not in the consensus.
    pub fn fails_on_disk(&self) -> bool {
        self.plan.is_for_a_store()
            || matches!(
                self.event(self.failed_at),
                TraceEvent::Up(_)
                    | TraceEvent::Read(_)
                    | TraceEvent::Reopened { .. }
                    | TraceEvent::OpenFailed { .. }
                    | TraceEvent::Died { .. }
                    | TraceEvent::Disk(_)
            )
    }

    pub fn node(&self, at: EventIndex) -> Option<NodeId> {
        self.events[at].record.node
    }

    /// Whether the event happened on a copy of a disk, on which recovery was tried again.
    pub fn is_on_copy(&self, at: EventIndex) -> bool {
        self.events[at].about == Some(About::Copy)
    }

    pub fn answered_by(&self, at: EventIndex) -> Option<NodeId> {
        self.events[at].answered_by()
    }

    pub fn time_us(&self, at: EventIndex) -> u64 {
        self.events[at].record.time_us
    }

    pub fn ms_between(&self, from: EventIndex, to: EventIndex) -> u64 {
        self.time_us(to)
            .saturating_sub(self.time_us(from))
            .div_ceil(1000)
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.by_node.keys().copied()
    }

    pub fn events(&self, range: Range<EventIndex>) -> impl Events<&'a TraceEvent> {
        let events = self.events;
        (range.start..range.end.min(events.len())).map(|at| (at, &events[at].record.event))
    }

    pub fn events_of(&self, node: NodeId, range: Range<EventIndex>) -> impl Events<&'a TraceEvent> {
        let events = self.events;
        let all = self.by_node.get(&node).map_or(&[][..], Vec::as_slice);
        let begin = all.partition_point(|at| *at < range.start);
        let end = all.partition_point(|at| *at < range.end).max(begin);
        let in_range = &all[begin..end];
        in_range.iter().map(|&at| (at, &events[at].record.event))
    }

    /// The node's last event before `before` that has a `value`: its index, and that value.
    pub fn latest<T>(
        &self,
        node: NodeId,
        before: EventIndex,
        value: impl Fn(&'a TraceEvent) -> Option<T>,
    ) -> Option<(EventIndex, T)> {
        self.events_of(node, 0..before).pick(value).next_back()
    }

    /// The file operations of one node in this part of the run.
    pub fn operations(&self, node: NodeId, range: Range<EventIndex>) -> impl Events<&'a OpRecord> {
        self.events_of(node, range).pick(|event| match event {
            TraceEvent::Disk(op) => Some(op),
            _ => None,
        })
    }

    /// The messages that reached one node in this part of the run.
    pub fn received(&self, node: NodeId, range: Range<EventIndex>) -> impl Events<Received> {
        self.events_of(node, range).pick(|event| match *event {
            TraceEvent::Delivered { from, claim, .. } => Some(Received { from, claim }),
            _ => None,
        })
    }

    /// The event in which the message of event `at` was sent, if that event is about one.
    pub fn sent_at(&self, at: EventIndex) -> Option<EventIndex> {
        self.sent.get(&self.events[at].message()?).copied()
    }

    /// The node's log right before the event `before`.
    pub fn log(&self, node: NodeId, before: EventIndex) -> Log {
        let mut log = Log::default();
        for (_, event) in self.events_of(node, self.whole_from..before) {
            log.follow(event);
        }
        log
    }

    /// The last election that a node won before the event `before`, and its term.
    pub fn elected(&self, node: NodeId, before: EventIndex) -> Option<(EventIndex, Term)> {
        self.latest(node, before, TraceEvent::leads)
    }

    /// The first event in which a leader changes its role or stops.
    pub fn leadership_end(&self, leader: NodeId, range: Range<EventIndex>) -> Option<EventIndex> {
        self.events_of(leader, range)
            .first_that(|event| match event {
                TraceEvent::Engine(Event::RoleChanged { .. }) | TraceEvent::Boot { .. } => true,
                other => stops_process(other),
            })
    }

    /// The first event that appends this entry at `node`.
    fn appended_at(&self, entry: EntryName, node: NodeId) -> Option<EventIndex> {
        let events = self.events_of(node, 0..usize::MAX);
        events.first_that(|event| appended(event).any(|new| new == entry))
    }

    /// A node appends an entry again if a crash or a truncation has removed it.
    pub fn last_append(
        &self,
        entry: EntryName,
        node: NodeId,
        before: EventIndex,
    ) -> Option<EventIndex> {
        let events = self.events_of(node, 0..before);
        events.last_that(|event| appended(event).any(|new| new == entry))
    }

    /// When an entry was created, and by which leader.
    pub fn first_append(&self, entry: EntryName) -> Option<(EventIndex, NodeId)> {
        let append = |node| Some((self.appended_at(entry, node)?, node));
        self.nodes().filter_map(append).min()
    }

    /// The event in which an entry became durable at a node, if that was before `before`.
    pub fn durable_at(
        &self,
        entry: EntryName,
        node: NodeId,
        before: EventIndex,
    ) -> Option<EventIndex> {
        let appended_at = self.last_append(entry, node, before)?;
        let covers = |event: &TraceEvent| match event {
            TraceEvent::Engine(Event::Durable { index }) => *index >= entry.index,
            TraceEvent::Up(contents) => has_entry(contents, entry),
            _ => false,
        };
        let at = self
            .events_of(node, appended_at..before)
            .first_that(covers)?;
        // The report may be about another entry at that index.
        self.log(node, at + 1).has(entry).then_some(at)
    }

    /// The nodes at which an entry became durable before the event `before`.
    pub fn disks_with(&self, entry: EntryName, before: EventIndex) -> Vec<NodeId> {
        let has_it = |node: &NodeId| self.durable_at(entry, *node, before).is_some();
        self.nodes().filter(has_it).collect()
    }

    /// The votes of this term that reach a candidate, each with its voter.
    pub fn votes_for(
        &self,
        node: NodeId,
        term: Term,
        range: Range<EventIndex>,
    ) -> impl Events<NodeId> {
        let vote = Claim::Votes(term, node);
        let messages = self.received(node, range);
        messages.pick(move |message| (message.claim == vote).then_some(message.from))
    }

    /// The requests that had succeeded before the event `before`, in the order of their replies.
    pub fn answered_requests(&self, before: EventIndex) -> Vec<Request> {
        let mut invoked = BTreeMap::new();
        let mut answered = Vec::new();
        for (at, event) in self.events(0..before) {
            if let TraceEvent::Invoke {
                client,
                sequence,
                operation,
                ..
            } = event
            {
                invoked.entry((client, sequence)).or_insert((at, operation));
            } else if let TraceEvent::Reply {
                client,
                sequence,
                reply,
            } = event
                && let Some(&(invoked_at, operation)) = invoked.get(&(client, sequence))
                && let Reply::Done(body) = reply
                && Answer::decode(body).is_some()
            {
                let (Operation::Put { key, .. } | Operation::Get { key }) = *operation;
                let (version, read) = answered_value(reply);
                answered.push(Request {
                    client: *client,
                    key,
                    is_put: matches!(operation, Operation::Put { .. }),
                    value: match *operation {
                        Operation::Put { value, .. } => Some(value),
                        Operation::Get { .. } => read.filter(|_| version != Some(0)),
                    },
                    version: Index(version.unwrap_or(0)),
                    invoked_at,
                    answered_at: at,
                });
            }
        }
        answered
    }
}

/// The entries that the event appends, if any.
pub(super) fn appended(event: &TraceEvent) -> impl Iterator<Item = EntryName> {
    let entries = match event {
        TraceEvent::Engine(Event::Appended { entries }) => &entries[..],
        _ => &[],
    };
    entries.iter().map(EntryName::from)
}

fn has_entry(contents: &Contents, entry: EntryName) -> bool {
    contents.entries.iter().any(|id| entry == id.into())
}

pub fn power_cut(event: &TraceEvent) -> Option<&CrashReport> {
    match event {
        TraceEvent::PowerCut(report) => Some(report),
        _ => None,
    }
}

pub(super) fn stops_process(event: &TraceEvent) -> bool {
    matches!(
        event,
        TraceEvent::PowerCut(_) | TraceEvent::Killed | TraceEvent::Died { .. }
    )
}

/// Whether the event commits the entry with this index, or a later one.
pub(super) fn commits(event: &TraceEvent, entry: Index) -> bool {
    matches!(event, TraceEvent::Engine(Event::Committed { index, .. }) if *index >= entry)
}

/// Whether this is a successful sync of the file.
pub(super) fn syncs(op: &OpRecord, file: FileNumber) -> bool {
    let is_of_file = op.kind == OpKind::Sync && op.file == Some(file);
    (is_of_file || op.kind == OpKind::SyncAll) && op.outcome == OpOutcome::Ok
}
