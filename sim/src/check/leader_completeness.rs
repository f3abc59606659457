//! Checks the rule `leader-completeness`: a leader has every entry committed in earlier terms
//! (Raft thesis, figure 3.2).

use afterimage_host::{Event, Index, NodeId, Role, Term};

use super::{CheckResult, Checker, ClusterModel, NodeModel, ViolationDetail};
use crate::model::trace::TraceEvent;

/// This is checked when a node becomes leader. The leader may lack an entry that was committed in a
/// later term than its own, because it won with votes that were given before that.
///
/// It is also checked when a leader commits: only an entry of its own term may advance the commit
/// index. An entry of an older term may be on a quorum and still be replaced by a later leader
/// (thesis, 3.6.2; figure 8 of the paper). Random runs rarely get as far as that loss.
#[derive(Default, Clone)]
pub struct LeaderCompleteness;

impl Checker for LeaderCompleteness {
    #[inline(always)]
    fn on_node(&mut self, id: NodeId, what: &TraceEvent, model: &ClusterModel) -> CheckResult {
        let node = || model.node(id);
        match what {
            TraceEvent::Engine(Event::RoleChanged { term, role, .. }) if *role == Role::Leader => {
                check_entries(model, node(), *term)
            }
            TraceEvent::Engine(Event::Committed { index, .. }) => match node().leader_term {
                Some(term) => check_commit(node(), *index, term),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

fn check_commit(node: &NodeModel, index: Index, term: Term) -> CheckResult {
    match node.store.entry(index) {
        Some(entry) if entry.term != term => {
            let older = entry.term;
            let text =
                format!("the leader of term {term} commits by {older}/{index}, of an older term");
            Err(ViolationDetail::of(&entry, text))
        }
        _ => Ok(()),
    }
}

fn check_entries(model: &ClusterModel, node: &NodeModel, term: Term) -> CheckResult {
    let after_snapshot = node.store.snapshot_index().next();
    for (index, committed) in model.committed.iter_from(after_snapshot) {
        // `committed.term` is the term in which it was committed, not the entry's own.
        if committed.term >= term {
            continue;
        }
        let log = match node.store.entry(index) {
            Some(entry) if entry == committed.entry => continue,
            Some(entry) => format!("has {}/{index}", entry.term),
            None => format!("ends at {}", node.store.last_index()),
        };
        let entry_term = committed.entry.term;
        let text = format!("{entry_term}/{index} was committed, its log {log}");
        return Err(ViolationDetail::of(&committed.entry, text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use afterimage_host::Role::Leader;

    use super::super::testing::*;
    use crate::model::verdict::Invariant::LeaderCompleteness as RULE;

    /// Node 1 has committed entries 1 and 2 in term 1. Entries are written `term/index`; the calls
    /// are `committed(node, index, term)` and `role(node, term, role)`. See `testing.rs`.
    fn start() -> Stream {
        Stream::new().append(1, "1/1..2").committed(1, 2, 1)
    }

    #[test]
    fn a_leader_has_what_was_committed() {
        let full = start().append(2, "1/1..2");
        full.role(2, 2, Leader).passes();
        full.append(2, "2/3").role(2, 2, Leader).passes();
        start().append(2, "1/1").role(2, 2, Leader).breaks(RULE);
        start().append(2, "1/1 2/2").role(2, 2, Leader).breaks(RULE);
    }

    #[test]
    fn a_leader_commits_by_an_entry_of_its_own_term() {
        let leader = Stream::new().append(1, "1/1").role(1, 2, Leader);
        leader.append(1, "2/2").committed(1, 2, 2).passes();
        leader.committed(1, 1, 2).breaks(RULE);
    }

    #[test]
    fn a_snapshot_replaces_the_entries_that_it_covers() {
        let leads_with = |last| start().installed(2, last, DROPS_LOG).role(2, 2, Leader);
        leads_with("1/2").passes();
        leads_with("1/1").breaks(RULE);
    }

    #[test]
    fn a_leader_may_lack_what_was_committed_in_a_later_term() {
        let late = |term| {
            Stream::new()
                .append(1, "1/1 3/2")
                .committed(1, 2, 3)
                .append(2, "1/1")
                .role(2, term, Leader)
        };
        late(2).passes();
        late(4).breaks(RULE);
    }
}
