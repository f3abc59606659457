//! Explains failed runs in which an election went wrong: two leaders of one term, a second vote, or
//! a leader without a committed entry.

use std::cmp::Reverse;

use afterimage_engine::{Event, NodeId, Term};

use super::commits::commit_notes;
use super::election::{Election, election_notes};
use super::explanation::Explanation;
use super::history::{Events, History};
use super::note::{Note, Tone};
use super::words::names;
use crate::member::Claim;
use crate::trace::TraceEvent;
use crate::trace::names::EntryName;

const VOTE_ONCE: &str =
    "One vote a term: keep it on the disk before it is given, and look there first.";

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
    let mut explanation = Explanation {
        finding: format!("n{first} and n{second} are both leaders of term {term}."),
        notes,
        ..Explanation::default()
    };
    for voter in run.nodes() {
        if let Some(DoubleVote { candidates, notes }) = DoubleVote::find(run, voter, term) {
            explanation.notes.extend(notes);
            explanation.fix = VOTE_ONCE;
            if candidates.contains(&first) && candidates.contains(&second) {
                explanation.reason = format!("n{voter} had voted for both.");
            }
        }
    }
    Some(explanation)
}

pub(super) fn explain_double_vote(run: &History, node: NodeId, term: Term) -> Option<Explanation> {
    let DoubleVote { candidates, notes } = DoubleVote::find(run, node, term)?;
    let [first, second] = candidates;
    Some(Explanation {
        finding: format!("n{node} voted twice in term {term}: for n{first}, then for n{second}."),
        reason: "Both can win with such a vote, and lead the same term.".to_owned(),
        fix: VOTE_ONCE,
        notes,
        ..Explanation::default()
    })
}

struct DoubleVote {
    candidates: [NodeId; 2],
    notes: Vec<Note>,
}

impl DoubleVote {
    fn find(run: &History, voter: NodeId, term: Term) -> Option<DoubleVote> {
        let events = run.events_of(voter, 0..run.failed_at + 1);
        let mut votes = events.pick(|event| match event {
            TraceEvent::Engine(Event::Voted { term: t, candidate }) if *t == term => {
                Some(*candidate)
            }
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => {
                hard_state.vote.filter(|_| hard_state.term == term)
            }
            _ => None,
        });
        let (first_at, first) = votes.next()?;
        let (second_at, second) = votes.find(|(_, candidate)| *candidate != first)?;
        let votes_once = format!("n{voter} votes for n{first} in term {term}.");
        let votes_again = format!("n{voter} votes again in term {term}, for n{second}.");
        Some(DoubleVote {
            candidates: [first, second],
            notes: vec![
                Note::new(first_at, Tone::Promise, votes_once),
                Note::new(second_at, Tone::Mistake, votes_again).related_to([first_at]),
            ],
        })
    }
}

/// A node became leader, although its log lacks a committed entry.
pub(super) fn explain_incomplete_leader(run: &History, node: NodeId) -> Option<Explanation> {
    let election = Election::last_won_by(run, node, run.failed_at + 1)?;
    let term = election.term;
    let entry = missing_committed_entry(run, node, term)?;
    let mut notes = commit_notes(run, entry, run.failed_at);
    notes.extend(election.notes(run));
    let text = format!(
        "n{node} leads term {term}, and does not have {entry}. It will overwrite what was committed."
    );
    notes.push(Note::new(run.failed_at, Tone::Symptom, text));
    let mut explanation = Explanation {
        finding: format!("n{node} became leader without entry {entry}, which had been committed."),
        notes,
        entry: Some(entry),
        ..Explanation::default()
    };
    let forbidden = election.forbidden_votes(run);
    let voters: Vec<NodeId> = forbidden
        .iter()
        .filter_map(|vote| run.node(vote.at))
        .collect();
    let logs = match voters.len() {
        0 => return Some(explanation),
        1 => "its own log was",
        _ => "their own logs were",
    };
    let who = names(&voters);
    explanation.reason = format!("{who} had voted for it, although {logs} more up to date.");
    explanation.fix =
        "Vote only for a candidate whose log is at least as up to date as the voter's.";
    let candidacy = candidacy_without(run, &election, entry);
    explanation.notes.extend(candidacy);
    Some(explanation)
}

/// The first entry that was committed before `term`, and that the node's log does not have.
fn missing_committed_entry(run: &History, node: NodeId, term: Term) -> Option<EntryName> {
    let commits = run.events(0..run.failed_at).pick(|event| match event {
        TraceEvent::Engine(Event::Committed { index, term: t }) if *t < term => Some(*index),
        _ => None,
    });
    // The highest commit index, at the first event that reports it.
    let (committed_at, commit_index) = commits.max_by_key(|(at, index)| (*index, Reverse(*at)))?;
    let committed = run.log(run.node(committed_at)?, committed_at);
    let own = run.log(node, run.failed_at);
    committed
        .entries_after(own.snapshot.unwrap_or_default().index)
        .take_while(|entry| entry.index <= commit_index)
        .find(|entry| !own.has(*entry))
}

/// The note about the candidacy, with the reason why the candidate never got `entry`.
fn candidacy_without(run: &History, election: &Election, entry: EntryName) -> Option<Note> {
    let mut note = election.candidacy(run);
    let (appended_at, leader) = run.first_append(entry)?;
    let carries_entry = |event: &TraceEvent| match event {
        TraceEvent::Sent(sent) if sent.to == election.winner => {
            matches!(sent.claim, Claim::Leads(_, Some(last)) if last >= entry.index)
        }
        _ => false,
    };
    let later = run.events_of(leader, appended_at..run.failed_at);
    let Some(sent_at) = later.first_that(carries_entry) else {
        note.text += &format!(" n{leader} never sent it {entry}.");
        return Some(note);
    };
    let (dropped_at, _) = run.events(sent_at..run.failed_at).find(|(at, event)| {
        matches!(event, TraceEvent::Dropped { .. }) && run.sent_at(*at) == Some(sent_at)
    })?;
    note.text += &format!(" What carried {entry} to it was lost.");
    Some(note.related_to([dropped_at]))
}
