//! Explains a failed run in which a node sent a forbidden message. Messages of all protocols are
//! seen as their [`Claim`]: what they say about the sender's term, vote or log.

use afterimage_engine::{Event, Role};

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{Events, History};
use super::note::{Note, Tone};
use crate::member::{Claim, Sent};
use crate::trace::TraceEvent;

/// A leader sent a message after it had heard of a newer term.
pub(super) fn explain_ignored_term(run: &History, sent: &Sent) -> Option<Explanation> {
    let (from, to, term) = (sent.from, sent.to, sent.claim.term()?);
    let mut received = run.received(from, 0..run.failed_at);
    let (heard_at, news) = received.find(|(_, message)| message.claim.term() > Some(term))?;
    let (informant, newer) = (news.from, news.claim.term()?);
    let mut notes = election_notes(run, from, heard_at);
    let text = format!("n{informant} tells n{from}, the leader of term {term}, of term {newer}.");
    notes.push(Note::new(heard_at, Tone::Promise, text).related_to(run.sent_at(heard_at)));
    let text = format!("n{from} still speaks to n{to} as the leader of term {term}.");
    notes.push(Note::new(run.failed_at, Tone::Mistake, text).related_to([heard_at]));
    Some(Explanation {
        finding: format!(
            "n{from} went on as the leader of term {term} after it had heard of term {newer}."
        ),
        reason: "Others may have a new leader by then, and what it takes from clients is lost."
            .to_owned(),
        fix: "Step down on any message of a newer term, an answer as well.",
        notes,
        ..Explanation::default()
    })
}

/// A message claimed more than the sender's disk held.
pub(super) fn explain_early_message(run: &History, sent: &Sent) -> Option<Explanation> {
    let (from, to, claim) = (sent.from, sent.to, sent.claim);
    let term = claim.term()?;
    let (claim_in_words, change_in_words) = match claim {
        // A candidate's request counts as its vote for itself. That is told as a new term, below.
        Claim::Votes(_, candidate) if candidate != from => (
            format!("its vote for n{candidate} in term {term}"),
            format!("votes for n{candidate} in term {term}. The vote is not on its disk yet"),
        ),
        Claim::Accepts(_, index) => (
            format!("that it has the log up to {index}"),
            format!("receives the entries up to {index}. They are not on its disk yet"),
        ),
        _ => (
            format!("that it is in term {term}"),
            format!("enters term {term}. That is not on its disk yet"),
        ),
    };
    let earlier = run.events_of(from, 0..run.failed_at);
    let changed_at = earlier.last_that(|event| makes_true_in_memory(event, claim));
    let text = format!(
        "n{from} tells n{to} {claim_in_words}, before the disk has it. A power cut could undo it, \
         and n{to} relies on it."
    );
    let mut notes = vec![Note::new(run.failed_at, Tone::Mistake, text).related_to(changed_at)];
    let mut fix = "Sync first, then send.";
    if let Some(changed_at) = changed_at {
        let text = format!("n{from} {change_in_words}.");
        notes.push(Note::new(changed_at, Tone::Plain, text));
        let last_sync = run.latest(from, run.failed_at, |event| match event {
            TraceEvent::Engine(Event::Durable { index }) => Some(*index),
            _ => None,
        });
        // If a sync ended after the entries arrived, the sender probably took it to cover them.
        if let (Claim::Accepts(..), Some((synced_at, durable))) = (claim, last_sync)
            && synced_at > changed_at
        {
            let text = format!("A sync of n{from} ends. It covers the entries up to {durable}.");
            notes.push(Note::new(synced_at, Tone::Plain, text));
            fix = "Acknowledge what a sync covers, and nothing that was written after it began.";
        }
    }
    Some(Explanation {
        finding: format!("n{from} told n{to} {claim_in_words} before that was on its disk."),
        reason: "A power cut could undo it, and others rely on it already.".to_owned(),
        fix,
        notes,
        ..Explanation::default()
    })
}

/// Whether this event of the sender is the append, the vote or the new term that `claim` reports.
fn makes_true_in_memory(event: &TraceEvent, claim: Claim) -> bool {
    let TraceEvent::Engine(event) = event else {
        return false;
    };
    match (claim, event) {
        (Claim::Accepts(_, index), Event::Appended { entries }) => {
            entries.iter().any(|entry| entry.index == index)
        }
        (Claim::Accepts(..), _) => false,
        // A pre-candidate has not entered a new term, nor voted.
        (_, Event::RoleChanged { role, .. }) if *role == Role::PreCandidate => false,
        (_, Event::RoleChanged { term, .. } | Event::Voted { term, .. }) => {
            claim.term() == Some(*term)
        }
        _ => false,
    }
}
