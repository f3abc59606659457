//! The steps of a plan while its *episodes* are drawn. An episode is a few faults, and the waits between
//! them. The times suit members that elect a leader within seconds.

use afterimage_host::NodeId;

use crate::disk::{CrashPoint, Keep, Pattern};
use crate::generate::Fault;
use crate::model::plan::{CountFrom, MessageKind, Milestone};
use crate::model::{Action, Side, Step, Target};
use crate::rng::SimRng;

/// The steps of the second episode are s201, s202 and so on, so that a reader and the shrinker see them as one.
pub const IDS_PER_EPISODE: u32 = 100;
/// Longer than the usual failover.
pub const OUTAGE_MS_MAX: u64 = 15_000;
/// Minutes, as in Jepsen's tests, which is more than the usual `recovery_limit`.
pub const JUMP_MS_MAX: u64 = 262_144;

pub struct Script {
    pub nodes: u32,
    /// What the next episodes may do.
    pub classes: Vec<Fault>,
    /// After so many steps that may restart a node, no more of them are drawn.
    pub restart_limit: Option<u32>,
    pub rng: SimRng,
    pub steps: Vec<Step>,
    pub last_id: u32,
    pub at_ms: u64,
    /// If set, it replaces each slowdown of a disk in this plan.
    pub hang: Option<Slowdown>,
    /// The steps whose faults of the network last until their burst ends them.
    pub open: Vec<u32>,
}

#[derive(Clone, Copy)]
pub struct Slowdown {
    pub factor: u64,
    pub for_ms: u64,
}

impl Slowdown {
    /// In some plans a sync outlasts the usual timeouts, for which a program may have other code.
    pub fn draw_hang(seed: u64, sync_us_max: u64) -> Option<Slowdown> {
        let mut rng = SimRng::new(seed, "plan/hang");
        let sync_ms = rng.between(3000, 5000);
        (rng.below(2) == 0).then_some(Slowdown {
            factor: sync_ms * 1000 / sync_us_max,
            for_ms: 2 * sync_ms,
        })
    }
}

pub fn sends(kind: &'static str) -> Milestone {
    Milestone::Sends(MessageKind::new(kind))
}

/// A side can't name a follower.
pub fn side_of(target: Target) -> Side {
    match target {
        Target::Node(id) => Side::Nodes(vec![id]),
        Target::Leader => Side::Leader,
        Target::Any | Target::Follower(_) => Side::AnyAnd(Vec::new()),
    }
}

pub fn apart(side: Side, for_ms: u64) -> Action {
    Action::Partition {
        side,
        one_way: false,
        for_ms,
        flap_ms: 0,
    }
}

impl Script {
    pub fn new(nodes: u32, classes: Vec<Fault>, seed: u64) -> Self {
        Script {
            nodes,
            classes,
            restart_limit: None,
            rng: SimRng::new(seed, "plan/episodes"),
            steps: Vec::new(),
            last_id: 0,
            at_ms: 0,
            hang: None,
            open: Vec::new(),
        }
    }

    pub fn may(&self, class: Fault) -> bool {
        self.classes.contains(&class)
            && class.fits(self.nodes)
            && !(class.may_restart() && self.has_enough_restarts())
    }

    fn has_enough_restarts(&self) -> bool {
        let may_restart = |step: &&Step| {
            matches!(
                step.action,
                Action::Kill { .. }
                    | Action::KillAfter { .. }
                    | Action::Crash { .. }
                    | Action::Fail { .. }
                    | Action::Full { .. }
                    | Action::LoseData { .. }
                    | Action::Damage { .. }
            )
        };
        (self.restart_limit)
            .is_some_and(|limit| self.steps.iter().filter(may_restart).count() >= limit as usize)
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    /// About log-uniform, because the program's timeouts are unknown.
    pub fn spread(&mut self, low: u64, high: u64) -> u64 {
        let top = high >> self.rng.below(u64::from((high / low).ilog2()).max(1));
        self.rng.between(top / 2, top)
    }

    pub fn push(&mut self, action: Action) {
        self.last_id += 1;
        self.steps.push(Step {
            id: self.last_id,
            at_ms: self.at_ms,
            action,
        });
    }

    pub fn wait_for(&mut self, until: Milestone, nth: u64, within_ms: u64) {
        self.wait_for_node(Target::Any, until, nth, within_ms);
    }

    pub fn wait_for_node(&mut self, target: Target, until: Milestone, nth: u64, within_ms: u64) {
        self.push(Action::Await {
            target,
            until,
            nth,
            within_ms,
        });
    }

    /// Waits for the end of what lasts so long, and then until writes succeed.
    pub fn settle(&mut self, lasts_ms: u64) {
        self.at_ms += lasts_ms;
        self.wait_for(Milestone::Commits, 3, OUTAGE_MS_MAX);
        self.at_ms += self.spread(100, 800);
    }

    /// So many different nodes, in ascending order.
    pub fn some_nodes(&mut self, count: u32) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter((1..=self.nodes.into()).map(NodeId));
        while nodes.len() > count as usize {
            nodes.remove(self.rng.below(nodes.len() as u64) as usize);
        }
        nodes
    }

    pub fn all_nodes(&mut self) -> Vec<Target> {
        self.some_nodes(u32::MAX)
            .into_iter()
            .map(Target::Node)
            .collect()
    }

    pub fn target(&mut self) -> Target {
        if self.one_in(2) {
            Target::Leader
        } else {
            Target::Node(self.some_nodes(1)[0])
        }
    }

    pub fn one_or_all(&mut self) -> Vec<Target> {
        if self.one_in(3) {
            self.all_nodes()
        } else {
            vec![self.target()]
        }
    }

    /// Long enough, at times, for the other nodes to go on without the node.
    pub fn absence_ms(&mut self) -> u64 {
        if self.nodes > 1 && self.one_in(2) {
            self.spread(1000, 6000)
        } else {
            self.spread(20, 300)
        }
    }

    /// Whether power cuts lose everything, or tear what is unsynced.
    pub fn keep(&mut self) -> Option<Keep> {
        (!self.one_in(3)).then(Keep::default)
    }

    pub fn cut_now(&mut self, target: Target, down_ms: u64, keep: Option<Keep>) {
        let (pattern, point) = (Pattern::any(), CrashPoint::Before);
        self.push(Action::Crash {
            target,
            pattern,
            nth: 0,
            point,
            during: None,
            down_ms,
            keep,
        });
    }

    pub fn arm_cut(
        &mut self,
        target: Target,
        pattern: &str,
        nth_max: u64,
        point: CrashPoint,
        during: Option<CountFrom>,
    ) {
        let (pattern, nth) = (
            pattern.parse().expect("a literal"),
            self.rng.between(1, nth_max),
        );
        let (down_ms, keep) = (self.spread(20, 300), self.one_in(3).then(Keep::default));
        self.push(Action::Crash {
            target,
            pattern,
            nth,
            point,
            during,
            down_ms,
            keep,
        });
    }

    /// Returns for how long the disks are slow.
    pub fn slow_down(&mut self, targets: Vec<Target>, factor: u64, for_ms: u64) -> u64 {
        let Slowdown { factor, for_ms } = self.hang.unwrap_or(Slowdown { factor, for_ms });
        for target in targets {
            self.push(Action::Slow {
                target,
                factor,
                for_ms,
            });
        }
        for_ms
    }
}
