//! The events that show a cluster without progress: stalls, candidacies, and the messages on the link
//! between the leader and the member that is behind.

use std::collections::BTreeMap;

use afterimage_host::{Event, NodeId, Role};

use super::actions::action_note;
use super::history::{EventIndex, Events, History};
use super::words::ordinal;
use super::{Note, Tone};
use crate::model::trace::TraceEvent;

/// A message is shown if it was sent at least this often.
const REPEATS_MIN: usize = 4;

/// Of the nodes to which the last leader still sends, the node with the oldest log, if that is behind.
pub(super) fn furthest_behind(run: &History) -> Option<NodeId> {
    let (since, leader) = last_leader(run)?;
    let last_of = |node| run.log(node, run.failed_at).last();
    let is_addressed = |node: &NodeId| {
        let mut events = run.events_of(leader, since..run.failed_at);
        events.any(|(_, event)| matches!(event, TraceEvent::Sent(sent) if sent.to == *node))
    };
    let node = run
        .nodes()
        .filter(is_addressed)
        .min_by_key(|node| last_of(*node))?;
    (last_of(node) < last_of(leader)).then_some(node)
}

pub(super) fn context(run: &History, node: NodeId) -> Vec<Note> {
    let kinds: [fn(&TraceEvent) -> bool; 3] = [
        |event| matches!(event, TraceEvent::Engine(Event::Stalled)),
        |event| {
            matches!(
                event,
                TraceEvent::Delivered {
                    kind: "snapshot",
                    ..
                }
            )
        },
        |event| {
            matches!(
                event,
                TraceEvent::Engine(Event::RoleChanged {
                    role: Role::PreCandidate | Role::Candidate,
                    ..
                })
            )
        },
    ];
    let last_of_kind = |is_of_kind| {
        action_note(
            run,
            run.events_of(node, 0..run.failed_at)
                .last_that(is_of_kind)?,
        )
    };
    let mut notes: Vec<Note> = kinds.into_iter().filter_map(last_of_kind).collect();
    if let Some((since, leader)) = last_leader(run) {
        for (from, to) in [(leader, node), (node, leader)] {
            notes.extend(last_message(run, from, to));
            notes.extend(most_repeated(run, from, to, since));
        }
    }
    notes
}

/// The last winner of an election, with that event or the end of the faults, whichever is later.
fn last_leader(run: &History) -> Option<(EventIndex, NodeId)> {
    let won_at = run
        .events(0..run.failed_at)
        .last_that(|event| event.leads().is_some())?;
    let healed_at = run
        .events(won_at..run.failed_at)
        .last_that(|event| matches!(event, TraceEvent::Healed { .. }));
    Some((healed_at.unwrap_or(won_at), run.node(won_at)?))
}

/// Heartbeats and greetings go on while nothing else does.
fn is_exchange_with(event: &TraceEvent, to: NodeId) -> bool {
    let TraceEvent::Sent(sent) = event else {
        return false;
    };
    let kind = sent.message.kind();
    sent.to == to && !kind.starts_with("heartbeat") && kind != "hello"
}

fn last_message(run: &History, from: NodeId, to: NodeId) -> Option<Note> {
    let events = run.events_of(from, 0..run.failed_at);
    let at = events.last_that(|event| is_exchange_with(event, to))?;
    let text = format!(
        "n{from} sends {}, its last message there besides heartbeats and greetings.{}",
        run.message(at)?,
        fate(run, at)
    );
    Some(Note::new(at, Tone::Plain, text))
}

/// What became of the message that is sent in this event. Empty while it is on its way.
fn fate(run: &History, sent_at: EventIndex) -> String {
    let mut fate = String::new();
    for (at, event) in run.events(sent_at..run.failed_at) {
        match event {
            _ if run.sent_at(at) != Some(sent_at) => {}
            TraceEvent::Delivered { .. } => return " It arrives.".to_owned(),
            // A duplicate may still arrive.
            TraceEvent::Dropped { why, .. } => fate = format!(" It is dropped: `{why}`."),
            _ => {}
        }
    }
    fate
}

fn most_repeated(run: &History, from: NodeId, to: NodeId, since: EventIndex) -> Option<Note> {
    let mut sends_by_text: BTreeMap<&str, Vec<EventIndex>> = BTreeMap::new();
    for (at, event) in run.events_of(from, since..run.failed_at) {
        if is_exchange_with(event, to) {
            sends_by_text.entry(run.text(at)).or_default().push(at);
        }
    }
    let repeated = sends_by_text
        .values()
        .filter(|sends| sends.len() >= REPEATS_MIN);
    let sends = repeated.max_by_key(|sends| (sends.len(), sends.last()))?;
    let at = *sends.last()?;
    let text = format!(
        "n{from} sends {} for the {} time in {} ms.{}",
        run.message(at)?,
        ordinal(sends.len() as u64),
        run.ms_between(sends[0], at),
        fate(run, at)
    );
    Some(Note::new(at, Tone::Plain, text))
}
