//! The engine's scenarios. A scenario is a family of plans, one for
//! each seed.
//!
//! A run counts the rare situations that it reaches. A *label* names one that is detected in the
//! trace, and a *spot* one that is marked in the engine's code. A campaign (a run of many seeds)
//! must reach those that its scenario requires.

use std::sync::LazyLock;

use afterimage_engine::sometimes::Spot;
use afterimage_sim::generate::{SEARCH, Scenario};
use afterimage_sim::plan::{MEMBER_STORE, STORE};
use afterimage_sim::trace::sometimes::LABELS;

use crate::generate::{DENSE, REPAIR, SERVING, STORM, SWARM};
use crate::named::{STORIES, WORKLOADS};

/// In this many seeds, all but the rarest required labels are reached many times.
pub const ENOUGH_SEEDS: u64 = 200;

/// How many seeds each scenario gets in one round of the default campaign. The search catches the
/// most bugs in a second, and gets half of the time. The others reach what needs a long run, a small
/// disk, much damage or a store without a node.
pub const SHARES: [(&str, u16); 9] = [
    ("raft-3", 1),
    ("raft-5", 1),
    ("membership-5", 1),
    (SWARM, 1),
    (SERVING, 1),
    (REPAIR, 4),
    (SEARCH, 100),
    (STORE, 39),
    (MEMBER_STORE, 12),
];

/// The labels in [`LABELS`] that only clusters with changing members reach.
const LABELS_OF_CHANGES: [&str; 6] = [
    "learner-added",
    "member-added",
    "member-removed",
    "leader-removed-itself",
    "change-undone",
    "leadership-transferred",
];

/// Spots that every generated cluster scenario reaches.
const SPOTS_OF_CLUSTERS: [Spot; 17] = [
    Spot::TornTailCut,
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
/// Spots that only clusters with changing members reach.
const SPOTS_OF_CHANGES: [Spot; 2] = [Spot::RemovedCampaigns, Spot::HandoverGivenUp];

/// Spots that a single store reaches. Only it can't tell a torn tail from a damaged one, and has
/// appends that are not synced.
const SPOTS_OF_STORES: [Spot; 7] = [
    Spot::CutTailFoundAgain,
    Spot::UnprovenSegments,
    Spot::TornSegmentsCut,
    Spot::TailCopySealed,
    Spot::RolledUnsynced,
    Spot::SyncOfSegments,
    Spot::SyncedForRoom,
];

fn required(name: &str) -> Vec<&'static str> {
    let labels = LABELS.into_iter();
    let cluster_spots = SPOTS_OF_CLUSTERS.map(Spot::name);
    match name {
        "raft-3" | "raft-5" | STORM => labels
            .filter(|label| !LABELS_OF_CHANGES.contains(label))
            .chain(cluster_spots)
            .collect(),
        "membership-5" | SWARM | SEARCH => labels
            .chain(cluster_spots)
            .chain(SPOTS_OF_CHANGES.map(Spot::name))
            .collect(),
        REPAIR => vec![Spot::TornTailCut.name()],
        STORE => SPOTS_OF_STORES.map(Spot::name).into(),
        _ => Vec::new(),
    }
}

/// All scenarios of the engine. The first is used to replay a seed if none is named.
pub static SCENARIOS: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let scenario = |name: &'static str, about: &str, default| Scenario {
        name,
        about: about.to_owned(),
        default,
        required: required(name),
    };
    let (by_default, on_request) = (true, false);
    let mut scenarios = vec![
        scenario(
            "raft-3",
            "three members, clients, crashes, partitions and disk faults",
            by_default,
        ),
        scenario("raft-5", "the same with five members", by_default),
        scenario(
            "membership-5",
            "five members, some of which are replaced by spares, and leaders that hand over",
            by_default,
        ),
        scenario(
            SWARM,
            "one to seven members; each seed draws its own sizes, timeouts and mix of faults",
            by_default,
        ),
        scenario(
            SERVING,
            "a majority that must keep serving: faults that never end, long and thin links, mistaken operators",
            by_default,
        ),
        scenario(
            REPAIR,
            "members that repair themselves: any part of any disk is damaged, wiped or rolled back",
            by_default,
        ),
        scenario(
            DENSE,
            "a few seconds with 6 to 14 faults of any kind, half of them straight after an event",
            on_request,
        ),
        scenario(
            SEARCH,
            "dense plans, and changes of those that have reached a rare state",
            on_request,
        ),
        scenario(
            STORM,
            "five members that stay the same, and every kind of fault at once",
            on_request,
        ),
        scenario(
            STORE,
            "one store without a cluster: appends, truncations and snapshots, with power cuts in any of them",
            by_default,
        ),
        scenario(
            MEMBER_STORE,
            "the same on the store of a cluster's member, which salvages a damaged directory",
            on_request,
        ),
    ];
    let by_hand = STORIES.iter().chain(WORKLOADS);
    scenarios.extend(by_hand.map(|plan| scenario(plan.name, &plan.about(), on_request)));
    scenarios
});
