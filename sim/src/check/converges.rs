//! Checks the rule `converges`: once the faults end, one leader serves and all members agree,
//! within a bound of simulated time.

use std::collections::BTreeMap;

use afterimage_host::NodeId;

use super::{CheckResult, Checker, ClusterModel, NodeState, broken};
use crate::model::member::Status;
use crate::model::trace::{Record, TraceEvent};
use crate::model::verdict::Invariant;
use crate::model::{Finding, RuleId};

/// The first condition of convergence that is not met, in words.
pub(crate) enum Unmet {
    /// A member has taken a request and not answered it.
    Unanswered(String),
    Other(String),
}

impl From<String> for Unmet {
    fn from(what: String) -> Self {
        Unmet::Other(what)
    }
}

impl Unmet {
    /// [`Converges`] has `found` whether the cluster had to converge, but does not know what is missing.
    /// A cluster that `repairs` itself, and does not wait for an operator, must always converge.
    pub fn violation(
        self,
        found: Option<&Finding>,
        repairs: bool,
        limit_ms: u64,
    ) -> Option<Finding> {
        let demanded = repairs.then(|| Finding::new(Invariant::Converges, ""));
        let violation = found.cloned().or(demanded)?;
        let (rule, what) = match self {
            Unmet::Unanswered(what) => (RuleId::RequestAnswered, what),
            Unmet::Other(what) => (violation.rule, what),
        };
        Some(Finding {
            detail: format!("the cluster did not converge within {limit_ms} ms: {what}"),
            rule,
            ..violation
        })
    }
}

/// Applies only to runs whose faults ended (`Healed`), and to the nodes that are members at the
/// end. If the faults end only for some members, the *core*, then only those must converge.
///
/// A node is *healthy* if its disk was never damaged, or is repaired. Other nodes need not converge.
/// Without a quorum of healthy nodes a committed entry may be gone, so no node has to.
#[derive(Default, Clone)]
pub struct Converges {
    /// The protocol has no leader, and its members need not end in the same state.
    is_leaderless: bool,
    have_faults_ended: bool,
    /// `None`: the faults ended for all members.
    core: Option<Vec<NodeId>>,
    has_converged: bool,
    finals: BTreeMap<NodeId, Final>,
}

/// What a node reports at the end of the run.
#[derive(Clone, Copy)]
struct Final {
    status: Status,
    state: u64,
}

impl Checker for Converges {
    fn record(&mut self, record: &Record, model: &ClusterModel) -> CheckResult {
        match &record.event {
            TraceEvent::Healed { core } => {
                self.have_faults_ended = true;
                // This checks the simulation's choice of the core, not the protocol.
                if let Some(core) = core
                    && !model.is_quorum(|id| core.contains(&id) && model.is_healthy(id))
                    && model.has_healthy_quorum(/* except */ None)
                {
                    return broken("the healed members are not a quorum");
                }
                self.core.clone_from(core);
            }
            // The time limit has passed without convergence.
            TraceEvent::Converged { within_us: None } => {
                if !model.has_healthy_quorum(/* except */ None) {
                    return Ok(());
                }
                let down = self.nodes_down(model);
                return broken(format!("the cluster did not converge{down}"));
            }
            TraceEvent::Converged { within_us: Some(_) } => {
                self.has_converged = true;
                let down = self.nodes_down(model);
                if !down.is_empty() {
                    return broken(format!("said to have converged{down}"));
                }
            }
            &TraceEvent::Final { status, state } => {
                let reported = Final { status, state };
                self.finals.extend(record.node.map(|id| (id, reported)));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, model: &ClusterModel) -> CheckResult {
        let applies = self.have_faults_ended || self.has_converged;
        if !applies || !model.has_healthy_quorum(/* except */ None) {
            return Ok(());
        }
        self.check_finals(model)
    }
}

impl Converges {
    pub fn leaderless() -> Self {
        Converges {
            is_leaderless: true,
            ..Converges::default()
        }
    }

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
        if self.is_leaderless {
            return Ok(());
        }
        let members = || self.finals.iter().filter(|(id, _)| model.is_member(**id));
        let Some((first_id, first)) = self.finals.iter().find(|(id, _)| must_converge(id)) else {
            return broken("no member reported its final state");
        };
        // A member that stays cut off may have a later term, of which nobody hears.
        let is_in_core = |id| self.core.as_ref().is_none_or(|core| core.contains(id));
        let in_touch = members().filter(|(id, _)| is_in_core(*id));
        let newest_term = in_touch.map(|(_, f)| f.status.term).max();
        let leads = |f: &Final| f.status.leader && Some(f.status.term) == newest_term;
        let leaders = members().filter(|(_, f)| leads(f)).count();
        if leaders != 1 {
            return broken(format!("{leaders} leaders in the highest term"));
        }
        for (id, other) in &self.finals {
            if other.status.applied != first.status.applied {
                // A node that need not catch up may have applied less.
                if !must_converge(id) {
                    continue;
                }
                return broken(format!(
                    "n{first_id} applied up to {}, n{id} up to {}",
                    first.status.applied, other.status.applied
                ));
            }
            if other.state != first.state {
                return broken(format!(
                    "n{first_id} and n{id} applied up to {} and differ",
                    first.status.applied
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    // The tests build traces by hand. `ends_as(node, role, term, applied, state_hash)` is a
    // node's final report, and `rotten(node)` damages its disk.
    use afterimage_host::Role::{Follower, Leader};

    use super::super::testing::*;
    use crate::model::verdict::Invariant::Converges as RULE;

    fn two_healed() -> Stream {
        new_store().up(2, empty()).healed()
    }

    /// The run converges, and n1 and n2 report the same final state.
    fn two_agree(stream: Stream) -> Stream {
        let leader = stream.converged().ends_as(1, Leader, 1, 1, 7);
        leader.ends_as(2, Follower, 1, 1, 7)
    }

    fn three_healed() -> Stream {
        new_store().up(2, empty()).up(3, empty()).healed()
    }

    #[test]
    fn a_member_with_a_bad_disk_may_stay_behind() {
        let bad = || three_healed().rotten(3);
        let both = |stream: Stream| {
            let one = stream.converged().ends_as(1, Leader, 3, 9, 7);
            one.ends_as(2, Follower, 3, 9, 7)
        };
        both(bad().killed(3)).passes();
        let behind = both(bad()).ends_as(3, Follower, 3, 8, 6);
        behind.passes();
        // But what it has applied must agree.
        both(bad()).ends_as(3, Follower, 3, 9, 6).breaks(RULE);
        bad().killed(1).converged().breaks(RULE);
        bad().timed_out().breaks(RULE);
    }

    #[test]
    fn a_cluster_without_a_healthy_quorum_need_not_converge() {
        let most = three_healed().rotten(2).rotten(3);
        most.timed_out().passes();
        most.killed(2).passes();
        two_healed().rotten(2).timed_out().passes();
    }

    #[test]
    fn healed_clusters_converge() {
        let done = two_healed().converged().ends_as(1, Leader, 3, 9, 7);
        done.ends_as(2, Follower, 3, 9, 7).passes();
        done.ends_as(2, Leader, 2, 9, 7).passes();
        done.ends_as(2, Leader, 3, 9, 7).breaks(RULE);
        done.ends_as(2, Follower, 4, 9, 7).breaks(RULE);
        done.ends_as(2, Follower, 3, 8, 7).breaks(RULE);
        done.ends_as(2, Follower, 3, 9, 6).breaks(RULE);
        done.breaks(RULE);
    }

    #[test]
    fn a_run_must_report_that_it_converged() {
        two_healed().breaks(RULE);
        two_healed().timed_out().breaks(RULE);
        new_store().passes();
    }

    #[test]
    fn the_members_at_the_end_agree() {
        let start = || three_members().append(1, "1/1").append(2, "1/1");
        // n3 is removed.
        let removed = || start().changed(1, 1, &[1, 2]).committed(1, 1, 1);
        two_agree(removed().healed()).passes();
        two_agree(removed().killed(3).healed()).passes();
        two_agree(removed().healed())
            .ends_as(3, Follower, 1, 0, 0)
            .passes();
        // Until its removal is committed, it takes part.
        two_agree(start().changed(1, 1, &[1, 2]).healed()).breaks_at_the_end(RULE);
        // A spare that was added takes part.
        let added = start().changed(1, 1, &[1, 2, 3, 4]).committed(1, 1, 1);
        two_agree(added.boot(4).up(4, empty()).healed()).breaks_at_the_end(RULE);
    }

    #[test]
    fn only_the_core_must_converge() {
        let all = three_members().killed(3);
        two_agree(all.healed_core(&[1, 2])).passes();
        all.healed_core(&[1, 2]).timed_out().breaks(RULE);
        all.healed().converged().breaks(RULE);
        all.healed_core(&[1]).breaks(RULE);
    }

    /// A restarting member may still have a change of the membership in its log. Until it reports
    /// what its log has, a quorum needs a majority of both memberships.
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
        two_healed().power_cut(2).converged().breaks(RULE);
        two_healed().reboot(2).converged().breaks(RULE);
    }
}
