//! Checks the rule `hard-state-monotonic` on a run's trace. The *hard state* is a node's term and
//! vote: the term never decreases, and a vote that was cast never changes within its term.

use std::collections::BTreeMap;
use std::hash::Hash;

use afterimage_host::{Event, HardState, NodeId, Role, Term};
use xxhash_rust::xxh3::Xxh3;

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::model::trace::TraceEvent;

/// This holds on the disk over the whole run, and in memory within an incarnation: from the start
/// of a process to its end. (`acked-durable` judges what a crash does to the hard state.)
#[derive(Default, Clone)]
pub struct HardStateMonotonic {
    nodes: BTreeMap<NodeId, Newest>,
}

#[derive(Default, Clone, Hash)]
struct Newest {
    /// The hard state on the disk.
    durable: HardState,
    /// The hard state that this incarnation uses. It may not be durable yet.
    memory: HardState,
}

impl HardStateMonotonic {
    fn node(&mut self, id: NodeId) -> &mut Newest {
        self.nodes.entry(id).or_default()
    }
}

impl Checker for HardStateMonotonic {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, _: &ClusterModel) -> CheckResult {
        match what {
            TraceEvent::Boot { .. } => {
                self.node(id).memory = HardState::default();
                Ok(())
            }
            TraceEvent::Up(contents) => {
                let newest = self.node(id);
                newest.durable = contents.hard_state;
                advance(&mut newest.memory, contents.hard_state)
            }
            TraceEvent::Engine(Event::HardStateDurable { hard_state }) => {
                advance(&mut self.node(id).durable, *hard_state)
            }
            TraceEvent::Engine(Event::Voted { term, candidate }) => {
                advance(&mut self.node(id).memory, in_term(*term, Some(*candidate)))
            }
            // The term of a pre-candidate may be one that it only asks about, and has not entered.
            TraceEvent::Engine(Event::RoleChanged { term, role, .. })
                if *role != Role::PreCandidate =>
            {
                let newest = self.node(id);
                let vote = newest.memory.vote.filter(|_| newest.memory.term == *term);
                advance(&mut newest.memory, in_term(*term, vote))
            }
            _ => Ok(()),
        }
    }

    fn hash_memory(&self, hasher: &mut Xxh3) {
        self.nodes.hash(hasher);
    }
}

fn in_term(term: Term, vote: Option<NodeId>) -> HardState {
    HardState { term, vote }
}

fn advance(old: &mut HardState, new: HardState) -> CheckResult {
    if new.term < old.term {
        return broken(format!(
            "the term went from {} back to {}",
            old.term, new.term
        ));
    }
    if new.term == old.term && old.vote.is_some() && new.vote != old.vote {
        return broken(format!("the vote in term {} changed", new.term));
    }
    *old = new;
    Ok(())
}

#[cfg(test)]
mod tests {
    // The tests build traces by hand. The first two arguments of `hard_state`, `submitted`,
    // `voted` and `role` are the node and the term.
    use super::super::testing::*;
    use crate::model::verdict::Invariant::HardStateMonotonic as RULE;

    #[test]
    fn on_disk() {
        let start = new_store().hard_state(1, 2, Some(3));
        start.hard_state(1, 3, None).passes();
        start.hard_state(1, 2, Some(3)).passes();
        start.hard_state(1, 1, None).breaks(RULE);
        start.hard_state(1, 2, Some(1)).breaks(RULE);
        start.hard_state(1, 2, None).breaks(RULE);
    }

    #[test]
    fn in_memory() {
        use afterimage_host::Role::{Candidate, Follower, PreCandidate};
        let start = new_store().voted(1, 2, 3);
        start.voted(1, 2, 3).voted(1, 3, 1).passes();
        start.voted(1, 2, 1).breaks(RULE);
        start.voted(1, 1, 1).breaks(RULE);
        start.role(1, 3, Candidate).voted(1, 3, 1).passes();
        start.role(1, 2, Follower).voted(1, 2, 1).breaks(RULE);
        start.role(1, 1, Follower).breaks(RULE);
        start.role(1, 3, PreCandidate).role(1, 2, Follower).passes();
        // A state that was not durable is forgotten with the process.
        start.boot(1).up(1, empty()).voted(1, 2, 1).passes();
        let recovered = voted(empty(), 2, Some(3));
        start
            .submitted(1, 2, Some(3))
            .boot(1)
            .up(1, recovered)
            .voted(1, 2, 1)
            .breaks(RULE);
    }
}
