//! Checks the rule `persist-before-send`: the term, vote or accepted entries that a message states
//! (its [`Claim`]) must be durable on the sender's disk before it is sent.

use std::collections::BTreeMap;

use afterimage_host::{Event, Index, NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, StoreModel, broken};
use crate::model::member::Claim;
use crate::model::trace::{Record, TraceEvent};

/// Raft, figure 2: "updated on stable storage before responding to RPCs".
#[derive(Default, Clone)]
pub struct PersistBeforeSend {
    nodes: BTreeMap<NodeId, Terms>,
}

/// Since the node's start.
#[derive(Default, Clone)]
struct Terms {
    /// The newest one that its store was given. It may never become durable by itself.
    given: Term,
    /// The durable index at the end of each term. An answer that was true then is only late,
    /// whatever a later leader has replaced since.
    ends: BTreeMap<Term, Index>,
}

impl Terms {
    fn pass(&mut self, from: Term, to: Term, store: &StoreModel) {
        if from < to {
            let end = self.ends.entry(from).or_default();
            *end = store.durable_index().max(*end);
        }
        self.given = self.given.max(to);
    }
}

impl Checker for PersistBeforeSend {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        match what {
            TraceEvent::Boot { .. } => _ = self.nodes.remove(&id),
            TraceEvent::Engine(Event::HardStateSubmitted { hard_state }) => {
                let (terms, store) = (self.nodes.entry(id).or_default(), &model.node(id).store);
                terms.pass(
                    terms.given.max(store.hard_state().term),
                    hard_state.term,
                    store,
                );
            }
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => {
                let (terms, store) = (self.nodes.entry(id).or_default(), &model.node(id).store);
                terms.pass(store.hard_state().term, hard_state.term, store);
            }
            _ => {}
        }
        Ok(())
    }

    #[inline(always)]
    fn message(&mut self, record: &Record, model: &ClusterModel) -> CheckResult {
        let TraceEvent::Sent(sent) = &record.event else {
            return Ok(());
        };
        let end_of = |term| self.nodes.get(&sent.from)?.ends.get(&term).copied();
        check(&model.node(sent.from).store, sent.claim, end_of).map_err(|detail| {
            let (from, to, kind) = (sent.from, sent.to, sent.message.kind());
            detail.prefixed(&format!("n{from}: {kind} to n{to}"))
        })
    }
}

fn check(store: &StoreModel, claim: Claim, end_of: impl Fn(Term) -> Option<Index>) -> CheckResult {
    let Some(term) = claim.term() else {
        return Ok(());
    };
    let durable = store.hard_state();
    if durable.term < term {
        let durable = durable.term;
        return broken(format!("sends in term {term}, durable is {durable}"));
    }
    match claim {
        // If a later term is durable, no other vote in the earlier term can follow.
        Claim::Votes(_, candidate) if durable.term == term && durable.vote != Some(candidate) => {
            broken(format!("the vote in term {term} is not durable"))
        }
        Claim::Accepts(_, index) if index > store.durable_index() && Some(index) > end_of(term) => {
            let durable = store.durable_index();
            broken(format!("accepts up to {index}, durable up to {durable}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use afterimage_host::raft::Body;
    use afterimage_host::{Index, Term};

    use super::super::testing::*;
    use crate::model::verdict::Invariant::PersistBeforeSend as RULE;

    /// Node 1 sends a message in `term`. Durable on its disk are term 2, a vote for node 3, and
    /// entry 1; entry 2 is not. Entries are written `term/index` (see `testing.rs`).
    fn sends(term: u64, to: u64, body: Body) -> Stream {
        let voted = new_store().hard_state(1, 2, Some(3));
        voted
            .append(1, "2/1..2")
            .durable(1, 1)
            .sent(1, to, term, body)
    }

    #[test]
    fn a_term_is_durable_before_a_message_names_it() {
        let (round, granted) = (1, true);
        sends(2, 2, Body::HeartbeatReply { round }).passes();
        sends(1, 2, Body::HeartbeatReply { round }).passes();
        sends(3, 2, Body::HeartbeatReply { round }).breaks(RULE);
        sends(3, 2, Body::VoteReply { granted: false }).breaks(RULE);
        sends(3, 2, Body::PreVoteReply { granted }).passes();
        let request = Body::PreVote {
            last_index: Index(1),
            last_term: Term(2),
        };
        sends(3, 2, request).passes();
    }

    #[test]
    fn a_vote_is_durable_before_it_is_given() {
        let granted = true;
        sends(2, 3, Body::VoteReply { granted }).passes();
        sends(2, 2, Body::VoteReply { granted }).breaks(RULE);
        sends(2, 2, Body::VoteReply { granted: false }).passes();
        sends(1, 2, Body::VoteReply { granted }).passes();
        // Requesting votes implies a vote for itself, but node 1 has voted for node 3.
        let request = Body::Vote {
            last_index: Index(1),
            last_term: Term(2),
            handover: false,
        };
        sends(2, 2, request).breaks(RULE);
    }

    #[test]
    fn entries_are_durable_before_they_are_accepted() {
        let accepted = |index| Body::AppendAccepted {
            match_index: Index(index),
        };
        sends(2, 3, accepted(1)).passes();
        sends(2, 3, accepted(2)).breaks(RULE);
        sends(3, 3, accepted(1)).breaks(RULE);
        // Entry 1 was durable, but its replacement is not yet.
        new_store()
            .hard_state(1, 2, None)
            .append(1, "1/1")
            .durable(1, 1)
            .append(1, "2/1")
            .sent(1, 3, 2, accepted(1))
            .breaks(RULE);
        // An answer may be late, if it was true when its term ended.
        let replaced = |durable| {
            let store = new_store().hard_state(1, 2, None).append(1, "2/1..2");
            let store = store.durable(1, durable).hard_state(1, 3, None);
            store.append(1, "3/2")
        };
        replaced(2).sent(1, 3, 2, accepted(2)).passes();
        replaced(2).sent(1, 3, 3, accepted(2)).breaks(RULE);
        replaced(1).sent(1, 3, 2, accepted(2)).breaks(RULE);
        // Term 3 ends before it is written, and term 4 is written in its place.
        let skipped = |durable| {
            let store = new_store().hard_state(1, 2, None).append(1, "2/1..2");
            let store = store.submitted(1, 3, None).durable(1, durable);
            store.submitted(1, 4, None).append(1, "4/2")
        };
        let written = |durable| skipped(durable).hard_state(1, 4, None);
        written(2).sent(1, 3, 3, accepted(2)).passes();
        written(2).sent(1, 3, 4, accepted(2)).breaks(RULE);
        written(1).sent(1, 3, 3, accepted(2)).breaks(RULE);
        skipped(2).sent(1, 3, 3, accepted(2)).breaks(RULE);
        // Entries that a snapshot covers are durable.
        new_store()
            .hard_state(1, 2, None)
            .installed(1, "1/5", DROPS_LOG)
            .sent(1, 3, 2, accepted(5))
            .passes();
    }
}
