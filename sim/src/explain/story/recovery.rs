//! Explains a failed run in which a node does not open, or opens without acknowledged data.

use afterimage_engine::NodeId;

use super::actions::action_note;
use super::explanation::Explanation;
use super::history::{Events, History, stops_process};
use super::unsynced::{Acknowledgement, TracedFile};
use super::words::sentence;
use super::{Note, Tone};
use crate::model::Finding;
use crate::model::trace::{Complaint, Contents, TraceEvent};

const FILE_NOTES_MAX: usize = 5;

/// `None` unless a cause is proved.
pub(super) fn explain(run: &History, violation: &Finding) -> Option<Explanation> {
    // On a damaged disk, data can be missing whatever the node has done.
    let node = run
        .node(run.failed_at)
        .filter(|node| !run.was_damaged(*node))?;
    let occasion = occasion(run, node);
    let opener = match run.event(run.failed_at) {
        TraceEvent::Reopened { .. } => format!("The open of a copy of n{node}'s disk"),
        _ => format!("n{node}"),
    };
    if let Some(error) = corruption(run) {
        let file = TracedFile::at_path(run, node, &error.blamed.as_ref()?.path)?;
        let name = violation.about.file.as_ref()?;
        let symptom = sentence(&format!("{opener} fails: {error}"));
        return Some(Explanation {
            finding: format!("{occasion}, n{node} would not open again: `{name}` is corrupt."),
            cause: Some(file.cause_of_corruption()?),
            notes: vec![Note::new(run.failed_at, Tone::Symptom, symptom)],
            entry: None,
        });
    }
    let lost = lost_data(run, node, violation)?;
    let symptom = format!("{opener} does not find {}.", lost.data);
    Some(Explanation {
        finding: format!(
            "{occasion}, n{node} had lost {}, which it had reported as durable.",
            lost.data
        ),
        cause: Some(lost.cause_of_loss(run)?),
        notes: vec![
            lost.note(run),
            Note::new(run.failed_at, Tone::Symptom, symptom),
        ],
        entry: violation.about.entry,
    })
}

/// The acknowledgement of the missing data, and the last operations on the file concerned.
pub(super) fn context(run: &History, node: NodeId, violation: &Finding) -> Vec<Note> {
    let lost = lost_data(run, node, violation);
    let file = match corruption(run).and_then(|error| error.blamed.as_ref()) {
        Some(blamed) => TracedFile::at_path(run, node, &blamed.path),
        None => lost.as_ref().and_then(|lost| lost.file(run)),
    };
    let operations = file.iter().flat_map(|file| file.operations().rev());
    let notes = operations.filter_map(|(at, _)| action_note(run, at));
    notes
        .take(FILE_NOTES_MAX)
        .chain(lost.map(|lost| lost.note(run)))
        .collect()
}

/// The error of an open that has failed because of what its files contain.
fn corruption<'a>(run: &History<'a>) -> Option<&'a Complaint> {
    match run.event(run.failed_at) {
        // No I/O fault and no limit on space applies to the copy that is reopened.
        TraceEvent::OpenFailed {
            error,
            corrupt: true,
            ..
        }
        | TraceEvent::Reopened {
            contents: Err(error),
        } => Some(error),
        _ => None,
    }
}

pub(super) fn contents_of(event: &TraceEvent) -> Option<&Contents> {
    match event {
        TraceEvent::Reopened { contents } => contents.as_ref().ok(),
        _ => event.contents(),
    }
}

/// Looks in the checker's order: the hard state, the snapshot, the entries.
fn lost_data(run: &History, node: NodeId, violation: &Finding) -> Option<Acknowledgement> {
    let found = contents_of(run.event(run.failed_at))?;
    Acknowledgement::of_lost_hard_state(run, node, found)
        .or_else(|| Acknowledgement::of_lost_snapshot(run, node, found))
        .or_else(|| {
            let entry = violation.about.entry?;
            // Another entry in its place was overwritten or has come back, which no sync explains.
            if found.entries.iter().any(|other| other.index == entry.index) {
                return None;
            }
            Acknowledgement::of_entry(run, node, entry)
        })
}

/// Why the node's disk was read when the run failed, as the beginning of a sentence.
fn occasion(run: &History, node: NodeId) -> &'static str {
    let stopped_at = run
        .events_of(node, 0..run.failed_at)
        .last_that(stops_process);
    match (run.event(run.failed_at), stopped_at.map(|at| run.event(at))) {
        (TraceEvent::Read(_), _) => "Read back",
        (_, Some(TraceEvent::PowerCut(_))) => "After a power cut",
        _ => "After a restart",
    }
}
