//! Explains a failed run in which a follower committed an entry that differs from its leader's.

use afterimage_engine::{Index, NodeId};

use super::election::election_notes;
use super::explanation::Explanation;
use super::history::{EventIndex, Events, History};
use super::note::{Note, Tone};
use crate::member::Claim;

/// Blames the leader if it counted an acknowledgement from an earlier term, else the follower.
pub(super) fn explain_wrong_commit(
    run: &History,
    node: NodeId,
    index: Index,
) -> Option<Explanation> {
    let messages = run.received(node, 0..run.failed_at);
    let mut from_leaders = messages.pick(|message| match message.claim {
        Claim::Leads(term, _) => Some((message.from, term)),
        _ => None,
    });
    let (heard_at, (leader, term)) = from_leaders.next_back()?;
    let wrong = run.log(node, run.failed_at).entry(index)?;
    let right = run.log(leader, run.failed_at).entry(index)?;
    if right == wrong {
        return None;
    }
    let mut notes = election_notes(run, leader, run.failed_at);
    for (entry, holder) in [(wrong, node), (right, leader)] {
        if let Some(at) = run.appended_at(entry, holder) {
            let text = format!("n{holder} appends {entry}.");
            notes.push(Note::new(at, Tone::Plain, text));
        }
    }
    let (reason, fix);
    if let Some(arrived_at) = stale_ack(run, leader, node, index)
        && let Some(sent_at) = run.sent_at(arrived_at)
    {
        let text = format!("n{node} answers n{leader}: it has the log up to entry {index}.");
        notes.push(Note::new(sent_at, Tone::Plain, text));
        let text = format!(
            "The answer arrives, and n{leader} counts it. But it is about what n{leader} had sent \
             in an earlier term, and other entries have taken that place."
        );
        notes.push(Note::new(arrived_at, Tone::Mistake, text).related_to([sent_at]));
        let text =
            format!("n{node} is told that {wrong} is committed. What was committed is {right}.");
        notes.push(Note::new(run.failed_at, Tone::Symptom, text).related_to([arrived_at]));
        reason = format!(
            "The leader of term {term} had counted an answer to what it had sent before it was \
             elected."
        );
        fix = "Count only answers to what was sent in the leader's own term.";
    } else {
        let text = format!(
            "n{leader}, the leader of term {term}, tells n{node} how far the log is committed. It \
             has not made sure yet that entry {index} of n{node} is its own."
        );
        notes.push(Note::new(heard_at, Tone::Plain, text));
        let text = format!(
            "n{node} takes its own entry {wrong} for committed. What was committed is {right}."
        );
        notes.push(Note::new(run.failed_at, Tone::Mistake, text).related_to([heard_at]));
        reason = format!(
            "n{node} went by the end of its own log, which may hold entries of an older term."
        );
        fix = "Let a follower commit only up to the last entry that an append of this leader has \
               matched.";
    }
    Some(Explanation {
        finding: format!(
            "n{node} committed entry {wrong}, and n{leader} has {right} in its place."
        ),
        reason,
        fix,
        notes,
        entry: Some(wrong),
        ..Explanation::default()
    })
}

/// When the leader got an acknowledgement of `index` that the follower had sent in an earlier term.
fn stale_ack(run: &History, leader: NodeId, follower: NodeId, index: Index) -> Option<EventIndex> {
    let (won_at, current) = run.elected(leader, run.failed_at)?;
    let messages = run.received(leader, won_at..run.failed_at);
    messages.first_that(|message| match message.claim {
        Claim::Accepts(term, acked) => message.from == follower && acked >= index && term < current,
        _ => false,
    })
}
