//! Explains a failure of a user's protocol by what can be seen from outside: the clients' answers,
//! the leaders and the restarts. It names no cause, because it does not know the protocol's rules.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{EventIndex, Events, History, Request, stops_process};
use super::{Note, Tone};
use crate::model::Finding;
use crate::model::kv::Operation;
use crate::model::trace::TraceEvent;
use crate::model::verdict::Invariant;

const ELECTIONS_MAX: usize = 3;
const STOPS_MAX: usize = 3;
/// A message is shown if its sender stops within this time.
const RIGHT_BEFORE_MS: u64 = 50;

/// The last elections, and what members sent right before the last restarts.
pub(super) fn background(run: &History) -> Vec<Note> {
    let all = || run.events(0..run.failed_at + 1);
    let mut notes = Vec::new();
    for (at, _) in all().pick(TraceEvent::leads).rev().take(ELECTIONS_MAX) {
        let winner = run.node(at).into_iter();
        notes.extend(winner.flat_map(|node| election_notes(run, node, at + 1)));
    }
    let stops = all().filter(|(at, event)| stops_process(event) && !run.is_on_copy(*at));
    notes.extend(stops.rev().take(STOPS_MAX).filter_map(|(stopped_at, _)| {
        let node = run.node(stopped_at)?;
        let earlier = run.events_of(node, 0..stopped_at);
        let at = earlier.last_that(|event| matches!(event, TraceEvent::Sent(_)))?;
        let text = format!("n{node} sends {}.", run.message(at)?);
        let is_recent = run.ms_between(at, stopped_at) <= RIGHT_BEFORE_MS;
        is_recent.then(|| Note::new(at, Tone::Plain, text))
    }));
    notes
}

/// Two answers to clients that can't both be right.
pub(super) fn explain_answers(run: &History, violation: &Finding) -> Option<Explanation> {
    let requests = run.answered_requests(run.failed_at + 1);
    // `linearizable` is checked at the end of the run, so any answer may be the wrong one.
    let is_any = violation.rule.invariant() == Invariant::Linearizable;
    let mut wrong = (requests.iter()).filter(|r| is_any || r.answered_at == run.failed_at);
    let order = Order::of(run, &requests);
    wrong.find_map(|request| {
        let stale = order
            .newer_than(request)
            .map(|new| stale(run, request, new));
        stale.or_else(|| clash(run, &requests, request))
    })
}

/// What the times of the requests say about the order of the puts, which are known by their values.
struct Order<'a> {
    requests: &'a [Request],
    invoked_at: BTreeMap<u64, EventIndex>,
    /// The first answer that shows each put to have happened.
    shown_at: BTreeMap<u64, EventIndex>,
}

impl<'a> Order<'a> {
    fn of(run: &History, requests: &'a [Request]) -> Self {
        let puts = run.events(0..run.failed_at).pick(|event| match event {
            TraceEvent::Invoke {
                operation: Operation::Put { value, .. },
                ..
            } => Some(*value),
            _ => None,
        });
        let shown = requests.iter().rev();
        Order {
            requests,
            invoked_at: puts.map(|(at, value)| (value, at)).collect(),
            shown_at: (shown.filter_map(|r| Some((r.value?, r.answered_at)))).collect(),
        }
    }

    /// An answer from before the read began, with a newer value than the read's. It has the highest
    /// version, which is the one that the checker's message names.
    fn newer_than(&self, read: &Request) -> Option<&'a Request> {
        let is_newer = |other: &&Request| match (other.value, read.value) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(new), Some(old)) => {
                other.version > read.version || self.invoked_at.get(&new) > self.shown_at.get(&old)
            }
        };
        let earlier = self
            .requests
            .iter()
            .take_while(|other| !read.is_put && other.answered_at < read.invoked_at);
        let newer = earlier.filter(|other| other.key == read.key && is_newer(other));
        newer.min_by_key(|other| Reverse(other.version))
    }
}

fn stale(run: &History, read: &Request, newer: &Request) -> Explanation {
    let (client, key) = (read.client, read.key);
    let asks = format!("c{client} asks for k{key}.");
    let mut symptom = in_words(run, read);
    if let Some(node) = run.answered_by(read.answered_at)
        && run.nodes().count() > 1
        && (run.received(node, read.invoked_at..read.answered_at).next()).is_none()
    {
        symptom += &format!(" No message has reached n{node} since c{client} asked.");
    }
    let (old, new) = (value(read), value(newer));
    Explanation {
        finding: format!("c{client} read {old} from k{key} after {new} had been acknowledged."),
        notes: vec![
            Note::new(newer.answered_at, Tone::Promise, in_words(run, newer)),
            Note::new(read.invoked_at, Tone::Plain, asks),
            Note::new(read.answered_at, Tone::Symptom, symptom).related_to([read.invoked_at]),
        ],
        ..Explanation::default()
    }
}

/// An earlier answer has the same version with another value, or the reverse.
fn clash(run: &History, requests: &[Request], last: &Request) -> Option<Explanation> {
    let is_versioned = |request: &&Request| request.version.0 > 0;
    let earlier = requests
        .iter()
        .take_while(|r| r.answered_at < last.answered_at);
    let first = earlier.filter(is_versioned).find(|other| {
        is_versioned(&last) && (other.version == last.version) != (other.value == last.value)
    })?;
    Some(Explanation {
        finding: if first.version == last.version {
            format!("Two different puts both got version {}.", last.version)
        } else {
            format!(
                "One put got two versions, {} and {}.",
                first.version, last.version
            )
        },
        notes: vec![
            Note::new(first.answered_at, Tone::Promise, in_words(run, first)),
            Note::new(last.answered_at, Tone::Symptom, in_words(run, last)),
        ],
        ..Explanation::default()
    })
}

fn in_words(run: &History, request: &Request) -> String {
    let Request { client, key, .. } = request;
    let member = run.answered_by(request.answered_at);
    let member = member.map_or("A member".to_owned(), |node| format!("n{node}"));
    let value = value(request);
    if request.is_put {
        format!("{member} acknowledges c{client}'s put of {value} to k{key}.")
    } else {
        format!("{member} answers c{client} that k{key} holds {value}.")
    }
}

fn value(request: &Request) -> String {
    match (request.value, request.version.0) {
        (None, _) => "nothing".to_owned(),
        (Some(value), 0) => value.to_string(),
        (Some(value), version) => format!("{value} (version {version})"),
    }
}
