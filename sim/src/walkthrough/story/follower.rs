//! Explains a failure in which a follower committed an entry that differs from its leader's.
//! Events are indexes into the trace; `self.end` is the violation. `say` adds an event to the
//! explanation, with a sentence and related events.

use afterimage_engine::{Index, NodeId, Term};

use super::{FindingAndReason, Teller, Tone};
use crate::member::Claim;
use crate::trace::TraceEvent;
use crate::trace::names::EntryName;

impl Teller<'_> {
    /// Called by `finding.rs`. Returns what broke and why; `None` for another kind of failure.
    pub(super) fn explain_commit_of_follower(
        &mut self,
        node: NodeId,
        index: Index,
    ) -> Option<FindingAndReason> {
        let end = self.end;
        let entry = self.history.log(node, end).entry(index)?;
        let (heard, (leader, led_term)) = self.last_leader(node)?;
        let right = self.history.log(leader, end).entry(index)?;
        if right == entry {
            return None;
        }
        self.entry = Some(entry);
        self.tell_election(leader, end);
        for (entry, holder) in [(entry, node), (right, leader)] {
            if let Some(at) = self.history.appended(entry, Some(holder)) {
                let text = format!("n{holder} appends {entry}.");
                self.say(at, Tone::Plain, text, []);
            }
        }
        if let Some(found) = self.explain_late_answer((leader, led_term), (node, entry), right) {
            return Some(found);
        }
        let text = format!(
            "n{leader}, the leader of term {led_term}, tells n{node} how far the log is committed. It has not \
             made sure yet that entry {index} of n{node} is its own."
        );
        self.say(heard, Tone::Plain, text, []);
        let text = format!(
            "n{node} takes its own entry {entry} for committed. What was committed is {right}."
        );
        self.say(end, Tone::Wrong, text, [heard]);
        self.fix = "Let a follower commit only up to the last entry that an append of this leader has matched.";
        Some((
            format!("n{node} committed entry {entry}, and n{leader} has {right} in its place."),
            format!(
                "n{node} went by the end of its own log, which may hold entries of an older term."
            ),
        ))
    }

    /// The case in which the leader is to blame: it counted an acknowledgement from an earlier
    /// term. `entry` is the follower's entry, `right` the leader's at the same index.
    fn explain_late_answer(
        &mut self,
        (leader, led_term): (NodeId, Term),
        (node, entry): (NodeId, EntryName),
        right: EntryName,
    ) -> Option<FindingAndReason> {
        let (won, _) = self.history.elected(leader, self.end)?;
        let (answered, sent) =
            (self.history.events_of(leader, won..self.end)).find_map(|(at, what)| match what {
                TraceEvent::Delivered {
                    from,
                    claim: Claim::Accepts(term, index),
                    ..
                } if *from == node && *index >= entry.index && *term < led_term => {
                    Some((at, self.history.sent(at)?))
                }
                _ => None,
            })?;
        let text = format!(
            "n{node} answers n{leader}: it has the log up to entry {}.",
            entry.index
        );
        self.say(sent, Tone::Plain, text, []);
        let text = format!(
            "The answer arrives, and n{leader} counts it. But it is about what \
             n{leader} had sent in an earlier term, and other entries have taken that place."
        );
        self.say(answered, Tone::Wrong, text, [sent]);
        let text =
            format!("n{node} is told that {entry} is committed. What was committed is {right}.");
        self.say(self.end, Tone::End, text, [answered]);
        self.fix = "Count only answers to what was sent in the leader's own term.";
        Some((
            format!("n{node} committed entry {entry}, and n{leader} has {right} in its place."),
            format!(
                "The leader of term {led_term} had counted an answer to what it had sent before it was elected."
            ),
        ))
    }

    /// The last message from a leader that reached the node: (its event, (leader, term)).
    fn last_leader(&self, node: NodeId) -> Option<(usize, (NodeId, Term))> {
        self.history.latest(node, self.end, |what| match what {
            TraceEvent::Delivered {
                from,
                claim: Claim::Leads(term, _),
                ..
            } => Some((*from, *term)),
            _ => None,
        })
    }
}
