//! The plans of the scenario `dense`, and of the engine's search.

use afterimage_engine::NodeId;
use afterimage_sim::generate::dense::{Dialect, Vocabulary, common_strikes};
use afterimage_sim::generate::settings::draw_sometimes;
use afterimage_sim::generate::strikes::{self, DenseStrike, Striker};
use afterimage_sim::generate::{Fault, ratio};
use afterimage_sim::plan::{
    Action, Cluster, Heal, MessageKind, Milestone, NodeSetup, Plan, Target,
};
use afterimage_sim::rng::SimRng;

use crate::generate::aftermath;
use crate::generate::nodes::draw_node;
use crate::generate::openings::{OPENINGS, Opening, SEQUELS, two_histories};
use crate::generate::starts::adopted;
use crate::named::{NamedPlan, STORIES};

pub(crate) const DENSE: &str = "dense";

/// The numbers of members and of spares.
const SIZES: [(u32, u32); 12] = [
    (3, 0),
    (3, 0),
    (3, 0),
    (3, 0),
    (3, 1),
    (3, 1),
    (3, 2),
    (2, 1),
    (1, 2),
    (4, 1),
    (5, 0),
    (5, 0),
];

const ENGINE_MESSAGES: [&str; 16] = [
    "pre-vote",
    "pre-vote-reply",
    "vote",
    "vote",
    "vote-reply",
    "vote-reply",
    "append",
    "append",
    "append-accepted",
    "append-accepted",
    "append-rejected",
    "heartbeat",
    "heartbeat-reply",
    "snapshot",
    "snapshot-wanted",
    "timeout-now",
];

const MILESTONES: [Milestone; 12] = [
    Milestone::Leads,
    Milestone::Leads,
    Milestone::Up,
    Milestone::Leads,
    Milestone::Votes,
    Milestone::Truncates,
    Milestone::Commits,
    Milestone::Appends,
    Milestone::Durable,
    Milestone::Saves,
    Milestone::Installs,
    Milestone::Purges,
];

pub(crate) fn vocabulary(is_unbounded: bool) -> Vocabulary {
    let mut vocabulary = Vocabulary::new(EngineDialect);
    vocabulary.is_unbounded = is_unbounded;
    vocabulary.messages = ENGINE_MESSAGES.map(MessageKind::new).into();
    vocabulary
}

pub(super) fn draw(vocabulary: &Vocabulary, seed: u64) -> Plan {
    let heal = if seed.is_multiple_of(3) {
        Heal::Core
    } else {
        Heal::All
    };
    let plan = vocabulary.draw_dense(seed, heal, |rng| *rng.pick(&SIZES));
    let node = NodeSetup {
        backlog_max: *SimRng::new(seed, "dense/node").pick(&[8192, 8192, 16, 2]),
        apply_us: draw_sometimes(seed, "dense/apply", &[100, 1000]),
        zeros: seed.is_multiple_of(4),
        ..draw_node(seed)
    };
    vocabulary.adapt(Plan { node, ..plan })
}

/// Replaces the plan's steps.
pub(super) fn begin_with_one_of(
    vocabulary: &Vocabulary,
    openings: &[Opening],
    plan: &mut Plan,
    rng: SimRng,
) {
    let mut striker = vocabulary.striker(rng, &plan.cluster);
    // As in any dense plan, the first step is sure to have an effect.
    let (target, down_ms) = (Target::Node(NodeId(1)), 0);
    striker.generator.push(20, Action::Kill { target, down_ms });
    let at_ms = striker.timeout_ms;
    striker.wait(at_ms, Target::Any, Milestone::Commits);
    let at_ms = at_ms + striker.gap_ms();
    let at_ms = (*striker.rng().pick(openings))(&mut striker, plan, at_ms);
    plan.steps.clear();
    let faults = striker.rng().between(1, 4);
    vocabulary.strike(plan, striker, at_ms, Some(Target::Any), faults);
}

#[derive(Debug)]
struct EngineDialect;

impl Dialect for EngineDialect {
    fn scenario(&self) -> String {
        DENSE.to_owned()
    }

    /// Adds lagging threads and rare openings to a plan of `dense`.
    fn draw(&self, vocabulary: &Vocabulary, seed: u64) -> Plan {
        let mut plan = draw(vocabulary, seed);
        let mut rng = SimRng::new(seed, "dense/search");
        plan.node.lag_us_max = *rng.pick(&[0, 0, 30_000, 200_000]);
        plan.node.read_us_max = draw_sometimes(seed, "dense/reads", &[50_000, 600_000]);
        // With the defaults, no run writes enough to reach these bounds.
        if rng.chance(ratio(1, 4)) {
            plan.node.snapshot_bytes = *rng.pick(&[1024, 4096]);
            plan.node.limits.aside_bytes_max = Some(*rng.pick(&[0, 2048]));
        }
        plan.node.server_calls = rng.chance(ratio(1, 2));
        if plan.cluster.nodes >= 3 && rng.chance(ratio(2, 3)) {
            begin_with_one_of(vocabulary, &OPENINGS, &mut plan, rng);
        }
        plan
    }

    fn draw_fork(&self, vocabulary: &Vocabulary, seed: u64) -> Option<Plan> {
        let mut plan = draw(vocabulary, seed);
        plan.cluster.nodes = plan.cluster.nodes.max(3);
        plan.cluster.heal = Heal::All;
        let rng = SimRng::new(seed, "dense/fork");
        begin_with_one_of(vocabulary, &[two_histories], &mut plan, rng);
        Some(plan)
    }

    /// The member goes through its [`aftermath`], or the cluster through a second rare situation.
    fn follow_up(
        &self,
        vocabulary: &Vocabulary,
        plan: &mut Plan,
        rng: SimRng,
        at_ms: u64,
        node: NodeId,
    ) {
        let mut striker = vocabulary.striker(rng, &plan.cluster);
        let (at_ms, focus) = if plan.cluster.nodes >= 3 && striker.rng().chance(ratio(1, 3)) {
            let sequel: Opening = *striker.rng().pick(&SEQUELS);
            // With other settings, the run would not get to the branch.
            (sequel(&mut striker, &mut plan.clone(), at_ms), Target::Any)
        } else {
            let end_ms = aftermath::draw(&mut striker, node, at_ms);
            (end_ms, Target::Node(node))
        };
        let faults = striker.rng().below(2);
        vocabulary.strike(plan, striker, at_ms, Some(focus), faults);
    }

    fn starts(&self, regressions: &mut dyn Iterator<Item = Plan>) -> Vec<Plan> {
        let plans = STORIES.iter().map(NamedPlan::plan).chain(regressions);
        plans.filter_map(adopted).collect()
    }

    fn strikes(&self, rng: &mut SimRng, cluster: &Cluster) -> Vec<DenseStrike> {
        let mut all = common_strikes(cluster, Fault::DEFAULT);
        all.extend(strikes::OF_THE_ENGINE);
        if cluster.spares > 0 {
            all.extend([strikes::CHANGE; 6]);
        }
        if rng.chance(ratio(1, 6)) {
            all.extend([strikes::DAMAGE; 3]);
        }
        all
    }

    fn milestones(&self) -> &'static [Milestone] {
        &MILESTONES
    }

    fn needs_a_kill(&self) -> bool {
        false
    }
}
