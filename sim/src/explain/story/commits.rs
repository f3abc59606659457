//! Describes how an entry was committed, as the background of a failure.

use super::election::election_notes;
use super::history::{EventIndex, Events, History, Request, commits};
use super::words::names;
use super::{Note, Tone};
use crate::model::member::Claim;
use crate::model::trace::names::EntryName;

/// How an entry was committed: its leader's election, the append, the disks that had it, and the
/// reply to the client.
pub(super) fn commit_notes(run: &History, entry: EntryName, before: EventIndex) -> Vec<Note> {
    let Some((appended_at, leader)) = run.first_append(entry) else {
        return Vec::new();
    };
    let mut notes = election_notes(run, leader, appended_at);
    // The `version` of a put is the log index of its entry, but other terms use that index too.
    let is_its_put = |put: &Request| {
        let has_entry = |node| run.log(node, put.answered_at).has(entry);
        put.is_put
            && put.version == entry.index
            && run.answered_by(put.answered_at).is_some_and(has_entry)
    };
    if let Some(put) = run.answered_requests(before).into_iter().find(is_its_put) {
        let (client, key, version) = (put.client, put.key, put.version);
        let text = format!("n{leader} appends {entry}, c{client}'s write to k{key}.");
        notes.push(Note::new(appended_at, Tone::Plain, text).related_to([put.invoked_at]));
        let text =
            format!("c{client} is told that its write is done: version {version} of k{key}.");
        notes.push(Note::new(put.answered_at, Tone::Promise, text).related_to([put.invoked_at]));
    } else {
        let text = format!("n{leader} appends {entry}.");
        notes.push(Note::new(appended_at, Tone::Plain, text));
    }
    let later = run.events_of(leader, appended_at..before);
    let committed_at = later.first_that(|event| commits(event, entry.index));
    let Some(committed_at) = committed_at.filter(|at| run.log(leader, *at).has(entry)) else {
        return notes;
    };
    let text = match &run.disks_with(entry, committed_at)[..] {
        [] => format!("n{leader} commits {entry}."),
        holders => format!(
            "n{leader} commits {entry}, which {} reported as durable.",
            names(holders)
        ),
    };
    let acks = run
        .received(leader, appended_at..committed_at)
        .filter_map(|(at, message)| {
            matches!(message.claim, Claim::Accepts(_, index) if index >= entry.index).then_some(at)
        });
    notes.push(Note::new(committed_at, Tone::Promise, text).related_to(acks));
    notes
}
