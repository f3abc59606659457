//! The events behind a forbidden message. Messages of all protocols are seen as their [`Claim`]: what
//! they say about the sender's term, vote or log.

use afterimage_host::{Event, Role};

use super::Note;
use super::actions::action_note;
use super::history::{Events, History};
use crate::model::RuleId;
use crate::model::member::Claim;
use crate::model::trace::TraceEvent;

/// If the violation is a message: where its sender heard of a newer term, or did what it claims.
pub(super) fn context(run: &History, rule: RuleId) -> Option<Note> {
    let TraceEvent::Sent(sent) = run.event(run.failed_at) else {
        return None;
    };
    let at = if rule == RuleId::HeedsNewerTerm {
        let received = run.received(sent.from, 0..run.failed_at);
        received.last_that(|message| message.claim.term() > sent.claim.term())
    } else {
        let earlier = run.events_of(sent.from, 0..run.failed_at);
        earlier.last_that(|event| makes_true_in_memory(event, sent.claim))
    };
    action_note(run, at?)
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
