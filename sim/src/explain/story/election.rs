//! Finds an election in the trace of a failed run, and describes it. Most explanations begin with
//! how a node became leader.

use std::collections::BTreeMap;

use afterimage_host::{Event, NodeId, Role, Term, Why};

use super::history::{EventIndex, Events, History};
use super::words::names;
use super::{Note, Tone};
use crate::model::trace::TraceEvent;
use crate::model::trace::names::EntryName;

/// If a former leader learns of its successor within this time, the story omits the overlap.
const SOON_MS: u64 = 50;

/// How `node` won its last election before the event `before`. Empty if it won none.
pub(super) fn election_notes(run: &History, node: NodeId, before: EventIndex) -> Vec<Note> {
    Election::last_won_by(run, node, before).map_or(Vec::new(), |election| election.notes(run))
}

/// The event before `before` in which `node` became a candidate in this term.
pub(super) fn candidacy_at(
    run: &History,
    node: NodeId,
    term: Term,
    before: EventIndex,
) -> Option<EventIndex> {
    run.events_of(node, 0..before)
        .last_that(|event| match event {
            TraceEvent::Engine(Event::RoleChanged { role, term: t, .. }) => {
                *role == Role::Candidate && *t == term
            }
            _ => false,
        })
}

pub(super) fn candidacy_note(run: &History, node: NodeId, term: Term, at: EventIndex) -> Note {
    let last = run.log(node, at).last();
    let text = format!("n{node} asks for votes in term {term}. Its log ends at {last}.");
    Note::new(at, Tone::Plain, text)
}

/// If the voter's log is more up to date than the candidate's: the mistake, at the request's arrival.
pub(super) fn forbidden_vote(
    run: &History,
    voted_at: EventIndex,
    candidate: NodeId,
    candidates_last: EntryName,
) -> Option<Note> {
    let voter = run.node(voted_at)?;
    // Entries compare by term first, as in Raft's rule.
    let voters_last =
        Some(run.log(voter, voted_at).last()).filter(|last| *last > candidates_last)?;
    // A message is handled at the simulated instant of its arrival.
    let request_at = run
        .received(voter, 0..voted_at)
        .last_that(|message| message.from == candidate)
        .filter(|at| run.time_us(*at) == run.time_us(voted_at))?;
    // The request is quoted because the candidate may have misstated its log.
    let asked = run.message_text(run.sent_at(request_at)?)?;
    let text = format!(
        "n{voter} grants `{asked}`. Its own log reaches {voters_last}, n{candidate}'s only \
         {candidates_last}: Raft forbids this vote."
    );
    Some(Note::new(request_at, Tone::Mistake, text).related_to([voted_at]))
}

pub(super) struct Election {
    pub winner: NodeId,
    pub term: Term,
    /// When the winner became a candidate. Equal to `won_at` in a protocol without candidates.
    began_at: EventIndex,
    won_at: EventIndex,
    /// When each voter's vote reached the winner.
    votes: BTreeMap<NodeId, EventIndex>,
}

impl Election {
    pub fn last_won_by(run: &History, winner: NodeId, before: EventIndex) -> Option<Election> {
        let (won_at, term) = run.elected(winner, before)?;
        let began_at = candidacy_at(run, winner, term, won_at).unwrap_or(won_at);
        let votes = run.votes_for(winner, term, began_at..won_at);
        Some(Election {
            winner,
            term,
            began_at,
            won_at,
            votes: votes.map(|(at, voter)| (voter, at)).collect(),
        })
    }

    pub fn notes(&self, run: &History) -> Vec<Note> {
        // A node that is alone always leads.
        if run.nodes().count() == 1 {
            return Vec::new();
        }
        let mut notes = Vec::new();
        let mut text = format!("n{} becomes leader of term {}", self.winner, self.term);
        if !self.votes.is_empty() {
            text += &format!(" with the vote of {}", names(self.votes.keys()));
        }
        text += ".";
        // The records do not show when a member without a log steps down.
        let shows_roles = matches!(run.event(self.won_at), TraceEvent::Engine(_));
        if let Some(previous) = self.previous(run).filter(|_| shows_roles) {
            match run.leadership_end(previous.winner, previous.won_at + 1..usize::MAX) {
                Some(at) if at < self.won_at => notes.extend(previous.resignation(run, at)),
                Some(at) if run.ms_between(self.won_at, at) <= SOON_MS => {}
                _ => {
                    text += &format!(
                        " n{} has not stepped down as the leader of term {}.",
                        previous.winner, previous.term
                    );
                }
            }
        }
        let votes = self.votes.values().copied();
        notes.push(Note::new(self.won_at, Tone::Plain, text).related_to(votes));
        notes
    }

    pub fn candidacy(&self, run: &History) -> Note {
        candidacy_note(run, self.winner, self.term, self.began_at)
    }

    /// The votes that Raft forbids, from voters that have `entry` in a log that is more up to date
    /// than the winner's.
    pub fn forbidden_votes(&self, run: &History, entry: EntryName) -> Vec<Note> {
        let winner = self.winner;
        let winners_last = run.log(winner, self.began_at).last();
        let is_vote = |event: &TraceEvent| match event {
            TraceEvent::Engine(Event::Voted { term, candidate }) => {
                *term == self.term && *candidate == winner
            }
            _ => false,
        };
        let if_forbidden = |(&voter, &arrived_at): (&NodeId, &EventIndex)| {
            let voted_at = run
                .events_of(voter, self.began_at..arrived_at)
                .last_that(is_vote)?;
            let vote = forbidden_vote(run, voted_at, winner, winners_last)
                .filter(|_| run.log(voter, voted_at).has(entry))?;
            // The violation is a later event, so the mark can go on the vote itself.
            Some(Note::new(voted_at, Tone::Mistake, vote.text).related_to([vote.at, arrived_at]))
        };
        let mut notes: Vec<Note> = self.votes.iter().filter_map(if_forbidden).collect();
        notes.sort_by_key(|note| note.at);
        notes
    }

    /// The last election before this one that another node won.
    fn previous(&self, run: &History) -> Option<Election> {
        let elections = run.events(0..self.won_at).pick(TraceEvent::leads);
        let mut winners = elections.filter_map(|(at, _)| run.node(at));
        let other = winners.rfind(|winner| *winner != self.winner)?;
        Election::last_won_by(run, other, self.won_at)
    }

    /// The winner's leadership ended at `at`. Describes that if it stepped down within its own term.
    fn resignation(&self, run: &History, at: EventIndex) -> Option<Note> {
        let TraceEvent::Engine(Event::RoleChanged { term, why, .. }) = run.event(at) else {
            return None;
        };
        let why = match why {
            Some(Why::QuorumLost) => "no longer hears a majority, and ",
            Some(Why::Removed) => "is no member any more, and ",
            _ => "",
        };
        let leader = self.winner;
        let text = format!("n{leader} {why}steps down as the leader of term {term}.");
        (*term == self.term).then(|| Note::new(at, Tone::Plain, text))
    }
}
