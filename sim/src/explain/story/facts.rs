//! What a reader needs to find a cause that no explanation has proved: the rule, the plan, the state
//! of each node, and the last lines of the failing node's trace. Nothing here depends on the rule.

use afterimage_host::{Event, Index, NodeId};
use serde::Serialize;

use super::context::subject;
use super::history::{EventIndex, Events, History, power_cut, stops_process};
use super::log::Log;
use super::recovery::contents_of;
use crate::model::Finding;
use crate::model::trace::TraceEvent;
use crate::model::trace::names::{role_name, short_all};
use crate::model::trace::shown::Shown;

const STEPS_MAX: usize = 20;
const DECISIONS_MAX: usize = 8;
const TRACE_EVENTS_MAX: usize = 12;
const FATES_MAX: usize = 6;

#[derive(Debug, Clone, Serialize)]
pub(crate) struct FactGroup {
    pub title: String,
    pub lines: Vec<String>,
}

pub(super) fn collect(run: &History, violation: &Finding, is_whole: bool) -> Vec<FactGroup> {
    let rule = violation.rule;
    let mut groups = vec![
        (
            format!("Expected by {rule}"),
            vec![rule.promise().to_owned()],
        ),
        ("Steps of the plan".to_owned(), steps(run)),
    ];
    // A state is the sum of all earlier events.
    if is_whole {
        let subject = subject(run, violation);
        let states = run
            .nodes()
            .flat_map(|node| states(run, node, Some(node) == subject));
        groups.push((
            "State, as each node reported it".to_owned(),
            states.collect(),
        ));
        groups.extend(subject.into_iter().flat_map(|node| trace(run, node)));
    }
    groups.retain(|(_, lines)| !lines.is_empty());
    groups
        .into_iter()
        .map(|(title, lines)| FactGroup { title, lines })
        .collect()
}

/// The last steps that the run has reached.
fn steps(run: &History) -> Vec<String> {
    let steps = &run.plan.steps;
    let reached = run
        .events(0..run.failed_at + 1)
        .filter_map(|(_, event)| match event {
            TraceEvent::Step { id, .. } => steps.iter().position(|step| step.id == *id),
            _ => None,
        });
    // A step in a cluster is recorded after its effects, so the next step may have begun.
    let end = reached
        .max()
        .map_or(0, |last| last + 2)
        .max(STEPS_MAX)
        .min(steps.len());
    let start = end.saturating_sub(STEPS_MAX);
    let mut lines = Vec::from_iter((start > 0).then(|| format!("({start} earlier)")));
    lines.extend(steps[start..end].iter().map(ToString::to_string));
    lines.extend((end < steps.len()).then(|| format!("({} later)", steps.len() - end)));
    lines
}

/// The first of the stops that precede the node's latest open, or that no open has followed.
fn last_stop(run: &History, node: NodeId) -> Option<EventIndex> {
    let stops = |start| {
        run.events_of(node, start..run.failed_at)
            .filter(|(at, event)| stops_process(event) && !run.is_on_copy(*at))
    };
    let (last_at, _) = stops(0).next_back()?;
    let up_at = run.events_of(node, 0..last_at).last_that(is_up);
    stops(up_at.unwrap_or(0)).next().map(|(at, _)| at)
}

fn is_up(event: &TraceEvent) -> bool {
    matches!(event, TraceEvent::Up(_))
}

/// For the failing node, this sets what it had acknowledged beside what was read from its disk.
fn states(run: &History, node: NodeId, is_subject: bool) -> Vec<String> {
    let stopped_at = last_stop(run, node);
    let since_stop = || run.events_of(node, stopped_at.unwrap_or(0)..run.failed_at);
    let up_at = since_stop().first_that(is_up);
    let mut lines = Vec::new();
    if let Some(at) = stopped_at.filter(|_| is_subject || up_at.is_none()) {
        lines.push(format!(
            "n{node} when it last stopped: {}",
            state(run, node, at)
        ));
        lines.extend(up_at.and_then(|at| found(run, node, at)));
    }
    if up_at.is_some() {
        let is_read = contents_of(run.event(run.failed_at)).is_some();
        let before = run.failed_at + usize::from(!is_read);
        lines.push(format!(
            "n{node} at the violation: {}",
            state(run, node, before)
        ));
    }
    if run.node(run.failed_at) == Some(node) {
        lines.extend(found(run, node, run.failed_at));
    }
    lines
}

fn found(run: &History, node: NodeId, at: EventIndex) -> Option<String> {
    let contents = contents_of(run.event(at))?;
    let how = match run.event(at) {
        TraceEvent::Up(_) => "as it opened",
        TraceEvent::Read(_) => "as it was read back",
        _ => "as a copy of its disk opened",
    };
    let mut text = format!("n{node} {how}: {}", Log::of(contents));
    if let Some(error) = &contents.unreadable {
        text += &format!(", then unreadable: {}", short_all(error));
    }
    Some(text)
}

fn state(run: &History, node: NodeId, before: EventIndex) -> String {
    let log = run.log(node, before);
    let mut parts = vec![log.to_string()];
    if log.durable > Index(0) {
        parts.push(format!("durable up to {}", log.position(log.durable)));
    }
    let booted_at = run
        .events_of(node, 0..before)
        .last_that(|event| matches!(event, TraceEvent::Boot { .. }));
    let mut add_latest = |describe: &dyn Fn(&Event) -> Option<String>| {
        let mut events = run.events_of(node, booted_at.unwrap_or(0)..before).rev();
        parts.extend(events.find_map(|(_, event)| match event {
            TraceEvent::Engine(event) => describe(event),
            _ => None,
        }));
    };
    add_latest(&|event| match event {
        Event::Committed { index, .. } => Some(format!("committed up to {}", log.position(*index))),
        _ => None,
    });
    add_latest(&|event| match event {
        Event::RoleChanged { role, term, .. } => {
            Some(format!("{} in term {term}", role_name(*role)))
        }
        _ => None,
    });
    add_latest(&|event| match event {
        Event::MembershipChanged { membership, .. } => Some(Shown(membership).to_string()),
        _ => None,
    });
    parts.join(", ")
}

/// The node's last events without a gap, so that a missing line means a missing action.
fn trace(run: &History, node: NodeId) -> Vec<(String, Vec<String>)> {
    let last_before = |end| -> Vec<EventIndex> {
        let events = run.events_of(node, 0..end).rev();
        events.map(|(at, _)| at).take(TRACE_EVENTS_MAX).collect()
    };
    let lines = |newest_first: &[EventIndex]| -> Vec<String> {
        newest_first
            .iter()
            .rev()
            .flat_map(|at| trace_lines(run, *at))
            .collect()
    };
    let mut last = last_before(run.failed_at + 1);
    let mut groups = Vec::new();
    let mut until_stop = Vec::new();
    // What an open finds was written before the stop.
    if let Some(stopped_at) = last_stop(run, node).filter(|_| run.fails_on_disk()) {
        until_stop = last_before(stopped_at + 1);
        last.retain(|at| *at > stopped_at);
    }
    let earlier = run.events_of(
        node,
        0..until_stop.last().or(last.last()).copied().unwrap_or(0),
    );
    let decisions = earlier.rev().filter(|(_, event)| is_decision(event));
    let decisions: Vec<EventIndex> = decisions.map(|(at, _)| at).take(DECISIONS_MAX).collect();
    groups.push((format!("Earlier decisions of n{node}"), lines(&decisions)));
    groups.push((
        format!("Events of n{node} until it last stopped"),
        lines(&until_stop),
    ));
    groups.push((format!("Last events of n{node}"), lines(&last)));
    groups
}

/// Leaves out the progress of entries, which would crowd out the rest, and which the state sums up.
fn is_decision(event: &TraceEvent) -> bool {
    match event {
        TraceEvent::Engine(event) => !matches!(
            event,
            Event::Appended { .. }
                | Event::Durable { .. }
                | Event::Committed { .. }
                | Event::Applied { .. }
        ),
        _ => false,
    }
}

fn trace_lines(run: &History, at: EventIndex) -> Vec<String> {
    let us = run.time_us(at);
    let time = if run.plan.is_for_a_store() {
        String::new()
    } else {
        format!("{}.{:03} ", us / 1000, us % 1000)
    };
    let text = match (
        run.event(at),
        run.sent_at(at).and_then(|at| run.message_text(at)),
    ) {
        // The trace has the fields of a message only at its sender.
        (TraceEvent::Delivered { from, .. }, Some(message)) => format!("receive n{from} {message}"),
        _ => run.text(at).to_owned(),
    };
    let mut lines = vec![time + &text];
    let fates = power_cut(run.event(at)).map_or(&[][..], |cut| &cut.fates);
    let compact = |fate: &str| Vec::from_iter(short_all(fate).split_whitespace()).join(" ");
    lines.extend(
        fates
            .iter()
            .take(FATES_MAX)
            .map(|fate| format!("- {}", compact(&fate.line))),
    );
    lines.extend(
        (fates.len() > FATES_MAX).then(|| format!("- and {} more", fates.len() - FATES_MAX)),
    );
    lines
}
