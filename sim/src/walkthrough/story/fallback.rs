//! The explanation of a failed run that nothing else explains, such as a panic: the checker's own
//! message, and the last things that the node did.

use afterimage_engine::{Event, NodeId};

use super::Story;
use super::election::election_notes;
use super::explanation::Explanation;
use super::faults::executed_steps;
use super::history::History;
use super::misuse::last_misuse;
use super::note::{Note, Tone};
use crate::disk::{FaultKind, OpKind, OpOutcome, OpRecord};
use crate::model::Finding;
use crate::trace::TraceEvent;
use crate::trace::names::{short, short_all};
use crate::trace::shown::Shown;

pub(super) fn explain(run: &History, violation: &Finding) -> Explanation {
    let finding = format!("{}.", short_all(&violation.detail).trim_end_matches('.'));
    let mut explanation = Explanation {
        notes: vec![Note::new(run.failed_at, Tone::Symptom, &finding)],
        finding,
        ..Explanation::default()
    };
    // The report of the last member's final state is no reason to look at that member.
    let is_final = matches!(run.event(run.failed_at), TraceEvent::Final { .. });
    let last_node = run
        .node(run.failed_at)
        .filter(|_| !(is_final && run.is_foreign));
    let Some(node) = violation.about.node.or(last_node) else {
        return explanation;
    };
    let notes = &mut explanation.notes;
    notes.extend(last_actions(run, node));
    notes.extend(election_notes(run, node, run.failed_at + 1));
    if let Some(cause) = last_misuse(run, node, None) {
        notes.extend(cause.notes);
        explanation.reason = cause.reason;
        explanation.fix = cause.fix;
    }
    explanation
}

/// For a violation that is the mistake itself.
pub(super) fn explain_cause(run: &History, violation: &Finding) -> Explanation {
    let finding = format!("{}.", violation.detail);
    let node = run.node(run.failed_at).or(run.answered_by(run.failed_at));
    // The last thing that the member was told.
    let input = node.and_then(|node| run.received(node, 0..run.failed_at).next_back());
    let mistake = Note::new(run.failed_at, Tone::Mistake, &finding);
    let mut notes = vec![mistake.related_to(input.map(|(at, _)| at))];
    if let Some(node) = node {
        notes.extend(last_actions(run, node));
        notes.extend(election_notes(run, node, run.failed_at));
    }
    Explanation {
        finding,
        notes,
        ..Explanation::default()
    }
}

/// For a trace without its beginning. The other explanations also conclude from what did not happen,
/// so they could name a wrong cause.
pub(super) fn tell_the_end(run: &History, violation: &Finding, omission: &str) -> Story {
    const STEPS_MAX: usize = 6;
    let finding = format!("{}.", short_all(&violation.detail).trim_end_matches('.'));
    let mut notes = vec![Note::new(run.failed_at, Tone::Symptom, &finding)];
    for (at, step) in executed_steps(run).rev().take(STEPS_MAX) {
        let text = format!(
            "Step s{}, `{}`: {}.",
            step.id,
            step.action.name(),
            step.text
        );
        notes.push(Note::new(at, Tone::Plain, text));
    }
    if let Some(node) = violation
        .about
        .node
        .or(run.node(run.failed_at))
        .or(run.answered_by(run.failed_at))
    {
        notes.extend(last_actions(run, node));
    }
    notes.sort_by_key(|note| note.at);
    notes.dedup_by_key(|note| note.at);
    Story {
        finding,
        reason: format!("{omission} A cause is named only from all events: try `shrink` first."),
        fix: "",
        notes,
        entry: None,
        on_disk: false,
        end: run.failed_at,
    }
}

/// The node's last message received, change of its log, write, and other file operation.
fn last_actions(run: &History, node: NodeId) -> Vec<Note> {
    let kinds: [fn(&TraceEvent) -> bool; 4] = [
        |event| matches!(event, TraceEvent::Delivered { .. }),
        |event| matches!(event, TraceEvent::Engine(_)),
        |event| matches!(event, TraceEvent::Disk(op) if op.kind == OpKind::Write),
        |event| matches!(event, TraceEvent::Disk(op) if op.kind != OpKind::Write),
    ];
    let last_of_each = kinds.into_iter().filter_map(|is_of_kind| {
        run.events_of(node, 0..run.failed_at + 1)
            .rev()
            .filter(|(_, event)| is_of_kind(event))
            .find_map(|(at, event)| Some((at, in_words(event)?)))
    });
    let note = |(at, action)| Note::new(at, Tone::Plain, format!("n{node} {action}."));
    last_of_each.map(note).collect()
}

/// What the node did, or `None` if that explains nothing.
pub(super) fn in_words(event: &TraceEvent) -> Option<String> {
    let text = match event {
        TraceEvent::Delivered { from, kind, .. } => format!("receives `{kind}` from n{from}"),
        TraceEvent::Disk(op) => return operation_in_words(op),
        TraceEvent::Engine(event) => match event {
            Event::Appended { entries } => format!("begins to append {}", Shown(&entries[..])),
            Event::TruncateRequested { from } => format!("drops everything from entry {from} on"),
            Event::SnapshotSaved { meta } => {
                let (term, index) = (meta.last_term, meta.last_index);
                format!("has saved a snapshot up to {term}/{index}")
            }
            Event::SnapshotInstalled { meta, kept_suffix } => {
                let log = if *kept_suffix {
                    "keeps what follows it in its log"
                } else {
                    "has dropped its log for it"
                };
                let (term, index) = (meta.last_term, meta.last_index);
                format!("has the leader's snapshot up to {term}/{index}, and {log}")
            }
            Event::Restored {
                last_index,
                last_term,
            } => format!("restores its state as of {last_term}/{last_index}"),
            Event::Committed { index, .. } => {
                format!("counts everything up to entry {index} as committed")
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(text)
}

fn operation_in_words(op: &OpRecord) -> Option<String> {
    let name = short(&op.path);
    let did = match op.kind {
        OpKind::Write => format!("writes {} bytes to `{name}`", op.len),
        OpKind::Sync => format!("syncs `{name}`"),
        OpKind::Unlink => format!("deletes `{name}`"),
        OpKind::Rename => {
            let to = op.to.as_deref().map(short).unwrap_or_default();
            format!("renames `{name}` to `{to}`")
        }
        OpKind::SyncDir => "syncs the directory".to_owned(),
        _ => return None,
    };
    Some(match op.outcome {
        OpOutcome::Injected(FaultKind::Enospc) => format!("{did}, and there is no space"),
        // A short operation reports success, and so does a latent fault, which shows only later.
        OpOutcome::Injected(fault) if fault == FaultKind::Short || fault.is_latent() => did,
        OpOutcome::Injected(_) | OpOutcome::Refused(_) => format!("{did}, which fails"),
        OpOutcome::Ok | OpOutcome::Crash(_) | OpOutcome::Fenced => did,
    })
}
