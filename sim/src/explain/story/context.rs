//! The explanation that every rule gets unless a cause is proved: the checker's own message, the
//! events that concern what it names, and the node's last actions. It blames nothing.

use afterimage_host::{Event, NodeId};

use super::actions::action_note;
use super::commits::commit_notes;
use super::election::election_notes;
use super::explanation::Explanation;
use super::faults::executed_steps;
use super::history::{Events, History, appended};
use super::words::{names, sentence};
use super::{Note, Story, Tone, messages, recovery, stuck};
use crate::disk::OpKind;
use crate::model::trace::TraceEvent;
use crate::model::trace::names::EntryName;
use crate::model::verdict::Invariant;
use crate::model::{Finding, RuleId};

const REPORTS_MAX: usize = 4;
const STEPS_MAX: usize = 6;

/// The node at which the rule was broken, if there is one.
pub(super) fn subject(run: &History, violation: &Finding) -> Option<NodeId> {
    violation
        .about
        .node
        .or_else(|| match run.event(run.failed_at) {
            // The report of the last member's final state is no reason to look at that member.
            TraceEvent::Final { .. } => None,
            TraceEvent::Converged { within_us: None } => stuck::furthest_behind(run),
            _ => run.node(run.failed_at).or(run.answered_by(run.failed_at)),
        })
}

pub(super) fn explain(run: &History, violation: &Finding) -> Explanation {
    let mut notes = vec![symptom(run, violation)];
    notes.extend(reports(run));
    notes.extend(call(run, violation));
    if let Some(node) = subject(run, violation) {
        notes.extend(last_actions(run, node));
        notes.extend(election_notes(run, node, run.failed_at + 1));
        notes.extend(recovery::context(run, node, violation));
        notes.extend(messages::context(run, violation.rule));
        if let Some(entry) = violation.about.entry {
            notes.extend(entry_notes(run, node, entry));
        }
        if violation.rule.is_availability()
            || violation.rule == RuleId::Invariant(Invariant::Converges)
        {
            notes.extend(stuck::context(run, node));
        }
    }
    Explanation {
        finding: sentence(&format!("{}{}", violation.detail, healing(run, violation))),
        cause: None,
        notes,
        entry: violation.about.entry,
    }
}

/// Why convergence was due, which its checker does not say. Empty for any other violation.
fn healing(run: &History, violation: &Finding) -> String {
    let is_overdue = violation.rule.invariant() == Invariant::Converges
        && matches!(
            run.event(run.failed_at),
            TraceEvent::Converged { within_us: None }
        );
    if !is_overdue {
        return String::new();
    }
    let mut events = run.events(0..run.failed_at).rev();
    let clause = events.find_map(|(_, event)| match event {
        TraceEvent::Healed { core: None } => Some(", although the faults were over".to_owned()),
        TraceEvent::Healed { core: Some(core) } => Some(format!(
            ", although the faults were over for {}",
            names(core)
        )),
        _ => None,
    });
    clause.unwrap_or_default()
}

/// For a trace without its beginning. A proof also rests on what did not happen, so there is none.
pub(super) fn tell_the_end(run: &History, violation: &Finding, omission: &str) -> Story {
    let mut notes = vec![symptom(run, violation)];
    for (at, step) in executed_steps(run).rev().take(STEPS_MAX) {
        let text = format!(
            "Step s{}, `{}`: {}.",
            step.id,
            step.action.name(),
            step.text
        );
        notes.push(Note::new(at, Tone::Plain, text));
    }
    if let Some(node) = subject(run, violation) {
        notes.extend(last_actions(run, node));
    }
    notes.sort_by_key(|note| note.at);
    notes.dedup_by_key(|note| note.at);
    Story {
        finding: sentence(&violation.detail),
        reason: format!("{omission} A cause is named only from all events: try `shrink` first."),
        fix: "",
        notes,
        entry: None,
        on_disk: false,
        end: run.failed_at,
    }
}

/// Some checks run between events, so the text does not say that this event breaks the rule.
pub(super) fn symptom(run: &History, violation: &Finding) -> Note {
    let action = action_note(run, run.failed_at).map_or_else(String::new, |note| note.text + " ");
    let text = format!("{action}The check of `{}` fails.", violation.rule);
    Note::new(run.failed_at, Tone::Symptom, text)
}

/// What the members of a cluster last said about damage and repair.
fn reports(run: &History) -> Vec<Note> {
    if run.plan.is_for_a_store() || !run.nodes().any(|node| run.was_damaged(node)) {
        return Vec::new();
    }
    // One note sums up the decisions of an open.
    let is_running = |at| {
        let (_, is_up) = run.latest(run.node(at)?, at, |event| match event {
            TraceEvent::Boot { .. } => Some(false),
            TraceEvent::Up(_) => Some(true),
            _ => None,
        })?;
        Some(is_up)
    };
    run.events(0..run.failed_at)
        .rev()
        .filter(|(at, event)| {
            matches!(
                event,
                TraceEvent::Engine(Event::Decided { .. } | Event::Repair(_))
            ) && is_running(*at) == Some(true)
        })
        .filter_map(|(at, _)| action_note(run, at))
        .take(REPORTS_MAX)
        .collect()
}

fn call(run: &History, violation: &Finding) -> Option<Note> {
    let request = violation.about.request?;
    let mut calls = run.events(0..run.failed_at).pick(|event| match event {
        TraceEvent::Invoke {
            client,
            sequence,
            operation,
            ..
        } if (*client, *sequence) == request => Some(format!(
            "c{client} makes the call c{client}#{sequence}: `{operation}`."
        )),
        _ => None,
    });
    calls
        .next_back()
        .map(|(at, text)| Note::new(at, Tone::Plain, text))
}

/// How the entry came into the node's log and left it, and what was first applied at its index.
fn entry_notes(run: &History, node: NodeId, entry: EntryName) -> Vec<Note> {
    let appended_at = run.last_append(entry, node, run.failed_at);
    let dropped_at = appended_at.and_then(|at| {
        run.events_of(node, at + 1..run.failed_at)
            .first_that(|event| match event {
                TraceEvent::Engine(Event::TruncateRequested { from }) => *from <= entry.index,
                _ => appended(event).any(|new| new.index <= entry.index),
            })
    });
    let own = appended_at.into_iter().chain(dropped_at);
    let mut notes: Vec<Note> = own.filter_map(|at| action_note(run, at)).collect();
    let mut applied = run.events(0..run.failed_at).pick(|event| match event {
        TraceEvent::Engine(Event::Applied { entry }) => Some(EntryName::from(entry)),
        _ => None,
    });
    if let Some((_, other)) =
        applied.find(|(_, other)| other.index == entry.index && *other != entry)
    {
        notes.extend(commit_notes(run, other, run.failed_at));
    }
    notes
}

/// The node's last event of each of a few kinds. File operations are left to a failure of a disk.
fn last_actions(run: &History, node: NodeId) -> Vec<Note> {
    let general: [fn(&TraceEvent) -> bool; 5] = [
        |event| matches!(event, TraceEvent::Delivered { .. }),
        |event| matches!(event, TraceEvent::Engine(_)),
        |event| matches!(event, TraceEvent::Engine(Event::Durable { .. })),
        |event| matches!(event, TraceEvent::Engine(Event::MembershipChanged { .. })),
        |event| matches!(event, TraceEvent::Engine(Event::TruncateRequested { .. })),
    ];
    let on_disk: [fn(&TraceEvent) -> bool; 5] = [
        |event| matches!(event, TraceEvent::Disk(op) if op.kind == OpKind::Write),
        |event| matches!(event, TraceEvent::Disk(op) if op.kind == OpKind::Sync),
        |event| matches!(event, TraceEvent::Disk(op) if op.kind == OpKind::Rename),
        |event| matches!(event, TraceEvent::Disk(op) if op.kind == OpKind::Unlink),
        |event| matches!(event, TraceEvent::Disk(op) if op.kind == OpKind::SyncDir),
    ];
    let on_disk = on_disk
        .into_iter()
        .filter(|_| !run.insight.reports_decisions || run.fails_on_disk());
    let last_of_each = general.into_iter().chain(on_disk).filter_map(|is_of_kind| {
        run.events_of(node, 0..run.failed_at)
            .rev()
            .filter(|(at, event)| is_of_kind(event) && !run.is_on_copy(*at))
            .find_map(|(at, _)| action_note(run, at))
    });
    last_of_each.collect()
}
