//! Explains why a cluster did not converge after its faults ended (event `healed`): which member
//! lags, and what it waits for, or what the leader keeps sending it. `finding.rs` calls this.
//! Events are indexes into the run; `say` adds one to the story (`told`), with a sentence.

use std::collections::BTreeMap;

use afterimage_engine::{Event, NodeId, Role};

use super::history::Events;
use super::{FindingAndReason, Teller, Tone};
use crate::trace::TraceEvent;

/// A stall or a message that occurs at least this often counts as stuck.
const TIMES_STUCK: usize = 4;

/// The message that one node sent another most often.
struct Repeated {
    /// The event in which it was last sent.
    at: usize,
    times: usize,
    text: String,
}

impl Teller<'_> {
    /// Blames a log that waits for space, a missing leader, or the member that lags most behind.
    pub(super) fn explain_no_convergence(&mut self) -> Option<FindingAndReason> {
        let end = self.end;
        let is_healed = |what: &TraceEvent| matches!(what, TraceEvent::Healed { .. });
        let healed = self
            .history
            .events(0..end)
            .last_that(is_healed)
            .unwrap_or(0);
        if let Some(found) = self.explain_wait_for_space(healed) {
            return Some(found);
        }
        let (won, leader) = (self.history.events(0..end).rev())
            .find_map(|(at, what)| what.leads().and(Some((at, self.history.node(at)?))))?;
        let ends = |what: &TraceEvent| {
            matches!(
                what,
                TraceEvent::Engine(Event::RoleChanged { .. })
                    | TraceEvent::Boot { .. }
                    | TraceEvent::Killed
            )
        };
        if (self.history.events_of(leader, won + 1..end)).any(|(_, what)| ends(what)) {
            return self.explain_missing_leader(healed);
        }
        let since = healed.max(won);
        let leader_last = self.history.log(leader, end).last();
        let (last, behind) = (self.history.nodes())
            .filter(|id| *id != leader)
            .map(|id| (self.history.log(id, end).last(), id))
            .filter(|(last, _)| *last < leader_last)
            .filter(|(_, id)| self.most_repeated(leader, *id, since).is_some())
            .min()?;
        self.tell_election(leader, won + 1);
        let repeated = self.most_repeated(leader, behind, since)?;
        // The faults of other members are irrelevant here.
        self.keep_last_faults_of(behind);
        let text = format!(
            "n{leader} sends n{behind} the same for the {} time: `{}`.",
            super::ordinal(repeated.times as u64),
            repeated.text
        );
        let answer = self.most_repeated(behind, leader, since);
        let silent = match answer {
            Some(_) => String::new(),
            None => format!(" n{behind} gets it, and does not answer."),
        };
        // The trace does not show which of the two nodes is wrong, so neither is blamed.
        self.say(repeated.at, Tone::Plain, text + &silent, []);
        let answers = answer.is_some();
        if let Some(answer) = answer {
            let text = format!("n{behind} answers the same each time: `{}`.", answer.text);
            self.say(answer.at, Tone::Plain, text, []);
        }
        let text =
            format!("n{behind}'s log still ends at {last}, that of n{leader} at {leader_last}.");
        self.say(end, Tone::End, text, []);
        Some((
            format!(
                "n{behind} never caught up with n{leader}, the leader, although the faults were over."
            ),
            if answers {
                format!(
                    "It got the same message {} times, and gave the same answer. One of the two takes \
                 no notice of what the other says.",
                    repeated.times
                )
            } else {
                format!("It got the same message {} times.", repeated.times)
            },
        ))
    }

    /// A member whose log waits for space, although its disk has room again.
    fn explain_wait_for_space(&mut self, healed: usize) -> Option<FindingAndReason> {
        let is_stall = |what: &TraceEvent| matches!(what, TraceEvent::Engine(Event::Stalled));
        let ends = |what: &TraceEvent| {
            matches!(
                what,
                TraceEvent::Engine(Event::Durable { .. }) | TraceEvent::Boot { .. }
            )
        };
        let (node, began) = self.history.nodes().find_map(|node| {
            let events_from = |start| self.history.events_of(node, start..self.end);
            let last_progress = events_from(0).last_that(ends).unwrap_or(0);
            let began = events_from(last_progress).first_that(is_stall)?;
            let still = events_from(healed).filter(|(_, what)| is_stall(what));
            (still.count() >= TIMES_STUCK).then_some((node, began))
        })?;
        let text = format!("n{node}'s log finds no space, and waits.");
        self.say(began, Tone::Plain, text, []);
        let piece = self.history.latest(node, self.end, |what| match what {
            TraceEvent::Delivered {
                from,
                kind: "snapshot",
                ..
            } => Some(*from),
            _ => None,
        });
        let is_after_stall = |at: &usize| *at > began;
        if let Some((at, leader)) = piece.filter(|(at, _)| is_after_stall(at)) {
            let text =
                format!("n{node} gets a piece of n{leader}'s snapshot. No other piece comes.");
            self.say(at, Tone::Plain, text, []);
        }
        let waited = self.history.ms_between(began, self.end);
        let text = format!("n{node}'s log still waits for space, after {waited} ms.");
        self.say(self.end, Tone::End, text, []);
        Some((
            format!("n{node}'s log waits for space, although its disk has room again."),
            "Something in its store keeps the space that is held back for a full disk.".to_owned(),
        ))
    }

    /// Removes all faults from the story, except the last two of this node.
    fn keep_last_faults_of(&mut self, node: NodeId) {
        let faults = (self.told.values()).filter(|told| told.tone == Tone::Fault);
        let (own, others): (Vec<usize>, Vec<usize>) =
            (faults.map(|told| told.at)).partition(|at| self.history.node(*at) == Some(node));
        for at in others.iter().chain(own.iter().rev().skip(2)) {
            self.told.remove(at);
        }
    }

    fn explain_missing_leader(&mut self, healed: usize) -> Option<FindingAndReason> {
        let campaigns: Vec<(usize, NodeId)> = (self.history.events(healed..self.end))
            .filter_map(|(at, what)| match what {
                TraceEvent::Engine(Event::RoleChanged {
                    role: Role::PreCandidate | Role::Candidate,
                    ..
                }) => Some((at, self.history.node(at)?)),
                _ => None,
            })
            .collect();
        let (last, node) = *campaigns.last()?;
        let text = format!(
            "n{node} asks for votes, the {} attempt since the faults ended.",
            super::ordinal(campaigns.len() as u64)
        );
        self.say(last, Tone::Plain, text, []);
        let text = "There is still no leader.".to_owned();
        self.say(self.end, Tone::End, text, []);
        Some((
            "No leader was elected, although the faults were over.".to_owned(),
            String::new(),
        ))
    }

    /// The message that was sent most often, if at least `TIMES_STUCK` times. Ignores heartbeats.
    fn most_repeated(&self, from: NodeId, to: NodeId, since: usize) -> Option<Repeated> {
        let mut sent: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for (at, what) in self.history.events_of(from, since..self.end) {
            if let TraceEvent::Sent(message) = what
                && message.to == to
                && !message.message.kind().starts_with("heartbeat")
            {
                let (times, last) = sent.entry(self.history.text(at)).or_default();
                (*times, *last) = (*times + 1, at);
            }
        }
        let (text, (times, at)) = sent.into_iter().max_by_key(|(_, often)| *often)?;
        (times >= TIMES_STUCK).then(|| Repeated {
            at,
            times,
            text: text.trim_start_matches(&format!("send n{to} ")).to_owned(),
        })
    }
}
