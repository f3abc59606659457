//! Explains failed runs in which an election went wrong: two leaders of one term, a vote for an
//! outdated log, or a leader without a committed entry.

use afterimage_host::{Event, NodeId, Term};

use super::commits::commit_notes;
use super::election::{Election, candidacy_at, candidacy_note, election_notes, forbidden_vote};
use super::explanation::{Cause, Explanation};
use super::history::{EventIndex, Events, History};
use super::words::names;
use super::{Note, Tone};
use crate::model::member::Claim;
use crate::model::trace::TraceEvent;
use crate::model::trace::names::EntryName;
use crate::model::walkthrough::Mistake;

/// The node `second` became the leader of a term that had one already.
pub(super) fn explain_two_leaders(
    run: &History,
    second: NodeId,
    term: Term,
) -> Option<Explanation> {
    let mut elections = run.events(0..run.failed_at).pick(TraceEvent::leads);
    let (won_at, _) = elections.find(|(at, won)| *won == term && run.node(*at) != Some(second))?;
    let first = run.node(won_at)?;
    let mut notes = election_notes(run, first, won_at + 1); // the bound is exclusive
    notes.extend(election_notes(run, second, run.failed_at + 1));
    let text = format!("n{second} leads term {term}, which n{first} leads already.");
    notes.push(Note::new(run.failed_at, Tone::Symptom, text).related_to([won_at]));
    Some(Explanation {
        finding: format!("n{first} and n{second} are both leaders of term {term}."),
        cause: run
            .nodes()
            .find_map(|voter| double_vote(run, voter, term, [first, second])),
        notes,
        entry: None,
    })
}

/// The voter voted for both leaders, and both have received that vote.
fn double_vote(run: &History, voter: NodeId, term: Term, leaders: [NodeId; 2]) -> Option<Cause> {
    // It may have had no way to know of its first vote.
    if run.was_damaged(voter) {
        return None;
    }
    let [one, other] = leaders.map(|candidate| {
        let mut votes = run.votes_for(candidate, term, 0..run.failed_at);
        let is_counted = candidate == voter || votes.any(|(_, from)| from == voter);
        let is_vote = |event: &TraceEvent| matches!(event, TraceEvent::Engine(vote) if *vote == Event::Voted { term, candidate });
        let at = run.events_of(voter, 0..run.failed_at).first_that(is_vote)?;
        is_counted.then_some((at, candidate))
    });
    let (first_at, first) = one?.min(other?);
    let (second_at, second) = one?.max(other?);
    let votes = format!("n{voter} votes for n{first} in term {term}.");
    let votes_again = format!("n{voter} votes again in term {term}, for n{second}.");
    Some(Cause {
        reason: format!("n{voter} had voted for both."),
        mistake: None,
        notes: vec![
            Note::new(first_at, Tone::Promise, votes),
            Note::new(second_at, Tone::Mistake, votes_again).related_to([first_at]),
        ],
    })
}

/// A node became leader, although its log lacks `entry`, which the checker knows to be committed.
pub(super) fn explain_incomplete_leader(
    run: &History,
    node: NodeId,
    entry: EntryName,
) -> Option<Explanation> {
    let election = Election::last_won_by(run, node, run.failed_at + 1)?;
    let mut notes = commit_notes(run, entry, run.failed_at);
    notes.extend(election.notes(run));
    notes.push(with_lost_message(run, election.candidacy(run), entry));
    let text = format!(
        "n{node} leads term {}, and does not have {entry}.",
        election.term
    );
    notes.push(Note::new(run.failed_at, Tone::Symptom, text));
    let forbidden = election.forbidden_votes(run, entry);
    let voters: Vec<NodeId> = forbidden
        .iter()
        .filter_map(|vote| run.node(vote.at))
        .collect();
    let logs = if voters.len() == 1 {
        "its own log was"
    } else {
        "their own logs were"
    };
    // After damage, a member votes by what it may have lost, which the trace does not show.
    let is_proved = !voters.is_empty() && !run.nodes().any(|node| run.was_damaged(node));
    Some(Explanation {
        finding: format!("n{node} became leader without entry {entry}, which had been committed."),
        cause: is_proved.then(|| Cause {
            reason: format!(
                "{} had voted for it, although {logs} more up to date.",
                names(&voters)
            ),
            mistake: Some(Mistake::VoteForStaleLog),
            notes: forbidden,
        }),
        notes,
        entry: Some(entry),
    })
}

/// The engine's `voter` has voted for a candidate whose log is behind. `None` unless the two logs
/// prove that.
pub(super) fn explain_forbidden_vote(run: &History, voter: NodeId) -> Option<Explanation> {
    let TraceEvent::Engine(Event::Voted { term, candidate }) = *run.event(run.failed_at) else {
        return None;
    };
    if run.nodes().any(|node| run.was_damaged(node)) {
        return None;
    }
    let began_at = candidacy_at(run, candidate, term, run.failed_at)?;
    let candidates_last = run.log(candidate, began_at).last();
    let mistake = forbidden_vote(run, run.failed_at, candidate, candidates_last)?;
    let entry = run.log(voter, run.failed_at).last();
    let mut notes = commit_notes(run, entry, run.failed_at);
    let candidacy = candidacy_note(run, candidate, term, began_at);
    notes.push(with_lost_message(run, candidacy, entry));
    let text =
        format!("n{candidate} has the vote of n{voter} in term {term}, and does not have {entry}.");
    notes.push(Note::new(run.failed_at, Tone::Symptom, text));
    Some(Explanation {
        finding: format!("n{candidate} got a vote without entry {entry}."),
        cause: Some(Cause {
            reason: format!("n{voter} had voted for it, although its own log was more up to date."),
            mistake: Some(Mistake::VoteForStaleLog),
            notes: vec![mistake],
        }),
        notes,
        entry: Some(entry),
    })
}

/// Adds to the note about a candidacy that a message with `entry` for the candidate was lost, if so.
fn with_lost_message(run: &History, mut candidacy: Note, entry: EntryName) -> Note {
    let Some(dropped_at) = lost_message(run, candidacy.at, entry) else {
        return candidacy;
    };
    candidacy.text += &format!(" A message that carried {entry} to it was lost.");
    candidacy.related_to([dropped_at])
}

fn lost_message(run: &History, candidacy_at: EventIndex, entry: EntryName) -> Option<EventIndex> {
    let candidate = run.node(candidacy_at)?;
    let (appended_at, leader) = run.first_append(entry)?;
    let carries_entry = |event: &TraceEvent| match event {
        TraceEvent::Sent(sent) if sent.to == candidate => {
            matches!(sent.claim, Claim::Leads(_, Some(last)) if last >= entry.index)
        }
        _ => false,
    };
    let later = run.events_of(leader, appended_at..run.failed_at);
    let sent_at = later.first_that(carries_entry)?;
    let (dropped_at, _) = run.events(sent_at..run.failed_at).find(|(at, event)| {
        matches!(event, TraceEvent::Dropped { .. }) && run.sent_at(*at) == Some(sent_at)
    })?;
    Some(dropped_at)
}
