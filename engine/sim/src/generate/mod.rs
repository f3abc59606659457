//! Draws the plans of the engine's scenarios, from the parts that [`afterimage_sim::generate`] has.

mod aftermath;
pub(crate) mod capacity;
mod dense;
mod held;
mod nodes;
mod openings;
mod repair;
mod serving;
mod small_disks;
mod starts;
mod store;
mod storm;
mod swarm;
mod workload;

use afterimage_sim::generate::kind::Kind;
use afterimage_sim::generate::{UnknownScenario, draw_plan};
use afterimage_sim::plan::{MEMBER_STORE, Plan, STORE};

pub(crate) use self::dense::{DENSE, vocabulary};
use self::nodes::draw_node;
pub use self::storm::STORM;
use crate::named::{NamedPlan, STORIES, WORKLOADS};

/// The scenario in which everything is drawn.
pub const SWARM: &str = "swarm";

/// The scenario whose plans may damage any number of members.
pub(crate) const REPAIR: &str = "repair";

/// The scenario whose plans each have one long hardship.
pub(crate) const SERVING: &str = "serving";

/// The scenarios whose initial size is fixed: the name, the number of members, and the kinds of
/// faults in addition to the common ones.
const CLUSTERS: [(&str, u32, &[Kind]); 3] = [
    ("raft-3", 3, &[]),
    ("raft-5", 5, &[]),
    ("membership-5", 5, &Kind::MEMBERSHIP),
];

fn known_names() -> String {
    let mut names = CLUSTERS.map(|(name, ..)| name).to_vec();
    names.extend([SWARM, SERVING, REPAIR, DENSE, STORM, STORE, MEMBER_STORE]);
    let by_hand = STORIES.iter().chain(WORKLOADS);
    names.extend(by_hand.map(|plan| plan.name));
    names.join(", ")
}

/// The plan of `seed`. It always has at least one step.
///
/// `unbounded`: any number of disks may go bad, and the cluster need not converge at the end. This
/// tests safety alone. It changes only the drawn plans for clusters.
pub fn plan_of_seed(scenario: &str, seed: u64, unbounded: bool) -> Result<Plan, UnknownScenario> {
    let unknown = || UnknownScenario {
        name: scenario.to_owned(),
        known: known_names(),
    };

    if let Some(workload) = NamedPlan::workload(scenario) {
        return Ok(workload::draw(workload, seed));
    }
    if let Some(mut story) = NamedPlan::story(scenario).map(NamedPlan::plan) {
        story.seed = seed;
        return Ok(story);
    }
    let with_nodes = |plan| Plan {
        node: draw_node(seed),
        ..plan
    };
    Ok(match scenario {
        STORE => store::draw(seed),
        MEMBER_STORE => store::draw_for_a_member(seed),
        SWARM => Plan {
            node: swarm::node_setup(seed),
            ..swarm::draw(seed, unbounded)
        },
        SERVING => serving::draw(seed, unbounded),
        REPAIR => repair::draw(seed, unbounded),
        DENSE => dense::draw(&dense::vocabulary(unbounded), seed),
        STORM => with_nodes(storm::draw(seed, unbounded)),
        _ => {
            let found = CLUSTERS.into_iter().find(|(name, ..)| *name == scenario);
            let (_, nodes, more_kinds) = found.ok_or_else(unknown)?;
            with_nodes(draw_plan(scenario, seed, nodes, more_kinds, unbounded))
        }
    })
}
