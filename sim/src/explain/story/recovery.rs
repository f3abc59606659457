//! Explains a failed run in which a node finds a file corrupt, or loses acknowledged data.

use afterimage_host::repair::RepairEvent;
use afterimage_host::{Event, Index, NodeId};

use super::actions::action_note;
use super::context::symptom;
use super::explanation::Explanation;
use super::faults::losses;
use super::history::{Events, History, power_cut, stops_process};
use super::unsynced::{Acknowledgement, TracedFile};
use super::words::sentence;
use super::{Note, Tone};
use crate::model::Finding;
use crate::model::trace::names::EntryName;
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
    if let Some(explanation) = explain_corruption(run, node, violation, occasion, &opener) {
        return Some(explanation);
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

fn explain_corruption(
    run: &History,
    node: NodeId,
    violation: &Finding,
    occasion: &str,
    opener: &str,
) -> Option<Explanation> {
    let file = corrupt_file(run, node)?;
    let name = file.name();
    let (finding, symptom) = match failed_open(run) {
        Some(error) => {
            let symptom = sentence(&format!("{opener} fails: {error}"));
            (
                format!("{occasion}, n{node} would not open again: `{name}` is corrupt."),
                Note::new(run.failed_at, Tone::Symptom, symptom),
            )
        }
        None => (
            format!("{occasion}, n{node} found `{name}` corrupt."),
            symptom(run, violation),
        ),
    };
    Some(Explanation {
        finding,
        cause: Some(file.cause_of_corruption()?),
        notes: vec![symptom],
        entry: None,
    })
}

/// The node has reported a snapshot as durable that a power cut on a copy of its disk takes away.
/// `None` unless a cause is proved.
pub(super) fn explain_unstored_snapshot(run: &History, node: NodeId) -> Option<Explanation> {
    power_cut(run.event(run.failed_at)).filter(|_| !run.was_damaged(node))?;
    let snapshot = Acknowledgement::of_snapshot_after(run, node, Index(0))?;
    let cause = snapshot.file(run)?.early_rename();
    let symptom = format!(
        "The simulator cuts the power on a copy of n{node}'s disk. {}",
        losses(run.walkthrough.fates_at(run.failed_at))
    );
    Some(Explanation {
        finding: format!(
            "n{node} reported {} as durable, but a power cut could still take it away.",
            snapshot.data
        ),
        cause: Some(cause.or_else(|| snapshot.cause_of_loss(run))?),
        notes: vec![
            snapshot.note(run),
            Note::new(run.failed_at, Tone::Symptom, symptom),
        ],
        entry: None,
    })
}

/// The acknowledgement of the missing data, and the last changes of the file concerned.
pub(super) fn context(run: &History, node: NodeId, violation: &Finding) -> Vec<Note> {
    let lost = lost_data(run, node, violation);
    let file = corrupt_file(run, node).or_else(|| lost.as_ref()?.file(run));
    let operations = file.iter().flat_map(|file| file.operations().rev());
    let notes = operations.filter_map(|(at, _)| action_note(run, at));
    notes
        .take(FILE_NOTES_MAX)
        .chain(lost.map(|lost| lost.note(run)))
        .collect()
}

/// The file that the node finds corrupt at the violation, or in the open that leads to it.
fn corrupt_file<'a>(run: &'a History<'a>, node: NodeId) -> Option<TracedFile<'a>> {
    let event = run.event(run.failed_at);
    let while_running = match event {
        TraceEvent::Died {
            error,
            corrupt: true,
            ..
        } => Some(error),
        _ => contents_of(event)
            .filter(|contents| contents.corrupt)
            .and_then(|contents| contents.unreadable.as_ref()),
    };
    if let Some(error) = failed_open(run).or(while_running) {
        return TracedFile::at_path(run, node, &error.blamed.as_ref()?.path, run.failed_at);
    }
    // A member's open sets the file aside. What that open does to it is no cause of the damage.
    let booted_at = run
        .events_of(node, 0..run.failed_at)
        .last_that(|event| matches!(event, TraceEvent::Boot { .. }))?;
    let path = match event {
        TraceEvent::Disk(op) if op.to.as_ref()?.contains("/damaged-") => op.path.as_str(),
        TraceEvent::Up(_) => {
            let mut open = run.events_of(node, booted_at..run.failed_at);
            open.find_map(|(_, event)| set_aside(event))?
        }
        _ => return None,
    };
    TracedFile::at_path(run, node, path, booted_at)
}

/// The path of the damaged file, as a file operation has it.
fn set_aside(event: &TraceEvent) -> Option<&str> {
    let TraceEvent::Engine(Event::Repair(repair)) = event else {
        return None;
    };
    let RepairEvent::SetAside { path, .. } = &**repair else {
        return None;
    };
    Some(path.to_str()?.trim_start_matches('/'))
}

/// The error of an open that has failed because of what its files contain.
fn failed_open<'a>(run: &History<'a>) -> Option<&'a Complaint> {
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
            let named = violation.about.entry;
            let entry = named.or_else(|| first_missing_entry(run, node, found))?;
            // Another entry in its place was overwritten or has come back, which no sync explains.
            if found.entries.iter().any(|other| other.index == entry.index) {
                return None;
            }
            Acknowledgement::of_entry(run, node, entry)
        })
}

/// The entry after the end of `found`, if the node has reported it as durable.
fn first_missing_entry(run: &History, node: NodeId, found: &Contents) -> Option<EntryName> {
    let log = run.log(node, run.failed_at);
    let index = found.last_index.max(found.snapshot_index()).next();
    log.entry(index).filter(|_| index <= log.durable)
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
