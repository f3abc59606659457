//! The scenarios that the command line can run by name. A scenario is a family of plans, one for
//! each seed.
//!
//! A run counts the rare situations that it reaches: by a *label* if the trace shows them, and by a
//! *spot* in the code of the engine if not. A scenario requires that its seeds reach some of them.

use std::sync::LazyLock;

use afterimage_engine::sometimes::Spot;

use crate::member::interned;
use crate::plan::STORE;
use crate::plan::generate::{STORM, SWARM};
use crate::stories::STORIES;
use crate::trace::sometimes::LABELS;
use crate::{explore, protocol};

/// A scenario that can be run by name.
#[derive(Debug, Clone)]
pub struct Scenario {
    pub name: &'static str,
    pub about: String,
    /// Whether a campaign includes it when no scenario is named.
    pub default: bool,
    /// The labels that a campaign of [`ENOUGH_SEEDS`] must reach. Otherwise it has tested too
    /// little.
    pub required: Vec<&'static str>,
}

/// In this many seeds, every required label is reached many times.
pub const ENOUGH_SEEDS: u64 = 200;

/// The labels in [`LABELS`] that only clusters with changing members reach.
const LABELS_OF_CHANGES: [&str; 6] = [
    "learner-added",
    "member-added",
    "member-removed",
    "leader-removed-itself",
    "change-undone",
    "leadership-transferred",
];

/// Places in the engine's code that every cluster reaches in [`ENOUGH_SEEDS`].
const SPOTS_OF_CLUSTERS: [Spot; 18] = [
    Spot::TornTailCut,
    Spot::CutTailFoundAgain,
    Spot::TailCopied,
    Spot::HiddenSegment,
    Spot::TemporaryRemoved,
    Spot::HintUsed,
    Spot::HintTorn,
    Spot::GroupOfBatches,
    Spot::GroupAfterStall,
    Spot::PreparedUsed,
    Spot::WrittenThrough,
    Spot::SegmentGivenUp,
    Spot::PurgeHeldByTrail,
    Spot::PieceOutOfOrder,
    Spot::EarlyRead,
    Spot::OldTermWaits,
    Spot::QuorumLost,
    Spot::VoteInLease,
];
/// Places that only clusters with changing members reach.
const SPOTS_OF_CHANGES: [Spot; 2] = [Spot::RemovedCampaigns, Spot::HandoverGivenUp];

/// Places that a single store reaches if not all of its appends are synced.
const SPOTS_OF_STORES: [Spot; 6] = [
    Spot::UnprovenSegments,
    Spot::TornSegmentsCut,
    Spot::TailCopySealed,
    Spot::RolledUnsynced,
    Spot::SyncOfSegments,
    Spot::SyncedForRoom,
];

/// The labels and places that a campaign of this scenario must reach.
fn required(name: &str) -> Vec<&'static str> {
    let labels = || LABELS.into_iter();
    let everywhere = SPOTS_OF_CLUSTERS.map(Spot::name);
    match name {
        "raft-3" | "raft-5" | STORM => labels()
            .filter(|label| !LABELS_OF_CHANGES.contains(label))
            .chain(everywhere)
            .collect(),
        "membership-5" | SWARM => labels()
            .chain(everywhere)
            .chain(SPOTS_OF_CHANGES.map(Spot::name))
            .collect(),
        STORE => SPOTS_OF_STORES.map(Spot::name).into(),
        _ => Vec::new(),
    }
}

/// All scenarios of this program.
pub static SCENARIOS: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let scenario = |name: &'static str, about: &str, default| Scenario {
        name,
        about: about.to_owned(),
        default,
        required: required(name),
    };
    if let Some(protocol) = protocol::custom() {
        let with_members = |members: u32| {
            let name = interned(&format!("{}-{members}", protocol.name));
            let default = members == 3 || members == 5;
            scenario(name, &format!("{members} members"), default)
        };
        return [3, 5, 1, 2, 4].map(with_members).into();
    }
    let mut scenarios = vec![
        scenario(
            "raft-3",
            "three members, clients, crashes, partitions and disk faults",
            true,
        ),
        scenario("raft-5", "the same with five members", true),
        scenario(
            "membership-5",
            "five members, some of which are replaced by spares, and leaders that hand over",
            true,
        ),
        scenario(
            SWARM,
            "one to seven members; each seed draws its own sizes, timeouts and mix of faults",
            true,
        ),
        scenario(
            STORM,
            "five members that stay the same, and every kind of fault at once",
            false,
        ),
        scenario(
            STORE,
            "one store without a cluster: appends, truncations and snapshots, with power cuts in any of them",
            true,
        ),
    ];
    let by_hand = STORIES.iter().chain(explore::SCENARIOS);
    scenarios.extend(by_hand.map(|plan| scenario(plan.name, &plan.about(), false)));
    scenarios
});

/// Whether this program can run plans of the scenario. The name of a scenario also tells its
/// protocol.
pub fn is_known(scenario: &str) -> bool {
    match protocol::custom() {
        Some(protocol) => protocol.members(scenario).is_some(),
        None => SCENARIOS.iter().any(|known| known.name == scenario),
    }
}
