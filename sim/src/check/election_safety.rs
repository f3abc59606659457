//! Checks the rule `election-safety`: there is at most one leader per term (Raft thesis, figure
//! 3.2).

use std::collections::BTreeMap;

use afterimage_host::{NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::model::member::Claim;
use crate::model::trace::{Record, TraceEvent};

/// A node counts as a leader if it reports that role or sends messages as a leader.
#[derive(Default, Clone)]
pub struct ElectionSafety {
    leaders: BTreeMap<Term, NodeId>,
}

impl Checker for ElectionSafety {
    fn record(&mut self, record: &Record, _: &ClusterModel) -> CheckResult {
        match (record.event.leads(), record.node) {
            // A protocol without terms reports term 0.
            (Some(term @ Term(1..)), Some(id)) => self.note_leader(term, id),
            _ => Ok(()),
        }
    }

    #[inline(always)]
    fn message(&mut self, record: &Record, _: &ClusterModel) -> CheckResult {
        if let TraceEvent::Sent(sent) = &record.event
            && let Claim::Leads(term, _) = sent.claim
        {
            self.note_leader(term, sent.from)?;
        }
        Ok(())
    }
}

impl ElectionSafety {
    pub(super) fn forget_after(&mut self, last: Term) {
        self.leaders.retain(|term, _| *term <= last);
    }

    fn note_leader(&mut self, term: Term, node: NodeId) -> CheckResult {
        let leader = *self.leaders.entry(term).or_insert(node);
        if leader != node {
            return broken(format!("n{leader} and n{node} lead in term {term}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use afterimage_host::Role::{Candidate, Leader};

    use super::super::testing::*;
    use crate::model::verdict::Invariant::ElectionSafety as RULE;

    #[test]
    fn a_term_has_at_most_one_leader() {
        // A `Stream` is a hand-written trace. Arguments: `role(node, term, role)`.
        let start = Stream::new().role(1, 2, Leader);
        start.role(2, 3, Leader).role(1, 4, Leader).passes();
        start.role(2, 2, Candidate).passes();
        start.role(2, 2, Leader).breaks(RULE);
    }

    #[test]
    fn a_node_that_sends_as_a_leader_is_one() {
        // Arguments: `hard_state(node, term, vote)`, `sent(from, to, term, body)`.
        let start = Stream::new()
            .hard_state(1, 2, None)
            .hard_state(2, 3, None)
            .sent(1, 3, 2, heartbeat());
        start.sent(2, 3, 3, heartbeat()).passes();
        start.sent(2, 3, 2, heartbeat()).breaks(RULE);
    }
}
