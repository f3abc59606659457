//! Explains why a healthy majority did not serve while the faults lasted. The checker has said who
//! was healthy and what was waited for. This adds the events that show it.

use afterimage_engine::Event;

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{Events, History};
use super::note::{Note, Tone};
use super::words::capital;
use crate::model::Finding;
use crate::trace::TraceEvent;

pub(super) fn explain(run: &History, violation: &Finding) -> Explanation {
    let (finding, reason) = match violation.detail.split_once(". ") {
        Some((finding, reason)) => (format!("{finding}."), reason.to_owned()),
        None => (violation.detail.clone(), String::new()),
    };
    // The names of members and clients keep their small letter.
    let finding = if finding.starts_with("the ") {
        capital(finding)
    } else {
        finding
    };
    let mut notes = vec![Note::new(run.failed_at, Tone::Symptom, &finding)];
    if let Some((client, sequence)) = violation.about.request {
        let is_call = |event: &TraceEvent| {
            matches!(*event, TraceEvent::Invoke { client: c, sequence: s, .. }
                if (c, s) == (client, sequence))
        };
        let called_at = run.events(0..run.failed_at).last_that(is_call);
        let text = format!("c{client} makes the call c{client}#{sequence}.");
        notes.extend(called_at.map(|at| Note::new(at, Tone::Plain, text)));
    }
    if let Some(node) = violation.about.node {
        notes.extend(election_notes(run, node, run.failed_at));
        let last = |is_wanted: fn(&Event) -> bool| {
            let is_wanted =
                |event: &TraceEvent| matches!(event, TraceEvent::Engine(e) if is_wanted(e));
            run.events_of(node, 0..run.failed_at).last_that(is_wanted)
        };
        let written = last(|event| matches!(event, Event::Durable { .. }));
        let text = format!("n{node} makes entries durable for the last time.");
        notes.extend(written.map(|at| Note::new(at, Tone::Plain, text)));
    }
    Explanation {
        finding,
        reason,
        notes,
        ..Explanation::default()
    }
}
