//! Generates a *plan* from a seed: the configuration, workload and faults of one simulated run. A
//! *scenario* is a named family of plans. To *draw* is to choose at random.
//!
//! This is swarm testing (Groce et al., ISSTA 2012): each seed has its own configuration, and only
//! some kinds of faults. A few kinds alone find bugs that would stay hidden if all came together.
//!
//! Each concern (the network, the workload, one kind of fault) draws from a random stream of its
//! own. So a change of one concern does not change the others.

mod aftermath;
mod aims;
mod bursts;
pub(crate) mod capacity;
mod crashes;
mod damage;
mod dense;
mod dense_striker;
mod disks;
pub(crate) mod fault_class;
mod faults;
mod generator;
mod held;
mod kind;
mod lasting;
mod members;
mod openings;
mod partitions;
mod protocol;
mod repair;
mod rivals;
pub mod script;
mod serving;
mod settings;
mod small_disks;
mod store;
mod storm;
mod strikes;
mod swarm;
mod workload;

pub(crate) use self::dense::{DENSE, Vocabulary};
pub use self::fault_class::FaultClass;
use self::generator::Focus;
use self::kind::Kind;
pub(crate) use self::protocol::add_lasting_faults;
pub use self::protocol::{Fault, generate_with};
use self::settings::{
    draw_cluster, draw_disk, draw_net, draw_node, draw_workload, with_store_options,
};
pub use self::storm::STORM;
use crate::model::Plan;
use crate::model::plan::{Heal, MEMBER_STORE, NamedPlan, STORE, STORIES, WORKLOADS};
pub(crate) use crate::model::plan::{REPAIR, SERVING};
use crate::model::protocol::{Protocol, custom};
use crate::rng::{Ratio, SimRng};

/// The scenario in which everything is drawn.
pub const SWARM: &str = "swarm";

/// The scenarios whose initial size is fixed: the name, the number of members, and the kinds of
/// faults in addition to the common ones.
const CLUSTERS: [(&str, u32, &[Kind]); 3] = [
    ("raft-3", 3, &[]),
    ("raft-5", 5, &[]),
    ("membership-5", 5, &Kind::MEMBERSHIP),
];

/// No plans can be generated for a scenario of this name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown scenario `{}`; plans can be drawn for: {}", name.escape_debug(), known_names())]
pub struct UnknownScenario {
    pub name: String,
}

fn known_names() -> String {
    if let Some(protocol) = custom() {
        return format!("{}-3, and other numbers of members", protocol.name);
    }
    let mut names = CLUSTERS.map(|(name, ..)| name).to_vec();
    names.extend([SWARM, SERVING, REPAIR, DENSE, STORM, STORE, MEMBER_STORE]);
    let by_hand = STORIES.iter().chain(WORKLOADS);
    names.extend(by_hand.map(|plan| plan.name));
    names.join(", ")
}

/// The plan of `seed`. It always has at least one step.
///
/// `unbounded`: any number of disks may go bad, and the cluster need not converge at the end. This
/// tests safety alone. It changes only the drawn plans for clusters of the engine.
pub fn plan_of_seed(scenario: &str, seed: u64, unbounded: bool) -> Result<Plan, UnknownScenario> {
    let unknown = || UnknownScenario {
        name: scenario.to_string(),
    };
    // A program that tests a user's protocol has only scenarios of that protocol.
    if let Some(protocol) = custom() {
        let members = protocol.members(scenario).ok_or_else(unknown)?;
        let Protocol {
            name, has_leader, ..
        } = *protocol;
        return Ok(generate_with(
            name,
            has_leader,
            members,
            seed,
            Fault::DEFAULT,
        ));
    }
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
        DENSE => Vocabulary::of_engine(unbounded).draw(seed),
        STORM => with_nodes(storm::draw(seed, unbounded)),
        _ => {
            let found = CLUSTERS.into_iter().find(|(name, ..)| *name == scenario);
            let (_, nodes, more_kinds) = found.ok_or_else(unknown)?;
            with_nodes(draw_plan(scenario, seed, nodes, more_kinds, unbounded))
        }
    })
}

/// The plan for a cluster of `nodes` members. `more_kinds` are membership faults: with them, the
/// cluster also gets spare nodes that can be added.
fn draw_plan(scenario: &str, seed: u64, nodes: u32, more_kinds: &[Kind], unbounded: bool) -> Plan {
    let stream = |concern: &str| SimRng::new(seed, &format!("plan/{concern}"));
    let mut cluster = with_store_options(seed, draw_cluster(&mut stream("cluster"), nodes));
    if !more_kinds.is_empty() {
        cluster.spares = stream("spares").between(2, 4) as u32;
    }
    let mut kinds = kind::kinds(seed, nodes, more_kinds);
    if unbounded {
        cluster.heal = Heal::Nobody;
        // `Decay` is always on, and must not be listed twice.
        kinds.retain(|kind| *kind != Kind::Decay);
        kinds.push(Kind::Decay);
    }
    let gap_factor = ratio(1, 1); // the usual time between faults
    Plan {
        scenario: scenario.to_string(),
        seed,
        net: draw_net(&mut stream("net")),
        disk: draw_disk(seed, &mut stream("disk")),
        workload: draw_workload(&mut stream("workload")),
        steps: faults::draw(seed, &cluster, &kinds, gap_factor, Focus::None),
        cluster,
        ..Plan::default()
    }
}

/// A probability or a factor.
pub const fn ratio(numerator: u32, denominator: u32) -> Ratio {
    Ratio {
        numerator,
        denominator,
    }
}
