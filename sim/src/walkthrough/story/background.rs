//! Describes what a node did with its disk before a run failed. Explanations of a data loss add
//! these notes as background. They blame nothing.

use afterimage_engine::{Event, NodeId};

use super::fallback::in_words;
use super::history::{EventIndex, Events, FileNumber, History, stops_process, syncs};
use super::note::{Note, Tone};
use crate::disk::OpKind;
use crate::trace::TraceEvent;
use crate::trace::names::{short, short_all};

const FILE_NOTES_MAX: usize = 6;
const DELETION_NOTES_MAX: usize = 3;
const DECISIONS_MAX: usize = 4;
const INSTALLS_MAX: usize = 2;
/// A note points to at most this many related writes.
pub(super) const WRITES_MAX: usize = 8;

/// The last writes, syncs and renames of a file.
pub(super) fn file_notes(run: &History, node: NodeId, file: FileNumber) -> Vec<Note> {
    let mut notes = Vec::new();
    let mut unsynced: Vec<EventIndex> = Vec::new();
    let mut bytes = 0;
    for (at, op) in run.operations(node, 0..run.failed_at) {
        let name = short(&op.path);
        let note = |text: String| Note::new(at, Tone::Plain, text);
        if syncs(op, file) && !unsynced.is_empty() {
            let text = format!("n{node} has written {bytes} bytes to `{name}`, and syncs them.");
            notes.push(note(text).related_to(unsynced.drain(..).rev().take(WRITES_MAX)));
            bytes = 0;
        }
        match op.kind {
            _ if op.file != Some(file) => {}
            OpKind::Write => {
                unsynced.push(at);
                bytes += op.len;
            }
            OpKind::Rename => {
                let to = op.to.as_deref().map(short).unwrap_or_default();
                notes.push(note(format!("n{node} names `{name}` `{to}`.")));
            }
            OpKind::Unlink => notes.push(note(format!("n{node} deletes `{name}`."))),
            _ => {}
        }
    }
    if let Some(&last_at) = unsynced.last() {
        let text = format!("n{node} writes {bytes} bytes to the file. They are in the cache only.");
        let writes = unsynced.into_iter().rev().take(WRITES_MAX);
        notes.push(Note::new(last_at, Tone::Plain, text).related_to(writes));
    }
    notes.split_off(notes.len().saturating_sub(FILE_NOTES_MAX))
}

/// The last deletions of segments. Deleting one may expose an older one that it had replaced.
pub(super) fn deletion_notes(run: &History, node: NodeId, since: EventIndex) -> Vec<Note> {
    run.operations(node, since..run.failed_at)
        .rev()
        .filter(|(_, op)| op.kind == OpKind::Unlink && op.path.contains("log-"))
        .take(DELETION_NOTES_MAX)
        .map(|(at, op)| {
            let text = format!("n{node} deletes `{}`.", short(&op.path));
            Note::new(at, Tone::Plain, text)
        })
        .collect()
}

/// What the node's latest open has decided, unless that created the store.
pub(super) fn recovery_notes(run: &History, node: NodeId) -> Vec<Note> {
    let since = |start| run.events_of(node, start..run.failed_at);
    let is_restart = |event: &TraceEvent| matches!(event, TraceEvent::Boot { incarnation: 2.. });
    let Some(booted_at) = since(0).last_that(is_restart) else {
        return Vec::new();
    };
    let up_at = since(booted_at).first_that(|event| matches!(event, TraceEvent::Up(_)));
    let open = run.events_of(node, booted_at..up_at.unwrap_or(run.failed_at));
    let decisions = open.pick(|event| match event {
        TraceEvent::Engine(Event::Decided { what }) => Some(short_all(what).to_string()),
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
    let note = |(at, event)| {
        Some(Note::new(
            at,
            Tone::Plain,
            format!("n{node} {}.", in_words(event)?),
        ))
    };
    installs
        .chain(restore)
        .filter_map(note)
        .chain(recovery_notes(run, node))
        .collect()
}

/// Why the node's disk was read when the run failed, as the beginning of a sentence.
pub(super) fn occasion(run: &History, node: NodeId) -> &'static str {
    let stopped_at = run
        .events_of(node, 0..run.failed_at)
        .last_that(stops_process);
    match (run.event(run.failed_at), stopped_at.map(|at| run.event(at))) {
        // `Reopened` is the result of a trial recovery on a copy of the disk, which lost power.
        (TraceEvent::Reopened { .. }, _) | (_, Some(TraceEvent::PowerCut(_))) => {
            "After a power cut"
        }
        (TraceEvent::Read(_), None) => "Read back",
        _ => "After a restart",
    }
}
