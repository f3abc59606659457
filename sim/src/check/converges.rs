//! Checks the rule `converges`: once the faults end, one leader serves and all members agree,
//! within a bound of simulated time.

use std::collections::BTreeMap;

use afterimage_engine::{Index, NodeId, Term};

use super::{CheckResult, Checker, ClusterModel, NodeState, broken};
use crate::trace::{Record, TraceEvent};

/// Applies only to runs whose faults ended (were *healed*), and to the nodes that are members at
/// the end. A member with a damaged disk is exempt. If a run heals only some members, its *core*,
/// then only those must converge.
#[derive(Default, Clone)]
pub struct Converges {
    have_faults_ended: bool,
    /// `None`: the faults ended for all members.
    core: Option<Vec<NodeId>>,
    has_converged: bool,
    finals: BTreeMap<NodeId, Final>,
}

/// What a node reports at the end of the run.
#[derive(Clone, Copy)]
struct Final {
    leader: bool,
    term: Term,
    applied: Index,
    state: u64,
}

impl Checker for Converges {
    fn record(&mut self, record: &Record, model: &ClusterModel) -> CheckResult {
        match &record.event {
            TraceEvent::Healed { core } => {
                self.have_faults_ended = true;
                if let Some(core) = core
                    && !model.is_quorum(|id| core.contains(&id) && model.is_healthy(id))
                    && model.has_healthy_quorum(None)
                {
                    return broken("the healed members are not a quorum");
                }
                self.core.clone_from(core);
            }
            // The time limit has passed without convergence.
            TraceEvent::Converged { within_us: None } => {
                if !model.has_healthy_quorum(None) {
                    return Ok(());
                }
                return broken(format!(
                    "the cluster did not converge{}",
                    self.nodes_down(model)
                ));
            }
            TraceEvent::Converged { within_us: Some(_) } => {
                self.has_converged = true;
                let down = self.nodes_down(model);
                if !down.is_empty() {
                    return broken(format!("said to have converged{down}"));
                }
            }
            &TraceEvent::Final {
                leader,
                term,
                applied,
                state,
                ..
            } => {
                let last = Final {
                    leader,
                    term,
                    applied,
                    state,
                };
                self.finals.extend(record.node.map(|id| (id, last)));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, model: &ClusterModel) -> CheckResult {
        let applies = self.have_faults_ended || self.has_converged;
        if !applies || !model.has_healthy_quorum(None) {
            return Ok(());
        }
        self.check_finals(model)
    }
}

impl Converges {
    /// Whether the node must be up at the end, and agree with the others.
    fn must_converge(&self, model: &ClusterModel, id: NodeId) -> bool {
        let is_in_core = self.core.as_ref().is_none_or(|core| core.contains(&id));
        is_in_core && model.is_member(id) && model.is_healthy(id)
    }

    /// The nodes that should be up but are not, as the end of a sentence.
    fn nodes_down(&self, model: &ClusterModel) -> String {
        let down: Vec<String> = model
            .nodes
            .iter()
            .filter(|(id, node)| node.state != NodeState::Up && self.must_converge(model, **id))
            .map(|(id, _)| format!("n{id}"))
            .collect();
        if down.is_empty() {
            String::new()
        } else {
            format!(": {} not up", down.join(", "))
        }
    }

    /// Checks that there is one leader, and that the nodes ended in the same state.
    fn check_finals(&self, model: &ClusterModel) -> CheckResult {
        if !self.has_converged {
            return broken("the run ended before the cluster converged");
        }
        let must_converge = |id: &NodeId| self.must_converge(model, *id);
        let mut nodes = model.nodes.keys().filter(|id| must_converge(id));
        if let Some(id) = nodes.find(|id| !self.finals.contains_key(id)) {
            return broken(format!("n{id} did not report its final state"));
        }
        let members = || self.finals.iter().filter(|(id, _)| model.is_member(**id));
        let Some((first_id, first)) = self.finals.iter().find(|(id, _)| must_converge(id)) else {
            return broken("no member reported its final state");
        };
        let newest_term = members().map(|(_, f)| f.term).max();
        let leads = |f: &Final| f.leader && Some(f.term) == newest_term;
        let leaders = members().filter(|(_, f)| leads(f)).count();
        if leaders != 1 {
            return broken(format!("{leaders} leaders in the highest term"));
        }
        for (id, other) in &self.finals {
            if other.applied != first.applied {
                // A node that need not catch up may have applied less.
                if !must_converge(id) {
                    continue;
                }
                return broken(format!(
                    "n{first_id} applied up to {}, n{id} up to {}",
                    first.applied, other.applied
                ));
            }
            if other.state != first.state {
                return broken(format!(
                    "n{first_id} and n{id} applied up to {} and differ",
                    first.applied
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    // The tests build traces by hand. `last(node, role, term, applied, state_hash)` is a
    // node's final report, and `rotten(node)` damages its disk.
    use afterimage_engine::Role::{Follower, Leader};

    use super::super::testing::*;
    use crate::verdict::Invariant::Converges as RULE;

    fn two_healed() -> Stream {
        new_store().up(2, empty()).healed()
    }

    fn three_healed() -> Stream {
        let members = new_store().up(2, empty());
        members.up(3, empty()).healed()
    }

    #[test]
    fn a_member_with_a_bad_disk_may_stay_behind() {
        let bad = || three_healed().rotten(3);
        let both = |stream: Stream| {
            let one = stream.converged(true).last(1, Leader, 3, 9, 7);
            one.last(2, Follower, 3, 9, 7)
        };
        both(bad().killed(3)).passes();
        let behind = both(bad()).last(3, Follower, 3, 8, 6);
        behind.passes();
        // But what it has applied must agree.
        both(bad()).last(3, Follower, 3, 9, 6).breaks(RULE);
        bad().killed(1).converged(true).breaks(RULE);
        bad().converged(false).breaks(RULE);
    }

    #[test]
    fn a_cluster_without_a_healthy_quorum_need_not_converge() {
        let most = three_healed().rotten(2).rotten(3);
        most.converged(false).passes();
        most.killed(2).passes();
        two_healed().rotten(2).converged(false).passes();
    }

    #[test]
    fn healed_clusters_converge() {
        let done = two_healed().converged(true).last(1, Leader, 3, 9, 7);
        done.last(2, Follower, 3, 9, 7).passes();
        done.last(2, Leader, 2, 9, 7).passes();
        done.last(2, Leader, 3, 9, 7).breaks(RULE);
        done.last(2, Follower, 4, 9, 7).breaks(RULE);
        done.last(2, Follower, 3, 8, 7).breaks(RULE);
        done.last(2, Follower, 3, 9, 6).breaks(RULE);
        done.breaks(RULE);
    }

    #[test]
    fn a_run_must_report_that_it_converged() {
        two_healed().breaks(RULE);
        two_healed().converged(false).breaks(RULE);
        new_store().passes();
    }

    #[test]
    fn the_members_at_the_end_agree() {
        let start = || three_members().append(1, "1/1").append(2, "1/1");
        // n3 is removed.
        let removed = || start().changed(1, 1, &[1, 2]).committed(1, 1, 1);
        let ends = |stream: Stream| {
            let stream = stream.healed().converged(true);
            stream.last(1, Leader, 1, 1, 7).last(2, Follower, 1, 1, 7)
        };
        ends(removed()).passes();
        ends(removed().killed(3)).passes();
        ends(removed()).last(3, Follower, 1, 0, 0).passes();
        // Until its removal is committed, it takes part.
        ends(start().changed(1, 1, &[1, 2])).breaks_at_the_end(RULE);
        // A spare that was added takes part.
        let added = start().changed(1, 1, &[1, 2, 3, 4]).committed(1, 1, 1);
        ends(added.boot(4).up(4, empty())).breaks_at_the_end(RULE);
    }

    #[test]
    fn only_the_core_must_converge() {
        let all = three_members().killed(3);
        let ends = |stream: Stream| {
            let stream = stream.converged(true);
            stream.last(1, Leader, 1, 1, 7).last(2, Follower, 1, 1, 7)
        };
        ends(all.healed_core(&[1, 2])).passes();
        all.healed_core(&[1, 2]).converged(false).breaks(RULE);
        all.healed().converged(true).breaks(RULE);
        all.healed_core(&[1]).breaks(RULE);
    }

    /// A restarting member may still have a change of the membership in its log. Until it reports
    /// what its log has, a quorum must be one by either membership.
    #[test]
    fn a_core_is_a_quorum_of_every_membership_that_may_be_in_force() {
        let removed = three_members().append(1, "1/1").changed(1, 1, &[1, 3]);
        let starting = || removed.killed(1).boot(1).killed(1).boot(1);
        let is_quorum = |stream: Stream, core: [u64; 2]| {
            let model = stream.model();
            model.is_quorum(|id| core.contains(&id.0))
        };
        assert!(!is_quorum(starting(), [1, 2]) && is_quorum(starting(), [1, 3]));
        let kept = || starting().up(1, log("1/1"));
        assert!(!is_quorum(kept(), [1, 2]) && is_quorum(kept(), [1, 3]));
        assert!(!is_quorum(kept().changed(1, 1, &[1, 3]), [1, 2]));
        assert!(is_quorum(starting().up(1, empty()), [1, 2]));
    }

    #[test]
    fn a_node_that_stays_down_is_a_failure() {
        two_healed().power_cut(2).converged(true).breaks(RULE);
        two_healed().reboot(2).converged(true).breaks(RULE);
    }
}
