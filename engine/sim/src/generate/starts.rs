//! Turns the scripted scenarios and the regression tests into plans of the search. Each reaches a
//! situation in which a bug has been, and which drawn plans seldom reach.

use afterimage_engine::NodeId;
use afterimage_sim::plan::{Action, Cluster, Heal, NodeSetup, Plan, Step, Target};
use afterimage_sim::search::sort_steps;

use crate::generate::DENSE;

/// A longer plan costs more than ten others. The scenarios with long runs draw such plans themselves.
const DURATION_MS_MAX: u64 = 10_000;

/// The plan on the server's nodes. `None` if it is not for a cluster, or is too long.
pub(super) fn adopted(mut plan: Plan) -> Option<Plan> {
    let heal = plan.steps.iter().find(|step| step.action == Action::Heal);
    let end_ms = heal.map_or(plan.cluster.duration_ms, |step| step.at_ms);
    if plan.is_for_a_store() || end_ms > DURATION_MS_MAX {
        return None;
    }
    DENSE.clone_into(&mut plan.scenario);
    if plan.node.plain {
        plan.node = NodeSetup {
            snapshot_bytes: plan.node.snapshot_bytes,
            apply_us: plan.node.apply_us,
            zeros: plan.node.zeros,
            ..NodeSetup::server()
        };
    }
    if plan.cluster.heal == Heal::Nobody {
        plan.cluster.heal = Heal::All;
    }
    // A shorter limit holds only for the plan's own timing, and the search adds faults to it.
    plan.cluster.converge_ms = plan.cluster.converge_ms.max(Cluster::default().converge_ms);
    // As in any dense plan, the first step is sure to have an effect.
    let id = plan.steps.iter().map(|step| step.id).max().unwrap_or(0) + 1;
    let action = Action::Kill {
        target: Target::Node(NodeId(1)),
        down_ms: 0,
    };
    let at_ms = 1;
    for step in &mut plan.steps {
        step.at_ms = step.at_ms.max(at_ms);
    }
    plan.steps.insert(0, Step { id, at_ms, action });
    sort_steps(&mut plan.steps);
    Some(plan)
}

#[cfg(test)]
mod tests {
    use afterimage_sim::rng::SimRng;
    use afterimage_sim::search::restarted;

    use super::*;
    use crate::named::{STORIES, WORKLOADS};

    #[test]
    fn each_scripted_scenario_of_a_cluster_is_a_start_that_can_be_stored() {
        for story in STORIES {
            let start = adopted(story.plan()).expect(story.name);
            let plan = restarted(&start, SimRng::new(1, "test"));
            assert!(!plan.node.plain);
            assert!(plan.steps.is_sorted_by_key(|step| step.at_ms), "{plan}");
            assert_eq!(plan.to_string().parse(), Ok(plan));
        }
        assert_eq!(adopted(WORKLOADS[0].plan()), None);
    }

    #[test]
    fn a_start_has_the_usual_time_to_converge_or_its_own_longer_one() {
        for (own_ms, adopted_ms) in [(1000, 10_000), (30_000, 30_000)] {
            let mut plan = STORIES[0].plan();
            plan.cluster.converge_ms = own_ms;
            assert_eq!(adopted(plan).unwrap().cluster.converge_ms, adopted_ms);
        }
    }
}
