//! The parts of a failure's explanation (its *story*) that concern commits. `finding.rs` tries the
//! `explain_..` methods, which return `None` if the failure is of another kind. Events are indexes
//! into the trace; `self.end` is the violation. `say` adds an event to the story, with a sentence.

use afterimage_engine::{Event, Index, NodeId};

use super::history::{Events, commits};
use super::{FindingAndReason, Teller, Tone, names};
use crate::member::Claim;
use crate::trace::names::EntryName;
use crate::trace::{Operation, TraceEvent};
use crate::walkthrough::data::answered_value;

impl Teller<'_> {
    /// Explains a leader that commits an entry of an older term, or one not durable on a majority.
    pub(super) fn explain_commit_of_leader(
        &mut self,
        node: NodeId,
        index: Index,
    ) -> Option<FindingAndReason> {
        let end = self.end;
        let entry = self.history.log(node, end).entry(index)?;
        self.entry = Some(entry);
        let (won, own) = self.history.elected(node, end)?;
        let steps_down = (self.history.events_of(node, won + 1..end)).any(|(_, what)| {
            matches!(
                what,
                TraceEvent::Engine(Event::RoleChanged { .. }) | TraceEvent::Boot { .. }
            )
        });
        if steps_down {
            return None;
        }
        if let Some(appended_at) = self.history.appended(entry, None)
            && let Some(author) = self.history.node(appended_at)
        {
            self.tell_election(author, appended_at);
            let text = format!("n{author} appends {entry}. It is not committed yet.");
            self.say(appended_at, Tone::Plain, text, []);
        }
        self.tell_election(node, end);
        if entry.term < own {
            let text = format!(
                "n{node} commits {entry} because a majority has it. As leader of term {own} it may only \
                 count entries of term {own}: until one of those is committed, another leader can still \
                 replace {entry}."
            );
            self.say(end, Tone::Wrong, text, []);
            self.fix = "Count replicas for entries of the leader's own term only; those before are \
                        committed with them.";
            return Some((
                format!("n{node} committed entry {entry} by counting replicas, though it was of an older term."),
                "A rule was broken, and nothing is lost yet: a later leader could still replace it.".to_owned(),
            ));
        }
        let disks = self.history.disks_with(entry, end);
        if disks.len() > self.history.nodes().count() / 2 {
            return None;
        }
        let on = if disks.is_empty() {
            "on no disk".to_owned()
        } else {
            format!("only on the disk of {}", names(&disks))
        };
        let text = format!("n{node} commits {entry}, which is {on}.");
        self.say(end, Tone::Wrong, text, []);
        self.fix =
            "Count a node only when the entry is on its disk. That goes for the leader, too.";
        Some((
            format!("n{node} committed entry {entry} too early."),
            format!("It was {on}, and a majority is needed."),
        ))
    }

    /// Two nodes apply different entries at one index.
    pub(super) fn explain_applied(
        &mut self,
        node: NodeId,
        entry: EntryName,
    ) -> Option<FindingAndReason> {
        let end = self.end;
        let (at, other, theirs) =
            (self.history.events(0..end)).find_map(|(at, what)| match what {
                TraceEvent::Engine(Event::Applied { entry: applied })
                    if applied.index == entry.index && applied.term != entry.term =>
                {
                    Some((at, self.history.node(at)?, EntryName::from(applied)))
                }
                _ => None,
            })?;
        self.entry = Some(theirs);
        self.tell_commit(theirs, end);
        self.tell_commit(entry, end);
        self.say(at, Tone::Promise, format!("n{other} applies {theirs}."), []);
        let text = format!("n{node} applies {entry} in its place.");
        self.say(end, Tone::End, text, [at]);
        Some((
            format!("n{node} applied entry {entry} where n{other} had applied {theirs}."),
            "Their states differ from here on.".to_owned(),
        ))
    }

    /// Adds to the story how an entry was committed: the leader's append, the disks that had it,
    /// and the reply to the client. Returns the event of its commit.
    pub(super) fn tell_commit(&mut self, entry: EntryName, before: usize) -> Option<usize> {
        let appended_at = self.history.appended(entry, None)?;
        let node = self.history.node(appended_at)?;
        self.tell_election(node, appended_at);
        let answer = self.answer_to_write(entry, before);
        let (whose, asked) = match answer {
            Some((_, asked, client, key)) => {
                (format!(", c{client}'s write to k{key}"), Some(asked))
            }
            None => (String::new(), None),
        };
        let text = format!("n{node} appends {entry}{whose}.");
        self.say(appended_at, Tone::Plain, text, asked);
        let commit = (self.history.events_of(node, appended_at..before))
            .first_that(|what| commits(what, entry.index));
        if let Some(commit) = commit {
            let disks = self.history.disks_with(entry, commit);
            let accepted =
                (self.history.events_of(node, appended_at..commit + 1)).filter_map(|(at, what)| {
                    match what {
                        TraceEvent::Delivered {
                            claim: Claim::Accepts(_, index),
                            ..
                        } if *index >= entry.index => Some(at),
                        _ => None,
                    }
                });
            let accepted: Vec<usize> = accepted.collect();
            let text = if disks.is_empty() {
                format!("n{node} counts {entry} as committed.")
            } else {
                format!(
                    "{entry} is on the {} of {}, {} of {} nodes: committed.",
                    if disks.len() == 1 { "disk" } else { "disks" },
                    names(&disks),
                    disks.len(),
                    self.history.nodes().count(),
                )
            };
            self.say(commit, Tone::Promise, text, accepted);
        }
        if let Some((told, asked, client, key)) = answer {
            let text = format!(
                "c{client} is told that its write is done: version {} of k{key}.",
                entry.index
            );
            self.say(told, Tone::Promise, text, [asked]);
        }
        commit
    }

    /// Finds the client's put in this entry. Returns (reply event, request event, client, key).
    fn answer_to_write(&self, entry: EntryName, before: usize) -> Option<(usize, usize, u64, u32)> {
        self.history.events(0..before).find_map(|(at, what)| {
            let TraceEvent::Reply {
                client,
                sequence,
                reply,
            } = what
            else {
                return None;
            };
            // The reply to a put has the entry's index as its version, and no value.
            if answered_value(reply) != (Some(entry.index.0), None) {
                return None;
            }
            let (asked, operation) = self.request(*client, *sequence)?;
            match operation {
                Operation::Put { key, .. } => Some((at, asked, *client, *key)),
                Operation::Get { .. } => None,
            }
        })
    }
}
