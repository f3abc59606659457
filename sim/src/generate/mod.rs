//! Generates a *plan* from a seed: the configuration, workload and faults of one simulated run. A
//! *scenario* is a named family of plans. To *draw* is to choose at random.
//!
//! This is swarm testing (Groce et al., ISSTA 2012): each seed has its own configuration, and only
//! some kinds of faults. A few kinds alone find bugs that would stay hidden if all came together.
//!
//! Each concern (the network, the workload, one kind of fault) draws from a random stream of its
//! own. So a change of one concern does not change the others.

pub mod aims;
mod bursts;
mod crashes;
mod damage;
pub mod dense;
mod dense_protocol;
pub mod dense_striker;
mod disks;
pub mod faults;
pub mod generator;
pub mod kind;
mod lasting;
mod members;
mod partitions;
mod protocol;
mod rivals;
pub mod script;
pub mod settings;
pub mod strikes;

pub use self::dense::{Dialect, Vocabulary};
pub use crate::model::plan::Fault;

use self::generator::Focus;
use self::kind::Kind;
pub(crate) use self::protocol::add_lasting_faults;
pub use self::protocol::generate_with;
use self::settings::{draw_cluster, draw_disk, draw_net, draw_workload, with_store_options};
use crate::model::Plan;
use crate::model::plan::Heal;
use crate::rng::{Ratio, SimRng};

/// The name of the scenario that is a search, or the end of that name.
pub const SEARCH: &str = "search";

/// A scenario that can be run by name.
#[derive(Debug, Clone)]
pub struct Scenario {
    pub name: &'static str,
    pub about: String,
    /// Whether a campaign includes it when no scenario is named.
    pub default: bool,
    /// The coverage points that a campaign must reach.
    /// Otherwise it has tested too little.
    pub required: Vec<&'static str>,
}

/// No plans can be generated for a scenario of this name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown scenario `{}`; plans can be drawn for: {known}", name.escape_debug())]
pub struct UnknownScenario {
    pub name: String,
    pub known: String,
}

/// The plan for a cluster of `nodes` members. `more_kinds` are membership faults: with them, the
/// cluster also gets spare nodes that can be added.
pub fn draw_plan(
    scenario: &str,
    seed: u64,
    nodes: u32,
    more_kinds: &[Kind],
    unbounded: bool,
) -> Plan {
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
