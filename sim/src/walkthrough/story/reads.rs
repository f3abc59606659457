//! Explains a failed run in which a client read an older value than some client had seen before
//! the read began. A value's *version* is the log index of its write.

use std::cmp::Reverse;

use super::commits::commit_notes;
use super::election::election_notes;
use super::explanation::Explanation;
use super::fallback;
use super::history::{History, Request};
use super::note::{Note, Tone};
use crate::model::Finding;

pub(super) fn explain_stale_read(run: &History, violation: &Finding) -> Option<Explanation> {
    let requests = run.answered_requests(run.failed_at + 1);
    let is_failed_read = |last: &&Request| last.answered_at == run.failed_at && !last.is_put;
    let read = requests.last().filter(is_failed_read)?;
    // The first answer with the highest version that was known before the read began.
    let newest = requests
        .iter()
        .filter(|other| other.key == read.key && other.answered_at < read.invoked_at)
        .max_by_key(|other| (other.version, Reverse(other.answered_at)))
        .filter(|newest| newest.version > read.version)?;
    let (client, key, old, new) = (read.client, read.key, read.version, newest.version);
    let node = run.answered_by(read.answered_at)?;

    let text = format!("Version {new} of k{key} has been shown to a client.");
    let mut notes = vec![Note::new(newest.answered_at, Tone::Promise, text)];
    let shown_by = run.answered_by(newest.answered_at);
    let entry = shown_by.and_then(|node| run.log(node, newest.answered_at).entry(new));
    if let Some(entry) = entry {
        notes.extend(commit_notes(run, entry, read.invoked_at));
    }
    let text = format!(
        "c{client} asks for k{key}. What it gets must be at least as new as version {new}."
    );
    notes.push(Note::new(read.invoked_at, Tone::Promise, text));

    let Some((won_at, term)) = run.elected(node, run.failed_at) else {
        // The node never led, so the rule for a leader's reads explains nothing.
        let mut explanation = fallback::explain(run, violation);
        explanation.notes.extend(notes);
        explanation.entry = entry;
        return Some(explanation);
    };
    notes.extend(election_notes(run, node, run.failed_at));
    let ms_since = |at| run.ms_between(at, run.failed_at);
    let silence = match run.received(node, won_at..run.failed_at).next_back() {
        Some((at, _)) => format!("it has heard from no other node for {} ms", ms_since(at)),
        None => "no other node has confirmed it".to_owned(),
    };
    let text = format!(
        "n{node} answers by itself, with version {old}: {silence}. To read safely, it had to hear \
         from a majority first."
    );
    notes.push(Note::new(run.failed_at, Tone::Mistake, text).related_to([read.invoked_at]));
    let mut since_election = run.events(won_at..run.failed_at);
    let successor = since_election.find(|(_, event)| event.leads().is_some_and(|won| won > term));
    let deposed = match successor.map(|(at, _)| ms_since(at)) {
        Some(ms) => format!(" a leader that had been deposed {ms} ms before,"),
        None => String::new(),
    };
    Some(Explanation {
        finding: format!(
            "c{client} read version {old} of k{key} after version {new} had been acknowledged."
        ),
        reason: format!("n{node} answered,{deposed} without asking a majority."),
        fix: "Before a read is answered, have a majority confirm who leads.",
        notes,
        entry,
        ..Explanation::default()
    })
}
