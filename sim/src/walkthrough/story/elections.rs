//! The election part of a failure's *story*, the few events that explain it: how a node became
//! leader, two leaders of one term, a leader without a committed entry, a second vote.
//!
//! A `usize` is an event's index in the run; `self.end` is the failing event. `say` adds an event
//! with its text and related events to the story, `self.told`. `mod.rs` has the other conventions.

use std::collections::BTreeMap;

use afterimage_engine::{Event, Index, NodeId, Role, Term, Why};

use super::history::Events;
use super::{FindingAndReason, Teller, Tone, names};
use crate::member::Claim;
use crate::trace::TraceEvent;
use crate::trace::names::EntryName;

/// If a former leader learns of its successor within this time, the story omits the overlap.
const SOON_MS: u64 = 50;

/// The event in which a node won, and the term that it leads.
type Election = (usize, Term);

impl Teller<'_> {
    /// Explains why `node` must not lead: its term has a leader, or it lacks a committed entry.
    pub(super) fn explain_leader(&mut self, node: NodeId) -> Option<FindingAndReason> {
        let end = self.end;
        let term = self.what(end).leads()?;
        let other = (self.history.events(0..end)).find_map(|(at, what)| {
            let other = self.history.node(at).filter(|other| *other != node)?;
            (what.leads() == Some(term)).then_some((at, other))
        });
        if let Some((at, other)) = other {
            return Some(self.explain_two_leaders(term, (other, at), (node, end)));
        }
        let entry = self.missing_committed_entry(node, term)?;
        self.entry = Some(entry);
        self.tell_commit(entry, end);
        self.tell_election(node, end + 1);
        self.tell_missed_entry(node, entry);
        let text = format!(
            "n{node} leads term {term}, and does not have {entry}. It will overwrite what was committed."
        );
        self.say(end, Tone::End, text, []);
        let finding =
            format!("n{node} became leader without entry {entry}, which had been committed.");
        // `tell_election` has marked each forbidden vote as a wrong step.
        let voters: Vec<NodeId> = self
            .told
            .values()
            .filter(|told| told.tone == Tone::Wrong)
            .filter_map(|told| self.history.node(told.at))
            .collect();
        if !voters.is_empty() {
            self.fix =
                "Vote only for a candidate whose log is at least as up to date as the voter's.";
        }
        let reason = match &voters[..] {
            [] => String::new(),
            [one] => format!("n{one} had voted for it, although its own log was longer."),
            several => format!(
                "{} had voted for it, although their own logs were longer.",
                names(several)
            ),
        };
        Some((finding, reason))
    }

    fn explain_two_leaders(
        &mut self,
        term: Term,
        (first, won): (NodeId, usize),
        (second, end): (NodeId, usize),
    ) -> FindingAndReason {
        self.tell_election(first, won + 1);
        self.tell_election(second, end + 1);
        let mut double_voter = None;
        for voter in self.history.nodes().collect::<Vec<_>>() {
            let candidates = self.tell_double_vote(voter, term);
            if candidates == Some([first, second]) || candidates == Some([second, first]) {
                double_voter = Some(voter);
            }
        }
        let text = format!("n{second} leads term {term}, which n{first} leads already.");
        self.say(end, Tone::End, text, [won]);
        let reason = double_voter.map(|voter| format!("n{voter} had voted for both."));
        (
            format!("n{first} and n{second} are both leaders of term {term}."),
            reason.unwrap_or_default(),
        )
    }

    /// Explains that `node` voted for two candidates in `term`. `None` if it did not.
    pub(super) fn explain_double_vote(
        &mut self,
        node: NodeId,
        term: Term,
    ) -> Option<FindingAndReason> {
        let [former, candidate] = self.tell_double_vote(node, term)?;
        Some((
            format!("n{node} voted twice in term {term}: for n{former}, then for n{candidate}."),
            "Both can win with such a vote, and lead the same term.".to_owned(),
        ))
    }

    /// If `voter` voted for two candidates in `term`, adds both votes, and returns the candidates.
    fn tell_double_vote(&mut self, voter: NodeId, term: Term) -> Option<[NodeId; 2]> {
        let votes: Vec<(usize, NodeId)> = (self.history.events_of(voter, 0..self.end + 1))
            .filter_map(|(at, what)| match what {
                TraceEvent::Engine(Event::Voted { term: t, candidate }) if *t == term => {
                    Some((at, *candidate))
                }
                TraceEvent::Engine(Event::HardStateDurable { hard_state })
                    if hard_state.term == term =>
                {
                    Some((at, hard_state.vote?))
                }
                _ => None,
            })
            .collect();
        let (before, former) = *votes.first()?;
        let (again, candidate) = *votes.iter().find(|(_, candidate)| *candidate != former)?;
        let text = format!("n{voter} votes for n{former} in term {term}.");
        self.say(before, Tone::Promise, text, []);
        self.fix = "One vote a term: keep it on the disk before it is given, and look there first.";
        let text = format!("n{voter} votes again in term {term}, for n{candidate}.");
        self.say(again, Tone::Wrong, text, [before]);
        Some([former, candidate])
    }

    /// The first entry that was committed in an earlier term, and that this node's log
    /// does not have.
    fn missing_committed_entry(&self, node: NodeId, term: Term) -> Option<EntryName> {
        let own = self.history.log(node, self.end);
        let covered = own.snapshot.map_or(Index(0), |covered| covered.index);
        let (at, last) = (self.history.events(0..self.end))
            .filter_map(|(at, what)| match what {
                TraceEvent::Engine(Event::Committed { index, term: t }) if *t < term => {
                    Some((at, *index))
                }
                _ => None,
            })
            .max_by_key(|(at, index)| (*index, std::cmp::Reverse(*at)))?;
        let committed = self.history.log(self.history.node(at)?, at);
        (committed.entries.range(covered.next()..))
            .take_while(|(index, _)| **index <= last)
            .find(|(index, term)| own.entries.get(*index) != Some(*term))
            .map(|(index, term)| EntryName {
                term: *term,
                index: *index,
            })
    }

    /// Explains why a candidate never got an entry. It extends the line that `tell_wrong_vote` wrote.
    fn tell_missed_entry(&mut self, node: NodeId, entry: EntryName) {
        let Some(appended_at) = self.history.appended(entry, None) else {
            return;
        };
        let Some(leader) = self.history.node(appended_at) else {
            return;
        };
        // Find the first append to `node` that reaches this entry's index.
        let carries = |what: &TraceEvent| match what {
            TraceEvent::Sent(sent) if sent.to == node => {
                matches!(sent.claim, Claim::Leads(_, Some(last)) if last >= entry.index)
            }
            _ => false,
        };
        let sent = self
            .history
            .events_of(leader, appended_at..self.end)
            .first_that(carries);
        let lost = sent.and_then(|sent| {
            let same = |at: usize| self.history.sent(at) == Some(sent);
            (self.history.events(sent..self.end))
                .find(|(at, what)| matches!(what, TraceEvent::Dropped { .. }) && same(*at))
                .map(|(at, _)| at)
        });
        let why = match (sent, lost) {
            (None, _) => format!(" n{leader} never sent it {entry}."),
            (Some(_), Some(_)) => format!(" What carried {entry} to it was lost."),
            (Some(_), None) => return,
        };
        let candidacy = self.told.values_mut().rfind(|told| {
            told.tone == Tone::Plain && told.text.starts_with(&format!("n{node} asks for votes"))
        });
        if let Some(candidacy) = candidacy {
            candidacy.text += &why;
            candidacy.also.extend(lost);
        }
    }

    /// Adds to the story how `node` won its last election before the event `before`.
    pub(super) fn tell_election(&mut self, node: NodeId, before: usize) -> Option<Election> {
        let (won, term) = self.history.elected(node, before)?;
        if !self.told_elections.insert(won) {
            return Some((won, term));
        }
        let asks = |what: &TraceEvent| matches!(what, TraceEvent::Engine(Event::RoleChanged { role: Role::Candidate, term: asked, .. }) if *asked == term);
        let asked = (self.history.events_of(node, 0..won)).last_that(asks);
        let votes = self
            .history
            .votes_for(node, term, asked.unwrap_or(won)..won + 1);
        let granted: BTreeMap<NodeId, usize> = votes.map(|(at, voter)| (voter, at)).collect();
        if let Some(asked) = asked {
            for (voter, reply) in &granted {
                self.tell_wrong_vote(*voter, (node, asked), term, *reply);
            }
        }
        let stale_leader = self.tell_former_leader(node, won);
        if self.history.nodes().count() > 1 {
            let votes = if granted.is_empty() {
                String::new()
            } else {
                format!(" with the vote of {}", names(granted.keys()))
            };
            let text = format!("n{node} becomes leader of term {term}{votes}.{stale_leader}");
            self.say(won, Tone::Plain, text, granted.into_values());
        }
        Some((won, term))
    }

    /// Adds the vote to the story if Raft forbids it, because the candidate `node` has a less
    /// up-to-date log than `voter`. `asked` is the event that began the candidacy.
    fn tell_wrong_vote(
        &mut self,
        voter: NodeId,
        (node, asked): (NodeId, usize),
        term: Term,
        reply: usize,
    ) {
        let votes = |what: &TraceEvent| matches!(what, TraceEvent::Engine(Event::Voted { term: t, candidate }) if (*t, *candidate) == (term, node));
        let Some(voted) = self.history.events_of(voter, asked..reply).last_that(votes) else {
            return;
        };
        let voter_last = self.history.log(voter, voted).last();
        let candidate_last = self.history.log(node, asked).last();
        // Entries compare by term first, as in Raft's rule.
        if voter_last <= candidate_last {
            return;
        }
        let request = self.message_before(voter, node, voted);
        let text = format!(
            "n{voter} votes for n{node} all the same. Its own log reaches {voter_last}, \
             n{node}'s only {candidate_last}: by Raft's rule it had to refuse."
        );
        self.say(voted, Tone::Wrong, text, request.into_iter().chain([reply]));
        let text =
            format!("n{node} asks for votes in term {term}. Its log ends at {candidate_last}.");
        self.say(asked, Tone::Plain, text, []);
    }

    /// The message from `from` to which `node` reacts at event `at`.
    fn message_before(&self, node: NodeId, from: NodeId, at: usize) -> Option<usize> {
        let comes = |what: &TraceEvent| matches!(what, TraceEvent::Delivered { from: sender, .. } if *sender == from);
        let time_us = self.history.time_us(at);
        (self.history.events_of(node, 0..at).rev())
            .take_while(|(at, _)| self.history.time_us(*at) == time_us)
            .find_map(|(at, what)| comes(what).then_some(at))
    }

    /// Adds that the previous leader stepped down, if it did so within its term. Returns a sentence
    /// for the election's text if that node still believes that it leads, else an empty string.
    fn tell_former_leader(&mut self, node: NodeId, won: usize) -> String {
        let former = self.history.events(0..won).rev().find_map(|(at, what)| {
            let (term, id) = (what.leads()?, self.history.node(at)?);
            (id != node).then_some((at, id, term))
        });
        let Some((led, former, term)) = former else {
            return String::new();
        };
        let ends = |what: &TraceEvent| {
            matches!(
                what,
                TraceEvent::Engine(Event::RoleChanged { .. })
                    | TraceEvent::Died { .. }
                    | TraceEvent::Killed
                    | TraceEvent::PowerCut(_)
            )
        };
        let ended = (self.history.events_of(former, led + 1..won)).find(|(_, what)| ends(what));
        let next = (self.history.events_of(former, won..usize::MAX)).find(|(_, what)| ends(what));
        let hears_soon = next.is_some_and(|(at, _)| self.history.ms_between(won, at) <= SOON_MS);
        match ended {
            None if hears_soon => String::new(),
            None => format!(
                " n{former} does not know, and still takes itself for the leader of term {term}."
            ),
            Some((
                stepped_down,
                TraceEvent::Engine(Event::RoleChanged {
                    term: then, why, ..
                }),
            )) if *then == term => {
                let why = match why {
                    Some(Why::QuorumLost) => "no longer hears a majority, and ",
                    Some(Why::Removed) => "is no member any more, and ",
                    _ => "",
                };
                let text = format!("n{former} {why}steps down as the leader of term {term}.");
                self.say(stepped_down, Tone::Plain, text, []);
                String::new()
            }
            Some(_) => String::new(),
        }
    }
}
