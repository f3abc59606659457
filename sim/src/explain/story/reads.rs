//! Explains a failed run in which a client read an older value than some client had seen before
//! the read began. A value's *version* is the log index of its write.

use std::cmp::Reverse;

use super::commits::commit_notes;
use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{History, Request};
use super::{Note, Tone};

pub(super) fn explain_stale_read(run: &History) -> Option<Explanation> {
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

    notes.extend(election_notes(run, node, run.failed_at));
    let text = format!("n{node} answers with version {old}.");
    notes.push(Note::new(run.failed_at, Tone::Symptom, text).related_to([read.invoked_at]));
    Some(Explanation {
        finding: format!(
            "c{client} read version {old} of k{key} after version {new} had been acknowledged."
        ),
        cause: None,
        notes,
        entry,
    })
}
