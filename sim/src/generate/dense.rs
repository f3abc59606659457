//! Generates short plans in which the faults follow each other closely, under a light load. Half of
//! them come straight after an event of the protocol, and most of those hit the member that had it.
//!
//! The scenario `dense` runs these plans as they are drawn. A search also continues them.

use afterimage_engine::NodeId;

use super::dense_striker::DenseStriker;
use super::generator::{FaultGenerator, Focus};
use super::openings::{OPENINGS, Opening, SEQUELS, two_histories};
use super::protocol::{add_lasting_faults, generate_with, keep_chosen_rates};
use super::settings::{draw_disk, draw_net, draw_node, draw_sometimes};
use super::strikes::{self, DenseStrike, Striker};
use super::{Fault, aftermath, ratio, rivals};
use crate::disk::Profile;
use crate::model::plan::{Cluster, Disk, Heal, MessageKind, Milestone, Net, NodeSetup, Workload};
use crate::model::{Action, Plan, Step, Target};
use crate::rng::SimRng;

pub(crate) const DENSE: &str = "dense";

/// Of a protocol's seeds, one in this many has a plan of the usual, long kind. It is odd, because
/// those plans choose their faults by the low bits of the seed.
const USUAL_EVERY: u64 = 15;
/// With an availability check, so has one in this many. Those seeds are odd, and so get lasting faults.
const LASTING_EVERY: u64 = 8;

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

/// The first three are those that every protocol has.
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

/// What the plans of one scenario may contain.
#[derive(Debug, Clone)]
pub(crate) struct Vocabulary {
    /// `None`: the engine.
    protocol: Option<Protocol>,
    is_unbounded: bool,
    pub profile: Profile,
    /// Those that steps can name. A search learns the ones of a user's protocol.
    pub messages: Vec<MessageKind>,
}

#[derive(Debug, Clone)]
struct Protocol {
    name: &'static str,
    has_leader: bool,
    members: u32,
    faults: Vec<Fault>,
    deadline_ms: Option<u64>,
}

impl Protocol {
    fn has_long_plan(&self, seed: u64) -> bool {
        seed % USUAL_EVERY == 1 || (self.deadline_ms.is_some() && seed % LASTING_EVERY == 1)
    }
}

impl Vocabulary {
    pub const UNBOUNDED: &str = "unbounded";

    pub fn of_engine(is_unbounded: bool) -> Self {
        Vocabulary {
            protocol: None,
            is_unbounded,
            profile: Profile::default(),
            messages: ENGINE_MESSAGES.map(MessageKind::new).into(),
        }
    }

    /// `deadline_ms`: that of the availability check, if there is one.
    pub fn of_protocol(
        (name, has_leader): (&'static str, bool),
        members: u32,
        faults: &[Fault],
        deadline_ms: Option<u64>,
    ) -> Self {
        let faults = faults.to_vec();
        Vocabulary {
            protocol: Some(Protocol {
                name,
                has_leader,
                members,
                faults,
                deadline_ms,
            }),
            messages: Vec::new(),
            ..Vocabulary::of_engine(false)
        }
    }

    /// The scenario that its plans name.
    pub fn scenario(&self) -> String {
        let of_protocol = |it: &Protocol| format!("{}-{}", it.name, it.members);
        self.protocol.as_ref().map_or(DENSE.to_owned(), of_protocol)
    }

    /// A word for each way in which its plans differ from the plainest ones. Corpora store these words.
    pub fn options(&self) -> Vec<String> {
        let mut words = Vec::from_iter(self.is_unbounded.then(|| Self::UNBOUNDED.to_owned()));
        if self.profile != Profile::default() {
            words.push(format!("profile={}", self.profile));
        }
        if let Some(Protocol {
            faults,
            deadline_ms,
            ..
        }) = &self.protocol
        {
            // The format of a corpus implies the other kinds, and names these two.
            let is_implied = |fault: &&Fault| !matches!(fault, Fault::Pause | Fault::ClockJump);
            let implied = Fault::DEFAULT.iter().filter(is_implied);
            let removed = implied.filter(|it| !faults.contains(it));
            words.extend(removed.map(|fault| format!("without={fault:?}")));
            let added = faults.iter().filter(|it| !is_implied(it));
            words.extend(added.map(|fault| format!("with={fault:?}")));
            words.extend(deadline_ms.map(|_| "available".to_owned()));
        }
        words
    }

    pub fn draw(&self, seed: u64) -> Plan {
        if let Some(it) = self.protocol.as_ref().filter(|it| it.has_long_plan(seed)) {
            let mut plan = generate_with(it.name, it.has_leader, it.members, seed, &it.faults);
            if let Some(deadline_ms) = it.deadline_ms {
                add_lasting_faults(&mut plan, &it.faults, deadline_ms);
            }
            return self.adapt(plan);
        }
        let mut rng = SimRng::new(seed, "dense");
        let mut plan = self.draw_settings(seed, &mut rng);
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
        let node = match self.protocol {
            Some(_) => NodeSetup::default(),
            None => NodeSetup {
                backlog_max: *SimRng::new(seed, "dense/node").pick(&[8192, 8192, 16, 2]),
                apply_us: draw_sometimes(seed, "dense/apply", &[100, 1000]),
                zeros: seed.is_multiple_of(4),
                ..draw_node(seed)
            },
        };
        self.adapt(Plan { node, ..plan })
    }

    /// Adds lagging threads and rare openings to a plan of `dense`.
    pub fn draw_for_search(&self, seed: u64) -> Plan {
        let (mut plan, mut rng) = (self.draw(seed), SimRng::new(seed, "dense/search"));
        if let Some(it) = &self.protocol {
            let fits = rivals::fit(it.members, it.has_leader, &it.faults);
            if fits && !it.has_long_plan(seed) && rng.chance(ratio(1, 2)) {
                rivals::draw_short(&mut plan, it.has_leader, &it.faults);
            }
            return plan;
        }
        plan.node.lag_us_max = *rng.pick(&[0, 0, 30_000, 200_000]);
        plan.node.read_us_max = draw_sometimes(seed, "dense/reads", &[50_000, 600_000]);
        // With the defaults, no run writes enough to reach these bounds.
        if rng.chance(ratio(1, 4)) {
            plan.node.snapshot_bytes = *rng.pick(&[1024, 4096]);
            plan.node.limits.aside_bytes_max = Some(*rng.pick(&[0, 2048]));
        }
        plan.node.server_calls = rng.chance(ratio(1, 2));
        if plan.cluster.nodes >= 3 && rng.chance(ratio(2, 3)) {
            self.begin_with_one_of(&OPENINGS, &mut plan, rng);
        }
        plan
    }

    /// A plan in which the engine's members probably commit two histories. `None` for a user's protocol.
    pub fn draw_fork(&self, seed: u64) -> Option<Plan> {
        let mut plan = self.protocol.is_none().then(|| self.draw(seed))?;
        plan.cluster.nodes = plan.cluster.nodes.max(3);
        plan.cluster.heal = Heal::All;
        let rng = SimRng::new(seed, "dense/fork");
        self.begin_with_one_of(&[two_histories], &mut plan, rng);
        Some(plan)
    }

    /// Replaces the plan's steps.
    pub(super) fn begin_with_one_of(&self, openings: &[Opening], plan: &mut Plan, rng: SimRng) {
        let mut striker = self.striker(rng, &plan.cluster);
        // As in any dense plan, the first step is sure to have an effect.
        let (target, down_ms) = (Target::Node(NodeId(1)), 0);
        striker.generator.push(20, Action::Kill { target, down_ms });
        let at_ms = striker.timeout_ms;
        striker.wait(at_ms, Target::Any, Milestone::Commits);
        let at_ms = at_ms + striker.gap_ms();
        let at_ms = (*striker.rng().pick(openings))(&mut striker, plan, at_ms);
        plan.steps.clear();
        let faults = striker.rng().between(1, 4);
        self.strike(plan, striker, at_ms, Some(Target::Any), faults);
    }

    fn striker(&self, rng: SimRng, cluster: &Cluster) -> DenseStriker {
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
        if let Some(protocol) = &self.protocol {
            keep_chosen_rates(&mut plan, &protocol.faults);
        }
        plan.steps.retain(|step| self.allows(&step.action));
        plan
    }

    fn allows(&self, action: &Action) -> bool {
        let is_fault = !matches!(
            action,
            Action::Await { .. } | Action::Mend { .. } | Action::Heal
        );
        let is_chosen = |it: &Protocol| Fault::of(action).is_some_and(|of| it.faults.contains(&of));
        !is_fault || self.protocol.as_ref().is_none_or(is_chosen)
    }

    /// Small and quick, so that a few entries fill a segment and a snapshot has several pieces.
    fn draw_settings(&self, seed: u64, rng: &mut SimRng) -> Plan {
        let (nodes, spares) = match &self.protocol {
            Some(protocol) => (protocol.members, 0),
            None => *rng.pick(&[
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
            ]),
        };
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
            // Not every protocol promises to go on with a bare majority.
            heal: if self.protocol.is_none() && seed.is_multiple_of(3) {
                Heal::Core
            } else {
                Heal::All
            },
            ..Cluster::default()
        };
        let (net, disk) = (draw_net(rng), draw_disk(seed, rng));
        Plan {
            scenario: self.scenario(),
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

    /// Like [`Vocabulary::extend`], after `node` has taken a defensive branch of the engine: the member
    /// goes through its [`aftermath`], or the cluster through a second rare situation.
    pub fn follow_up(&self, plan: &mut Plan, rng: SimRng, at_ms: u64, node: NodeId) {
        let mut striker = self.striker(rng, &plan.cluster);
        let (at_ms, focus) = if plan.cluster.nodes >= 3 && striker.rng().chance(ratio(1, 3)) {
            let sequel: Opening = *striker.rng().pick(&SEQUELS);
            // With other settings, the run would not get to the branch.
            (sequel(&mut striker, &mut plan.clone(), at_ms), Target::Any)
        } else {
            let end_ms = aftermath::draw(&mut striker, node, at_ms);
            (end_ms, Target::Node(node))
        };
        let faults = striker.rng().below(2);
        self.strike(plan, striker, at_ms, Some(focus), faults);
    }

    fn strike(
        &self,
        plan: &mut Plan,
        mut striker: DenseStriker,
        mut at_ms: u64,
        focus: Option<Target>,
        faults: u64,
    ) {
        let timeout_ms = striker.timeout_ms;
        let kinds = self.draw_strikes(&mut striker.generator.rng, &plan.cluster);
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
        if self.protocol.is_some() && !plan.steps.iter().any(is_kill) {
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

    /// Each plan has only some kinds of faults (swarm testing).
    fn draw_strikes(&self, rng: &mut SimRng, cluster: &Cluster) -> Vec<DenseStrike> {
        let mut all = Vec::new();
        for (fault, strike) in strikes::OF_ANY_PROTOCOL {
            let needs_two = matches!(fault, Fault::Partition | Fault::Messages);
            let is_chosen = self
                .protocol
                .as_ref()
                .is_none_or(|it| it.faults.contains(fault));
            if is_chosen && (cluster.nodes + cluster.spares > 1 || !needs_two) {
                all.push(*strike);
            }
        }
        if self.protocol.is_none() {
            all.extend(strikes::OF_THE_ENGINE);
            if cluster.spares > 0 {
                all.extend([strikes::CHANGE; 6]);
            }
            if rng.chance(ratio(1, 6)) {
                all.extend([strikes::DAMAGE; 3]);
            }
        }
        rng.shuffle(&mut all);
        all.truncate(rng.between(3, 16) as usize);
        all
    }

    fn draw_wait(&self, rng: &mut SimRng, last: Option<Target>, timeout_ms: u64) -> Action {
        let milestones = &MILESTONES[..if self.protocol.is_some() {
            3
        } else {
            MILESTONES.len()
        }];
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_new_plan_in_eight_outlasts_the_deadline_of_an_availability_check() {
        let (faults, deadline_ms) = ([Fault::Kill, Fault::Partition], 100_000);
        let vocabulary = Vocabulary::of_protocol(("p", true), 3, &faults, Some(deadline_ms));
        let plans = (0..240).map(|seed| vocabulary.draw_for_search(seed));
        let lasting = plans.filter(|plan| plan.cluster.duration_ms > deadline_ms);
        assert!(lasting.count() >= 30);
    }

    #[test]
    fn a_plan_that_goes_on_from_before_its_first_step_still_has_a_kill() {
        let vocabulary =
            Vocabulary::of_protocol(("p", true), 3, &[Fault::Kill, Fault::IoError], None);
        for seed in 0..20 {
            let mut plan = vocabulary.draw(seed);
            plan.steps.clear();
            vocabulary.extend(&mut plan, SimRng::new(seed, "test"), 5, None, 1);
            assert!(plan.to_string().contains(" kill n"), "{plan}");
        }
    }
}
