//! The entrance for the command line and the tests: the scenarios by name, and how one plan is run.

use std::sync::LazyLock;

use afterimage_engine::sometimes::Spot;

use crate::explore;
use crate::member::interned;
use crate::mutants::MutantInfo;
use crate::plan::generate::{STORM, SWARM};
use crate::plan::{Plan, STORE};
use crate::protocol;
pub use crate::protocol::{RUN_MAX as WATCHDOG, is_known, set_protocol};
use crate::report::RunReport;
use crate::stories::STORIES;
use crate::trace::Style;
use crate::trace::sometimes::LABELS;

#[derive(Debug, Clone, Copy, Default)]
pub struct RunOptions {
    /// The bug to plant.
    pub mutant: Option<&'static MutantInfo>,
    /// How much of the trace to keep as text.
    pub trace: Option<Detail>,
    /// Whether to keep the history of the clients.
    pub history: bool,
    /// A difficulty that is removed from the run.
    pub mercy: Option<Mercy>,
}

/// Removes one difficulty from a cluster's run. If a failure then goes away, this shows its cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mercy {
    /// A process that starts after a failed sync sees the contents of the disk, not of the cache.
    HonestCache,
    /// No message reaches a member that was restarted after the sender last heard of it.
    NoOldAnswers,
    /// A power cut loses nothing that was written.
    NothingLost,
}

impl Mercy {
    pub const ALL: [Mercy; 3] = [Mercy::HonestCache, Mercy::NoOldAnswers, Mercy::NothingLost];

    /// The advice for a failure that goes away with this mercy.
    pub fn hint(self) -> &'static str {
        match self {
            Mercy::HonestCache => {
                "After a failed sync, a member takes for durable what it reads. That comes from \
                 the cache: it must be written anew, and synced, before anything rests on it."
            }
            Mercy::NoOldAnswers => {
                "A member takes an answer to an earlier life of its own for one to this life. \
                 Only what says which question it answers can be told from that."
            }
            Mercy::NothingLost => {
                "A member answers, or sends, before it has synced what that rests on: nothing \
                 breaks if the power cuts lose nothing."
            }
        }
    }
}

/// How much of the trace to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// The events that a reader wants to see.
    Story,
    /// Also reads and phases, to find the place where two runs begin to differ.
    Everything,
}

impl RunOptions {
    /// The default options, with this bug planted.
    pub fn with_mutant(mutant: Option<&'static MutantInfo>) -> Self {
        RunOptions {
            mutant,
            ..RunOptions::default()
        }
    }

    /// These options, and the trace is kept as text.
    pub fn traced(mut self, detail: Detail) -> Self {
        self.trace = Some(detail);
        self
    }

    /// The style of the trace. `story` is the usual style for this kind of plan.
    pub(crate) fn style(&self, story: Style) -> Style {
        match self.trace {
            Some(Detail::Everything) => Style::FULL,
            _ => story,
        }
    }
}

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

/// Carries out `plan` on this thread. For a deterministic digest the thread
/// must be fresh: see [`run_fresh`].
pub fn run(plan: &Plan, options: &RunOptions) -> RunReport {
    if let Some(protocol) = protocol::custom() {
        (protocol.run)(plan, options)
    } else if plan.scenario == STORE {
        crate::single::run(plan, options)
    } else {
        crate::world::run::<crate::engine::Engine>(plan, options)
    }
}

/// Carries out `plan` on a thread of its own.
pub fn run_fresh(plan: &Plan, options: RunOptions) -> RunReport {
    protocol::run_fresh(run, plan, options)
}
