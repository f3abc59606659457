//! Describes where a node has its state from. These notes blame nothing.

use afterimage_host::{Event, NodeId};

use super::actions::action_note;
use super::history::{EventIndex, Events, History};
use super::{Note, Tone};
use crate::model::trace::TraceEvent;
use crate::model::trace::names::short_all;

const DECISIONS_MAX: usize = 4;
const INSTALLS_MAX: usize = 2;

/// What the node's latest open has decided, unless that created the store.
fn recovery_notes(run: &History, node: NodeId) -> Vec<Note> {
    let since = |start| run.events_of(node, start..run.failed_at);
    let is_restart = |event: &TraceEvent| matches!(event, TraceEvent::Boot { incarnation: 2.. });
    let Some(booted_at) = since(0).last_that(is_restart) else {
        return Vec::new();
    };
    let up_at = since(booted_at).first_that(|event| matches!(event, TraceEvent::Up(_)));
    let open = run.events_of(node, booted_at..up_at.unwrap_or(run.failed_at));
    let decisions = open.pick(|event| match event {
        TraceEvent::Engine(Event::Decided { what }) => Some(short_all(what).to_string()),
        TraceEvent::Engine(Event::Repair(event)) => Some(short_all(&event.to_string()).to_string()),
        _ => None,
    });
    let (events, texts): (Vec<EventIndex>, Vec<String>) = decisions.unzip();
    let shown = texts[texts.len().saturating_sub(DECISIONS_MAX)..].join("; ");
    let note = |at: &EventIndex| {
        Note::new(
            *at,
            Tone::Plain,
            format!("n{node} opens, and decides: {shown}."),
        )
        .related_to(events.clone())
    };
    events.last().map(note).into_iter().collect()
}

/// Where the node has its state from: its last installs and restore, and its last open. Each story shows
/// these, because no explanation can know whether they matter for an unknown bug.
pub(super) fn origin_notes(run: &History, node: NodeId) -> Vec<Note> {
    let latest = |count, is_wanted: fn(&Event) -> bool| {
        let events = run.events_of(node, 0..run.failed_at).rev();
        let wanted =
            events.filter(move |(_, it)| matches!(it, TraceEvent::Engine(it) if is_wanted(it)));
        wanted.take(count)
    };
    let installs = latest(INSTALLS_MAX, |it| {
        matches!(it, Event::SnapshotInstalled { .. })
    });
    let restore = latest(1, |it| matches!(it, Event::Restored { .. }));
    installs
        .chain(restore)
        .filter_map(|(at, _)| action_note(run, at))
        .chain(recovery_notes(run, node))
        .collect()
}
