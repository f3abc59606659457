//! Watches a run's records for membership changes that are committed or undone, and for leadership
//! transfers. Each yields a *label*: the name of a coverage counter in `sometimes.rs`.

use std::collections::BTreeMap;

use afterimage_host::{Event, Index, Membership, NodeId, Role, Term};

use super::{Record, TraceEvent};
use crate::model::member::Claim;

/// Follows each change from its proposal to its commit.
#[derive(Debug, Clone, Default)]
pub(super) struct Changes {
    /// The cluster's initial members.
    founders: Membership,
    nodes: BTreeMap<NodeId, Node>,
    /// Nodes to which a leader has handed over, with the term of that leader.
    successors: BTreeMap<NodeId, Term>,
}

#[derive(Debug, Clone, Default)]
struct Node {
    leads: bool,
    membership: Membership,
    /// The index of the entry with this membership.
    changed_at: Index,
    /// Changes that this leader proposed and that are not committed yet, with their labels.
    proposed: Vec<(Index, &'static str)>,
}

impl Changes {
    /// Takes the next record of the run. Returns the labels to count for it.
    pub fn record(&mut self, record: &Record) -> Vec<&'static str> {
        match (&record.event, record.node) {
            (TraceEvent::Members(founders), _) => self.founders = founders.clone(),
            (TraceEvent::Sent(sent), _) => {
                if let Claim::HandsOver(term) = sent.claim {
                    self.successors.insert(sent.to, term);
                }
            }
            (TraceEvent::Boot { .. }, Some(id)) => {
                let founder = self.founders.voters.contains(&id);
                let membership = founder.then(|| self.founders.clone());
                let node = Node {
                    membership: membership.unwrap_or_default(),
                    ..Node::default()
                };
                self.nodes.insert(id, node);
            }
            (TraceEvent::Engine(event), Some(id)) => return self.event(id, event),
            _ => {}
        }
        Vec::new()
    }

    fn event(&mut self, id: NodeId, event: &Event) -> Vec<&'static str> {
        match event {
            Event::RoleChanged { role, term, .. } => {
                let node = self.nodes.entry(id).or_default();
                node.leads = *role == Role::Leader;
                node.proposed.clear();
                let expected_term = self.successors.get(&id).map(|former| former.next());
                if node.leads && expected_term == Some(*term) {
                    return vec!["leadership-transferred"];
                }
            }
            Event::MembershipChanged { index, membership } => {
                let node = self.nodes.entry(id).or_default();
                let former = std::mem::replace(&mut node.membership, membership.clone());
                let before = std::mem::replace(&mut node.changed_at, *index);
                if node.leads {
                    let label = label(id, &former, membership);
                    node.proposed.extend(label.map(|label| (*index, label)));
                } else if *index < before {
                    // The entry with the former membership was truncated.
                    return vec!["change-undone"];
                }
            }
            Event::Committed { index, .. } => {
                let node = self.nodes.entry(id).or_default();
                if !node.proposed.is_empty() {
                    let done = node.proposed.extract_if(.., |(at, _)| *at <= *index);
                    return done.map(|(_, label)| label).collect();
                }
            }
            _ => {}
        }
        Vec::new()
    }
}

/// The label of a change that the leader proposes.
fn label(leader: NodeId, former: &Membership, next: &Membership) -> Option<&'static str> {
    let is_removed = |id: &&NodeId| !next.voters.contains(id) && !next.learners.contains(id);
    if next.voters.len() > former.voters.len() {
        Some("member-added")
    } else if let Some(removed) = former.voters.iter().find(is_removed) {
        if *removed == leader {
            Some("leader-removed-itself")
        } else {
            Some("member-removed")
        }
    } else if next.learners.len() > former.learners.len() {
        Some("learner-added")
    } else {
        None
    }
}
