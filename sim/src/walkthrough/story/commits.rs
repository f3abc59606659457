//! Explains failed runs in which a leader committed too early, or two nodes applied different
//! entries. Also describes an ordinary commit, as the background of other failures.

use afterimage_engine::{Event, Index, NodeId};

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{EventIndex, Events, History, commits};
use super::note::{Note, Tone};
use super::words::names;
use crate::member::Claim;
use crate::trace::TraceEvent;
use crate::trace::names::EntryName;

/// A leader committed an entry of an older term, or one that was not durable on a majority.
/// That commit is the event `run.failed_at`. With `None`, the caller tries other explanations.
pub(super) fn explain_early_commit(
    run: &History,
    node: NodeId,
    index: Index,
) -> Option<Explanation> {
    let entry = run.log(node, run.failed_at).entry(index)?;
    let (won_at, term) = run.elected(node, run.failed_at)?;
    let deposed_at = run.leadership_end(node, won_at + 1..run.failed_at);
    if deposed_at.is_some() {
        return None;
    }
    let mut notes = election_notes(run, node, run.failed_at);
    if let Some((appended_at, author)) = run.first_append(entry) {
        notes.extend(election_notes(run, author, appended_at));
        let text = format!("n{author} appends {entry}. It is not committed yet.");
        notes.push(Note::new(appended_at, Tone::Plain, text));
    }
    if entry.term < term {
        let text = format!(
            "n{node} commits {entry} because a majority has it. As leader of term {term} it may \
             only count entries of term {term}: until one of those is committed, another leader \
             can still replace {entry}."
        );
        notes.push(Note::new(run.failed_at, Tone::Mistake, text));
        return Some(Explanation {
            finding: format!(
                "n{node} committed entry {entry} by counting replicas, though it was of an older \
                 term."
            ),
            reason: "A rule was broken, and nothing is lost yet: a later leader could still \
                     replace it."
                .to_owned(),
            fix: "Count replicas for entries of the leader's own term only; those before are \
                  committed with them.",
            notes,
            entry: Some(entry),
            ..Explanation::default()
        });
    }
    let place = match &run.disks_with(entry, run.failed_at)[..] {
        [] => "on no disk".to_owned(),
        majority if majority.len() > run.nodes().count() / 2 => return None,
        minority => format!("only on the disk of {}", names(minority)),
    };
    let text = format!("n{node} commits {entry}, which is {place}.");
    notes.push(Note::new(run.failed_at, Tone::Mistake, text));
    Some(Explanation {
        finding: format!("n{node} committed entry {entry} too early."),
        reason: format!("It was {place}, and a majority is needed."),
        fix: "Count a node only when the entry is on its disk. That goes for the leader, too.",
        notes,
        entry: Some(entry),
        ..Explanation::default()
    })
}

/// `node` applied `entry` at an index at which another entry had been applied.
pub(super) fn explain_divergence(
    run: &History,
    node: NodeId,
    entry: EntryName,
) -> Option<Explanation> {
    let applied = run.events(0..run.failed_at).pick(|event| match event {
        TraceEvent::Engine(Event::Applied { entry }) => Some(EntryName::from(entry)),
        _ => None,
    });
    let mut at_same_index = applied.filter(|(_, other)| other.index == entry.index);
    let (first_at, first) = at_same_index.find(|(_, other)| *other != entry)?;
    let other = run.node(first_at)?;
    let mut notes = commit_notes(run, first, run.failed_at);
    notes.extend(commit_notes(run, entry, run.failed_at));
    let text = format!("n{other} applies {first}.");
    notes.push(Note::new(first_at, Tone::Promise, text));
    let text = format!("n{node} applies {entry} in its place.");
    notes.push(Note::new(run.failed_at, Tone::Symptom, text).related_to([first_at]));
    Some(Explanation {
        finding: format!("n{node} applied entry {entry} where n{other} had applied {first}."),
        reason: "Their states differ from here on.".to_owned(),
        notes,
        entry: Some(first),
        ..Explanation::default()
    })
}

/// How an entry was committed: its leader's election, the append, the disks that had it, and the
/// reply to the client.
pub(super) fn commit_notes(run: &History, entry: EntryName, before: EventIndex) -> Vec<Note> {
    let Some((appended_at, leader)) = run.first_append(entry) else {
        return Vec::new();
    };
    let mut notes = election_notes(run, leader, appended_at);
    // The `version` of a put is the log index of its entry.
    let mut answered = run.answered_requests(before).into_iter();
    if let Some(put) = answered.find(|request| request.is_put && request.version == entry.index) {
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
    let Some(committed_at) = later.first_that(|event| commits(event, entry.index)) else {
        return notes;
    };
    let nodes = run.nodes().count();
    let text = match &run.disks_with(entry, committed_at)[..] {
        [] => format!("n{leader} counts {entry} as committed."),
        [one] => format!("{entry} is on the disk of n{one}, 1 of {nodes} nodes: committed."),
        several => {
            let (holders, count) = (names(several), several.len());
            format!("{entry} is on the disks of {holders}, {count} of {nodes} nodes: committed.")
        }
    };
    let acks = run
        .received(leader, appended_at..committed_at)
        .filter_map(|(at, message)| {
            matches!(message.claim, Claim::Accepts(_, index) if index >= entry.index).then_some(at)
        });
    notes.push(Note::new(committed_at, Tone::Promise, text).related_to(acks));
    notes
}
