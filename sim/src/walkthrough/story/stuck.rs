//! Explains why a cluster did not converge after its faults had ended: a log waits for space, there
//! is no leader, or a follower never catches up.

use std::collections::BTreeMap;

use afterimage_engine::{Event, NodeId, Role};

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{EventIndex, Events, History};
use super::note::{Note, Tone};
use super::words::ordinal;
use crate::trace::TraceEvent;

/// A stall or a message that occurs at least this often counts as stuck.
const TIMES_STUCK: usize = 4;

pub(super) fn explain_no_convergence(run: &History) -> Option<Explanation> {
    let all = || run.events(0..run.failed_at);
    let is_healing = |event: &TraceEvent| matches!(event, TraceEvent::Healed { .. });
    let healed_at = all().last_that(is_healing).unwrap_or(0);
    for node in run.nodes() {
        if let Some(found) = explain_wait_for_space(run, node, healed_at) {
            return Some(found);
        }
    }
    let won_at = all().last_that(|event| event.leads().is_some())?;
    let leader = run.node(won_at)?;
    match run.leadership_end(leader, won_at + 1..run.failed_at) {
        Some(_) => explain_missing_leader(run, healed_at),
        None => explain_lagging_follower(run, leader, healed_at.max(won_at)),
    }
}

fn explain_wait_for_space(
    run: &History,
    node: NodeId,
    healed_at: EventIndex,
) -> Option<Explanation> {
    let since = |start| run.events_of(node, start..run.failed_at);
    let is_stall = |event: &TraceEvent| matches!(event, TraceEvent::Engine(Event::Stalled));
    let stalls = since(healed_at).filter(|(_, event)| is_stall(event));
    if stalls.count() < TIMES_STUCK {
        return None;
    }
    let progress_at = since(0).last_that(|event| {
        matches!(
            event,
            TraceEvent::Engine(Event::Durable { .. }) | TraceEvent::Boot { .. }
        )
    });
    let stalled_at = since(progress_at.unwrap_or(0)).first_that(is_stall)?;
    let text = format!("n{node}'s log finds no space, and waits.");
    let mut notes = vec![Note::new(stalled_at, Tone::Plain, text)];
    let mut messages = run.received(node, stalled_at..run.failed_at);
    if let Some((at, piece)) = messages.rfind(|(_, message)| message.kind == "snapshot") {
        let leader = piece.from;
        let text = format!("n{node} gets a piece of n{leader}'s snapshot. No other piece comes.");
        notes.push(Note::new(at, Tone::Plain, text));
    }
    let waited = run.ms_between(stalled_at, run.failed_at);
    let text = format!("n{node}'s log still waits for space, after {waited} ms.");
    notes.push(Note::new(run.failed_at, Tone::Symptom, text));
    Some(Explanation {
        finding: format!("n{node}'s log waits for space, although its disk has room again."),
        reason: "Something in its store keeps the space that is held back for a full disk.".into(),
        notes,
        ..Explanation::default()
    })
}

fn explain_missing_leader(run: &History, healed_at: EventIndex) -> Option<Explanation> {
    let is_candidacy = |event: &TraceEvent| match event {
        TraceEvent::Engine(Event::RoleChanged { role, .. }) => {
            matches!(role, Role::PreCandidate | Role::Candidate)
        }
        _ => false,
    };
    let since_healing = || run.events(healed_at..run.failed_at);
    let attempts = since_healing().filter(|(_, event)| is_candidacy(event));
    let last_at = since_healing().last_that(is_candidacy)?;
    let (node, nth) = (run.node(last_at)?, ordinal(attempts.count() as u64));
    let text = format!("n{node} asks for votes, the {nth} attempt since the faults ended.");
    Some(Explanation {
        finding: "No leader was elected, although the faults were over.".to_owned(),
        notes: vec![
            Note::new(last_at, Tone::Plain, text),
            Note::new(run.failed_at, Tone::Symptom, "There is still no leader."),
        ],
        ..Explanation::default()
    })
}

/// Of the followers to which the leader keeps sending the same, explains the one furthest behind.
fn explain_lagging_follower(
    run: &History,
    leader: NodeId,
    since: EventIndex,
) -> Option<Explanation> {
    let last_of = |node| run.log(node, run.failed_at).last();
    let leaders_last = last_of(leader);
    let (node, message) = run
        .nodes()
        .filter(|node| last_of(*node) < leaders_last)
        .filter_map(|node| Some((node, most_repeated(run, leader, node, since)?)))
        .min_by_key(|(node, _)| last_of(*node))?;
    let (times, text) = (message.times, message.text);
    let nth = ordinal(times as u64);
    let mut sends = format!("n{leader} sends n{node} the same for the {nth} time: `{text}`.");
    let mut notes = election_notes(run, leader, run.failed_at);
    // The trace does not show which of the two nodes is wrong, so no note is a mistake.
    let reason = if let Some(answer) = most_repeated(run, node, leader, since) {
        let text = format!("n{node} answers the same each time: `{}`.", answer.text);
        notes.push(Note::new(answer.last_at, Tone::Plain, text));
        format!(
            "It got the same message {times} times, and gave the same answer. One of the two takes \
             no notice of what the other says."
        )
    } else {
        sends += &format!(" n{node} gets it, and does not answer.");
        format!("It got the same message {times} times.")
    };
    notes.push(Note::new(message.last_at, Tone::Plain, sends));
    let last = last_of(node);
    let text = format!("n{node}'s log still ends at {last}, that of n{leader} at {leaders_last}.");
    notes.push(Note::new(run.failed_at, Tone::Symptom, text));
    Some(Explanation {
        finding: format!(
            "n{node} never caught up with n{leader}, the leader, although the faults were over."
        ),
        reason,
        notes,
        only_faults_of: Some(node),
        ..Explanation::default()
    })
}

struct Repeated {
    last_at: EventIndex,
    times: usize,
    text: String,
}

/// The message that was sent most often, if at least `TIMES_STUCK` times. Ignores heartbeats.
fn most_repeated(run: &History, from: NodeId, to: NodeId, since: EventIndex) -> Option<Repeated> {
    let mut sends_by_text: BTreeMap<&str, Vec<EventIndex>> = BTreeMap::new();
    for (at, event) in run.events_of(from, since..run.failed_at) {
        if let TraceEvent::Sent(sent) = event
            && sent.to == to
            && !sent.message.kind().starts_with("heartbeat")
        {
            sends_by_text.entry(run.text(at)).or_default().push(at);
        }
    }
    let (text, sends) = sends_by_text
        .iter()
        .filter(|(_, sends)| sends.len() >= TIMES_STUCK)
        .max_by_key(|(_, sends)| (sends.len(), sends.last()))?;
    Some(Repeated {
        last_at: *sends.last()?,
        times: sends.len(),
        text: text.trim_start_matches(&format!("send n{to} ")).to_owned(),
    })
}
