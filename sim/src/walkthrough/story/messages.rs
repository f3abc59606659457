//! Explains a failed run in which a node sent a forbidden message: as a deposed leader, or claiming
//! state that is not durable yet. `say` adds an event to the failure's story. `self.end` is the
//! event that broke the rule, and `self.fix` the advice. See also `mod.rs`.

use afterimage_engine::{Event, Role};

use super::{FindingAndReason, Teller, Tone};
use crate::member::{Claim, Sent};
use crate::trace::TraceEvent;

impl Teller<'_> {
    /// Explains a message from a leader that had already heard of a newer term.
    pub(super) fn explain_ignored_term(&mut self, sent: &Sent) -> Option<FindingAndReason> {
        let (from, own) = (sent.from, sent.claim.term()?);
        let (heard, informant, newer) =
            (self.history.events_of(from, 0..self.end)).find_map(|(at, what)| match what {
                TraceEvent::Delivered {
                    from: informant,
                    claim,
                    ..
                } => {
                    let newer = claim.term().filter(|term| *term > own)?;
                    Some((at, *informant, newer))
                }
                _ => None,
            })?;
        self.tell_election(from, heard);
        let text =
            format!("n{informant} tells n{from}, the leader of term {own}, of term {newer}.");
        self.say(heard, Tone::Promise, text, self.history.sent(heard));
        let to = sent.to;
        let text = format!("n{from} still speaks to n{to} as the leader of term {own}.");
        self.say(self.end, Tone::Wrong, text, [heard]);
        self.fix = "Step down on any message of a newer term, an answer as well.";
        Some((
            format!(
                "n{from} went on as the leader of term {own} after it had heard of term {newer}."
            ),
            "Others may have a new leader by then, and what it takes from clients is lost."
                .to_owned(),
        ))
    }

    /// Explains a message that claims more than the sender's disk holds.
    pub(super) fn explain_early_message(&mut self, sent: &Sent) -> Option<FindingAndReason> {
        let Sent {
            from, to, claim, ..
        } = *sent;
        let end = self.end;
        // The claimed term (`None` for entries), then the claim and the unsynced change in words.
        let (wanted, said, done) = match claim {
            Claim::Votes(term, candidate) if candidate != from => (
                Some(term),
                format!("its vote for n{candidate} in term {term}"),
                format!(
                    "n{from} votes for n{candidate} in term {term}. The vote is not on its disk yet."
                ),
            ),
            Claim::Accepts(_, index) => (
                None,
                format!("that it has the log up to {index}"),
                format!(
                    "n{from} receives the entries up to {index}. They are not on its disk yet."
                ),
            ),
            _ => {
                let term = claim.term()?;
                (
                    Some(term),
                    format!("that it is in term {term}"),
                    format!("n{from} enters term {term}. That is not on its disk yet."),
                )
            }
        };
        // The event in which the sender made that change in memory.
        let begun =
            (self.history.events_of(from, 0..end)).rfind(|(_, what)| match (what, wanted, claim) {
                (
                    TraceEvent::Engine(Event::Appended { entries }),
                    None,
                    Claim::Accepts(_, index),
                ) => entries.iter().any(|entry| entry.index == index),
                (TraceEvent::Engine(Event::Voted { term, .. }), Some(wanted), _) => *term == wanted,
                (TraceEvent::Engine(Event::RoleChanged { term, role, .. }), Some(wanted), _) => {
                    *term == wanted && *role != Role::PreCandidate
                }
                _ => false,
            });
        self.fix = "Sync first, then send.";
        if let Some((begun, _)) = begun {
            self.say(begun, Tone::Plain, done, []);
            let synced =
                (self.history.events_of(from, begun..end).rev()).find_map(
                    |(at, what)| match what {
                        TraceEvent::Engine(Event::Durable { index }) => Some((at, *index)),
                        _ => None,
                    },
                );
            if let (Some((at, covered)), Claim::Accepts(..)) = (synced, claim) {
                let text =
                    format!("A sync of n{from} ends. It covers the entries up to {covered}.");
                self.say(at, Tone::Plain, text, []);
                self.fix =
                    "Acknowledge what a sync covers, and nothing that was written after it began.";
            }
        }
        let text = format!(
            "n{from} tells n{to} {said}, before the disk has it. A power cut could undo it, and n{to} relies on it."
        );
        self.say(end, Tone::Wrong, text, begun.map(|(at, _)| at));
        Some((
            format!("n{from} told n{to} {said} before that was on its disk."),
            "A power cut could undo it, and others rely on it already.".to_owned(),
        ))
    }
}
