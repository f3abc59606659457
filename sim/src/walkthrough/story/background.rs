//! Describes what a node did with its disk before a run failed. Explanations of a data loss add
//! these notes as background. They blame nothing.

use afterimage_engine::{Event, NodeId};

use super::history::{EventIndex, Events, FileNumber, History, stops_process, syncs};
use super::note::{Note, Tone};
use crate::disk::OpKind;
use crate::trace::TraceEvent;
use crate::trace::names::{short, short_all};

const FILE_NOTES_MAX: usize = 6;
const DELETION_NOTES_MAX: usize = 3;
const RECOVERY_NOTES_MAX: usize = 3;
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

/// The first decisions of the node's latest recovery.
pub(super) fn recovery_notes(run: &History, node: NodeId) -> Vec<Note> {
    let since = |start| run.events_of(node, start..run.failed_at);
    let booted_at = since(0).last_that(|event| matches!(event, TraceEvent::Boot { .. }));
    let decisions = since(booted_at.unwrap_or(0)).pick(|event| match event {
        TraceEvent::Engine(Event::Decided { what }) => Some(short_all(what)),
        _ => None,
    });
    decisions
        // These two texts of `engine/src/recovery` follow from the other decisions.
        .filter(|(_, text)| !text.ends_with("written again") && !text.ends_with("a new store"))
        .take(RECOVERY_NOTES_MAX)
        .map(|(at, decision)| {
            let text = format!("n{node} opens, and decides: {decision}.");
            Note::new(at, Tone::Plain, text)
        })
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
