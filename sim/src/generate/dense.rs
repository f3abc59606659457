//! Generates short plans in which the faults follow each other closely, under a light load. Half of
//! them come straight after an event of the protocol, and most of those hit the member that had it.
//!
//! A search also continues such plans.

use std::fmt::Debug;
use std::sync::Arc;

use afterimage_host::NodeId;

use super::dense_striker::DenseStriker;
use super::generator::{FaultGenerator, Focus};
use super::settings::{draw_disk, draw_net, draw_sometimes};
use super::strikes::{self, DenseStrike, Striker};
use super::{Fault, ratio};
use crate::disk::Profile;
use crate::model::plan::{Cluster, Disk, Heal, MessageKind, Milestone, Net, Workload};
use crate::model::{Action, Plan, Step, Target};
use crate::rng::SimRng;

/// The part of a [`Vocabulary`] that depends on the members.
#[allow(unused_variables, reason = "the names document the arguments")]
pub trait Dialect: Debug + Send + Sync {
    /// The scenario that its plans name.
    fn scenario(&self) -> String;

    /// For [`Plan::read`].
    fn protocol_name(&self) -> Option<&'static str> {
        None
    }

    /// See [`Vocabulary::options`].
    fn options(&self) -> Vec<String> {
        Vec::new()
    }

    /// A new plan of a search.
    fn draw(&self, vocabulary: &Vocabulary, seed: u64) -> Plan;

    /// A plan in which the members probably commit two histories, if they must cope with that.
    fn draw_fork(&self, vocabulary: &Vocabulary, seed: u64) -> Option<Plan> {
        None
    }

    /// Like [`Vocabulary::extend`], after `node` has taken a defensive branch.
    fn follow_up(
        &self,
        vocabulary: &Vocabulary,
        plan: &mut Plan,
        rng: SimRng,
        at_ms: u64,
        node: NodeId,
    ) {
        vocabulary.extend(plan, rng, at_ms, Some(node), /* faults */ 1);
    }

    /// Plans that are known to reach a rare situation. They may be made of the regression tests.
    fn starts(&self, regressions: &mut dyn Iterator<Item = Plan>) -> Vec<Plan> {
        Vec::new()
    }

    /// Takes the faults out of a plan that the members need not survive.
    fn restrict(&self, plan: &mut Plan) {}

    /// The strikes from which a plan takes some. One that is listed several times is drawn more often.
    fn strikes(&self, rng: &mut SimRng, cluster: &Cluster) -> Vec<DenseStrike>;

    /// What a step can wait for, besides messages.
    fn milestones(&self) -> &'static [Milestone];

    /// Whether a plan without a kill gets one at its end, because all its other faults may miss.
    fn needs_a_kill(&self) -> bool;
}

/// What the plans of one scenario may contain.
#[derive(Debug, Clone)]
pub struct Vocabulary {
    pub(crate) dialect: Arc<dyn Dialect>,
    pub is_unbounded: bool,
    pub profile: Profile,
    /// Those that steps can name. A search learns further ones from its runs.
    pub messages: Vec<MessageKind>,
}

impl Vocabulary {
    pub(crate) const UNBOUNDED: &str = "unbounded";

    pub fn new(dialect: impl Dialect + 'static) -> Self {
        Vocabulary {
            dialect: Arc::new(dialect),
            is_unbounded: false,
            profile: Profile::default(),
            messages: Vec::new(),
        }
    }

    /// A word for each way in which its plans differ from the plainest ones. Corpora store these words.
    pub fn options(&self) -> Vec<String> {
        let mut words = Vec::from_iter(self.is_unbounded.then(|| Self::UNBOUNDED.to_owned()));
        if self.profile != Profile::default() {
            words.push(format!("profile={}", self.profile));
        }
        words.extend(self.dialect.options());
        words
    }

    /// A short plan, which is not [adapted](Vocabulary::adapt) yet. `draw_size` gives the numbers of
    /// members and of spares.
    pub fn draw_dense(
        &self,
        seed: u64,
        heal: Heal,
        draw_size: impl FnOnce(&mut SimRng) -> (u32, u32),
    ) -> Plan {
        let mut rng = SimRng::new(seed, "dense");
        let size = draw_size(&mut rng);
        let mut plan = self.draw_settings(seed, &mut rng, size, heal);
        // A kill always has an effect, so the run tests something.
        let kill = Action::Kill {
            target: Target::Node(NodeId(rng.between(1, plan.cluster.nodes.into()))),
            down_ms: rng.below(3 * timeout_ms(&plan.cluster)),
        };
        let at_ms = rng.between(20, 3 * timeout_ms(&plan.cluster));
        plan.steps.push(Step {
            id: 1,
            at_ms,
            action: kill,
        });
        let (at_ms, faults) = (at_ms + rng.below(100), rng.between(6, 14));
        self.extend(&mut plan, rng, at_ms, None, faults);
        plan
    }

    pub fn striker(&self, rng: SimRng, cluster: &Cluster) -> DenseStriker {
        DenseStriker {
            generator: FaultGenerator::new(rng, cluster, Focus::None),
            timeout_ms: timeout_ms(cluster),
            messages: self.messages.clone(),
            at_ms: 0,
        }
    }

    /// Takes out of a plan what the campaign has not asked for.
    pub fn adapt(&self, mut plan: Plan) -> Plan {
        plan.disk.profile = self.profile;
        if self.is_unbounded {
            plan.cluster.heal = Heal::Nobody;
        }
        self.dialect.restrict(&mut plan);
        plan
    }

    /// Small and quick, so that a few entries fill a segment and a snapshot has several pieces.
    fn draw_settings(
        &self,
        seed: u64,
        rng: &mut SimRng,
        (nodes, spares): (u32, u32),
        heal: Heal,
    ) -> Plan {
        let cluster = Cluster {
            nodes,
            spares,
            tick_ms: 10,
            election_ticks: *rng.pick(&[8, 10]),
            heartbeat_ticks: *rng.pick(&[2, 3, 4]),
            segment_bytes: *rng.pick(&[1024, 1024, 2048, 16_384]),
            chunk_bytes: *rng.pick(&[64, 256, 1024]),
            cache_bytes: *rng.pick(&[0, 512, 65_536]),
            append_bytes_max: *rng.pick(&[1, 256, 4096]),
            inflight_max: *rng.pick(&[1, 2, 8]),
            snapshot_every: *rng.pick(&[3, 5, 10, 20, 50, 1000]),
            trailing_entries: draw_sometimes(seed, "dense/trail", &[1, 5, 20]),
            commit_hint_every: draw_sometimes(seed, "dense/commit-hint", &[1, 5]),
            reserve_bytes: draw_sometimes(seed, "dense/reserve", &[1 << 15]),
            heal,
            ..Cluster::default()
        };
        let (net, disk) = (draw_net(rng), draw_disk(seed, rng));
        Plan {
            scenario: self.dialect.scenario(),
            seed,
            cluster,
            net: Net {
                latency_us_max: net.latency_us_min + *rng.pick(&[100, 1000, 5000]),
                ..net
            },
            disk: Disk {
                stall_us_max: *rng.pick(&[20_000, 100_000]),
                ..disk
            },
            workload: Workload {
                clients: rng.between(1, 3) as u32,
                readers: rng.below(2) as u32,
                keys: rng.between(1, 3) as u32,
                value_bytes_max: *rng.pick(&[16, 100, 600]),
                reads: ratio(*rng.pick(&[1, 3, 5]), 10),
                think_ms_max: *rng.pick(&[10, 30, 100]),
                timeout_ms: *rng.pick(&[30, 100, 300]),
            },
            steps: Vec::new(),
            ..Plan::default()
        }
    }

    /// Adds so many faults from `at_ms` on, and ends the plan soon after them. The first ones
    /// probably hit `focus`.
    pub fn extend(
        &self,
        plan: &mut Plan,
        rng: SimRng,
        at_ms: u64,
        focus: Option<NodeId>,
        faults: u64,
    ) {
        let striker = self.striker(rng, &plan.cluster);
        self.strike(plan, striker, at_ms, focus.map(Target::Node), faults);
    }

    pub fn strike(
        &self,
        plan: &mut Plan,
        mut striker: DenseStriker,
        mut at_ms: u64,
        focus: Option<Target>,
        faults: u64,
    ) {
        let timeout_ms = striker.timeout_ms;
        // Each plan has only some kinds of faults (swarm testing).
        let mut kinds = self.dialect.strikes(striker.rng(), &plan.cluster);
        striker.rng().shuffle(&mut kinds);
        kinds.truncate(striker.rng().between(3, 16) as usize);
        let mut last = focus;
        for _ in 0..faults {
            let generator = &mut striker.generator;
            if generator.rng.chance(ratio(1, 2)) {
                let wait = self.draw_wait(&mut generator.rng, last, timeout_ms);
                generator.push(at_ms, wait);
                last = Some(Target::Any);
            }
            let other = generator.target();
            let target = last
                .filter(|_| generator.rng.chance(ratio(3, 5)))
                .unwrap_or(other);
            if !kinds.is_empty() {
                let strike = *generator.rng.pick(&kinds);
                striker.strike(strike, at_ms, target);
            }
            last = Some(target);
            at_ms += striker.gap_ms();
        }
        let rest_ms = striker
            .generator
            .rng
            .between(timeout_ms / 2, 4 * timeout_ms);
        // A protocol may be in a rare state before its plan's first kill, and all else may miss.
        let is_kill = |step: &Step| matches!(step.action, Action::Kill { .. });
        if self.dialect.needs_a_kill() && !plan.steps.iter().any(is_kill) {
            let (target, down_ms) = (striker.generator.any_machine(), 0);
            striker
                .generator
                .push(at_ms + rest_ms - 1, Action::Kill { target, down_ms });
        }
        if plan.cluster.heal == Heal::Core {
            // Outside the core it stays down, and the others must do without it.
            let (target, down_ms) = (striker.generator.target(), rest_ms + 1);
            striker
                .generator
                .push(at_ms, Action::Kill { target, down_ms });
        }
        end_with(plan, striker.generator.planned, at_ms + rest_ms);
    }

    fn draw_wait(&self, rng: &mut SimRng, last: Option<Target>, timeout_ms: u64) -> Action {
        let milestones = self.dialect.milestones();
        let until = match rng.below(4) {
            0 if !self.messages.is_empty() => Milestone::Sends(*rng.pick(&self.messages)),
            1 if !self.messages.is_empty() => Milestone::Receives(*rng.pick(&self.messages)),
            _ => *rng.pick(milestones),
        };
        Action::Await {
            target: last
                .filter(|_| rng.chance(ratio(1, 4)))
                .unwrap_or(Target::Any),
            until,
            nth: 1,
            within_ms: rng.between(timeout_ms, 4 * timeout_ms),
        }
    }
}

/// The strikes that any protocol can get, of the chosen kinds.
pub fn common_strikes(cluster: &Cluster, chosen: &[Fault]) -> Vec<DenseStrike> {
    let machines = cluster.nodes + cluster.spares;
    let all = strikes::OF_ANY_PROTOCOL.iter();
    all.filter(|(fault, _)| chosen.contains(fault) && fault.fits(machines))
        .map(|(_, strike)| *strike)
        .collect()
}

/// The shortest election timeout.
fn timeout_ms(cluster: &Cluster) -> u64 {
    u64::from(cluster.tick_ms * cluster.election_ticks)
}

/// Adds the steps that come before `end_ms`, when the faults end.
fn end_with(plan: &mut Plan, mut planned: Vec<(u64, Action)>, end_ms: u64) {
    let first_id = plan.steps.iter().map(|step| step.id).max().unwrap_or(0) + 1;
    let is_kept = Vec::from_iter(planned.iter().map(|(at_ms, _)| *at_ms < end_ms));
    planned.retain(|(at_ms, _)| *at_ms < end_ms);
    for (_, action) in &mut planned {
        if let Action::Mend { step } = action {
            let earlier = is_kept[..*step as usize].iter().filter(|kept| **kept);
            *step = first_id + earlier.count() as u32;
        }
    }
    planned.push((end_ms, Action::Heal));
    let steps = (first_id..).zip(planned);
    plan.steps
        .extend(steps.map(|(id, (at_ms, action))| Step { id, at_ms, action }));
    plan.steps.sort_by_key(|step| step.at_ms);
    // The step `heal` ends the run however long the waits took. This is only its latest time.
    let waits = plan.steps.iter().map(|step| match step.action {
        Action::Await { within_ms, .. } => within_ms,
        _ => 0,
    });
    plan.cluster.duration_ms = end_ms + waits.sum::<u64>() + 1;
}
