//! Checks the rule `heeds-newer-term`: a node that got an answer in a newer term
//! does not act as the leader of an older one (Raft, 5.1).
//!
//! The other members ignore such a leader, so no other checker would notice it. But it accepts
//! proposals that it can never commit. A `Claim` is the meaning of a message in Raft's terms.

use std::collections::BTreeMap;

use afterimage_host::{NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, broken};
use crate::model::member::Claim;
use crate::model::trace::{Record, TraceEvent};

#[derive(Default, Clone)]
pub struct NewerTerm {
    /// The newest term in an answer that each node has received since its last boot.
    answered: BTreeMap<NodeId, Term>,
}

impl Checker for NewerTerm {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, _: &ClusterModel) -> CheckResult {
        if let TraceEvent::Boot { .. } = what {
            self.answered.remove(&id);
        }
        Ok(())
    }

    #[inline(always)]
    fn message(&mut self, record: &Record, _: &ClusterModel) -> CheckResult {
        let Some(id) = record.node else {
            return Ok(());
        };
        match &record.event {
            TraceEvent::Delivered { claim, .. } => {
                if let Some(term) = answer_term(*claim, id) {
                    let newest = self.answered.entry(id).or_default();
                    *newest = term.max(*newest);
                }
            }
            TraceEvent::Sent(sent) => {
                if let Claim::Leads(term, _) | Claim::HandsOver(term) = sent.claim
                    && let Some(&newest) = self.answered.get(&id)
                    && term < newest
                {
                    let text = format!("n{id}: leads in term {term}, answered in term {newest}");
                    return broken(text);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// The term of a message that `id` receives, if the message is an answer.
fn answer_term(claim: Claim, id: NodeId) -> Option<Term> {
    match claim {
        Claim::Answers(term) | Claim::Accepts(term, _) => Some(term),
        Claim::Votes(term, candidate) if candidate == id => Some(term), // else it asks for a vote
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use afterimage_host::Role::Leader;

    use super::super::testing::*;
    use crate::model::verdict::Invariant::HardStateMonotonic as RULE;

    #[test]
    fn a_leader_heeds_a_newer_term_in_an_answer() {
        // Node 1 leads in term 2, gets an answer from node 2, and may send it another heartbeat.
        let start = new_store().hard_state(1, 2, Some(1)).role(1, 2, Leader);
        let leads_on = |stream: Stream| stream.sent(1, 2, 2, heartbeat());
        let answered = |kind, term| start.delivered(1, 2, kind, term);
        leads_on(answered("heartbeat-reply", 2)).passes();
        answered("heartbeat-reply", 3).passes();
        leads_on(answered("heartbeat-reply", 3)).breaks(RULE);
        // A pre-vote only proposes a term, so its reply deposes no leader.
        leads_on(answered("pre-vote-reply", 3)).passes();
        // After a restart the node may have forgotten the newer term, which was not durable.
        let back = answered("vote-reply", 3).boot(1);
        leads_on(back.up(1, voted(empty(), 2, Some(1)))).passes();
    }
}
