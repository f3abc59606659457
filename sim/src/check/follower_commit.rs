//! Checks that a follower commits no further than its leader has *shown* it: the last index that an
//! append or a snapshot reached (Raft, figure 2: min(leaderCommit, index of last new entry)).
//!
//! A later entry may be stale and about to be replaced. Random runs rarely go on to apply a wrong
//! entry, so this checker catches the cause.

use std::collections::BTreeMap;

use afterimage_host::{Event, Index, NodeId, Role, Term};

use super::{CheckResult, Checked, Checker, ClusterModel, Fact, Observation, broken};
use crate::model::member::Claim;
use crate::model::trace::{Record, TraceEvent};

#[derive(Default, Clone)]
pub struct FollowerCommit {
    /// By recipient and term, the highest index that a sent append reached. The recipient can't
    /// have matched its log against the leader's beyond that.
    shown: BTreeMap<(NodeId, Term), Index>,
    /// For each node that does not lead, the term of its last `RoleChanged`. That is only a lower
    /// bound of its current term, so appends of later terms count too.
    followers: BTreeMap<NodeId, Term>,
}

impl FollowerCommit {
    fn show(&mut self, to: NodeId, term: Term, end: Index) {
        let shown = self.shown.entry((to, term)).or_default();
        *shown = end.max(*shown);
    }
}

impl Checker for FollowerCommit {
    /// A follower that has a snapshot's last entry commits it without an install.
    #[inline(always)]
    fn observe(&mut self, seen: Observation, _: &ClusterModel) -> Checked {
        if let Observation::Fact(id, Fact::TakesSnapshot(term, end), _) = seen {
            self.show(id, term, end);
        }
        Ok(())
    }

    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match what {
            TraceEvent::Engine(Event::RoleChanged { term, role, .. }) => {
                self.followers.remove(&id);
                if *role != Role::Leader {
                    self.followers.insert(id, *term);
                    // Forget old terms, but not the durable one: a restart may go back to it.
                    let oldest = node().store.hard_state().term.min(*term);
                    self.shown
                        .retain(|&(to, sent_in), _| to != id || sent_in >= oldest);
                }
                Ok(())
            }
            TraceEvent::Engine(Event::Committed { index, .. }) => {
                let Some(term) = self.followers.get(&id) else {
                    return Ok(());
                };
                let terms = (id, *term)..=(id, Term(u64::MAX));
                let sent = self.shown.range(terms).map(|(_, index)| *index).max();
                // Entries covered by a snapshot are known to be committed.
                let shown = sent.unwrap_or_default().max(node().store.snapshot_index());
                if *index > shown {
                    return broken(format!("commits {index}, its leader showed {shown}"));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    #[inline(always)]
    fn message(&mut self, record: &Record, _: &ClusterModel) -> CheckResult {
        if let TraceEvent::Sent(sent) = &record.event
            && let Claim::Leads(term, Some(end)) = sent.claim
        {
            self.show(sent.to, term, end);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use afterimage_host::Role::Follower;
    use afterimage_host::raft::Body;
    use afterimage_host::{Index, Term};

    use super::super::testing::*;
    use crate::model::verdict::Invariant::StateMachineSafety as RULE;

    #[test]
    fn a_follower_commits_what_it_was_shown() {
        fn up_to(index: u64) -> Body {
            Body::Append {
                prev_index: Index(index),
                prev_term: Term(1),
                commit: Index(3),
                entries: Vec::new(),
            }
        }
        // In term 2, leader 2 shows index 2 to follower 1. `committed` takes (node, index, term).
        let start = Stream::new()
            .append(1, "1/1..3")
            .role(1, 2, Follower)
            .hard_state(2, 2, None)
            .sent(2, 1, 2, up_to(2));
        start.committed(1, 2, 2).passes();
        start.committed(1, 3, 2).breaks(RULE);
        let offered = start
            .append(1, "1/4")
            .observed()
            .fact(1, super::Fact::TakesSnapshot(Term(2), Index(3)));
        offered.then(|it| it.committed(1, 3, 2)).passes();
        offered
            .then(|it| it.committed(1, 4, 2))
            .breaks("follower-commit");
        // Appends of an earlier term do not count.
        start.role(1, 3, Follower).committed(1, 2, 3).breaks(RULE);
        // They count again after a restart that loses the later term.
        let back = start
            .hard_state(1, 2, None)
            .role(1, 3, Follower)
            .boot(1)
            .up(1, voted(log("1/1..3"), 2, None))
            .role(1, 2, Follower);
        back.committed(1, 2, 2).passes();
        back.committed(1, 3, 2).breaks(RULE);
    }
}
