//! The steps of a plan while it is drawn, and the parts that its episodes share.

use std::sync::Arc;

use afterimage_disk::disk::{CrashPoint, Keep, Pattern};
use afterimage_disk::rng::SimRng;
use afterimage_engine::NodeId;
use afterimage_sim::__private::external::message_kind;
use afterimage_sim::__private::{Action, Side, Step, Target};
use afterimage_sim::plan::{CountFrom, Milestone};

use super::operations::Agenda;
use super::{Episode, OUTAGE_MS_MAX};
use crate::file::ClusterFile;
use crate::model::FaultClass;

pub(super) struct Script {
    pub cluster: Arc<ClusterFile>,
    /// What the next episodes may do.
    pub classes: Vec<FaultClass>,
    /// The cluster's own, from the second episode on.
    pub restart_limit: Option<u32>,
    pub rng: SimRng,
    pub steps: Vec<Step>,
    pub last_id: u32,
    pub at_ms: u64,
    pub agenda: Agenda,
    /// If set, it replaces each slowdown of a disk in this plan.
    pub hang: Option<Slowdown>,
}

#[derive(Clone, Copy)]
pub(super) struct Slowdown {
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

pub(super) fn sends(kind: &'static str) -> Milestone {
    Milestone::Sends(message_kind(kind))
}

/// A side can't name a follower.
pub(super) fn side_of(target: Target) -> Side {
    match target {
        Target::Node(id) => Side::Nodes(vec![id]),
        Target::Leader => Side::Leader,
        Target::Any | Target::Follower(_) => Side::AnyAnd(Vec::new()),
    }
}

pub(super) fn apart(side: Side, for_ms: u64) -> Action {
    Action::Partition {
        side,
        one_way: false,
        for_ms,
        flap_ms: 0,
    }
}

impl Script {
    pub fn new(cluster: &Arc<ClusterFile>, seed: u64) -> Self {
        Script {
            cluster: cluster.clone(),
            classes: cluster.faults.clone(),
            restart_limit: None,
            rng: SimRng::new(seed, "plan/episodes"),
            steps: Vec::new(),
            last_id: 0,
            at_ms: 0,
            agenda: Agenda::of(cluster),
            hang: None,
        }
    }

    pub fn may(&self, class: FaultClass) -> bool {
        self.classes.contains(&class)
            && class.fits(self.cluster.nodes())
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

    /// Now and then, the next episode begins in the middle of this one instead.
    pub fn calm_down(&mut self, lasts_ms: u64) {
        if self.cluster.nodes() > 1 && self.one_in(5) {
            self.at_ms += self.rng.between(0, lasts_ms);
        } else {
            self.settle(lasts_ms);
        }
    }

    /// Waits for the end of what lasts so long, and then until writes succeed.
    pub fn settle(&mut self, lasts_ms: u64) {
        self.at_ms += lasts_ms;
        self.wait_for(Milestone::Commits, 3, OUTAGE_MS_MAX);
        self.at_ms += self.spread(100, 800);
    }

    /// So many different nodes, in ascending order.
    pub fn some_nodes(&mut self, count: u32) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter((1..=self.cluster.nodes().into()).map(NodeId));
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
        if self.cluster.nodes() > 1 && self.one_in(2) {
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

    /// Cuts the power of the node that reaches the milestone, and of `count` nodes that may include it. The
    /// first may be the only node that has a write, so the others often come back without it.
    pub fn cut_after(&mut self, milestone: Milestone, count: u32) -> u64 {
        let (mut patience_ms, first_id) = (1000, self.last_id + 1);
        if self.may(FaultClass::SlowDisk) && self.one_in(3) {
            let followers = (0..self.cluster.nodes() - 1).map(Target::Follower);
            let targets = if followers.len() == 0 || self.one_in(3) {
                vec![Target::Leader]
            } else {
                followers.collect()
            };
            // If each write times out, the cut must still come while the disks are slow.
            patience_ms = patience_ms.max(self.slow_down(targets, 10, 400) * 3 / 4);
            self.at_ms += self.spread(50, 300);
        }
        let slowdowns = first_id..=self.last_id;
        self.wait_for(milestone, 1, patience_ms);
        let (down_ms, others_ms, keep) = (self.absence_ms(), self.spread(20, 300), self.keep());
        self.cut_now(Target::Any, down_ms, keep.clone());
        for node in self.some_nodes(if self.cluster.nodes() > 1 { count } else { 0 }) {
            self.cut_now(Target::Node(node), others_ms, keep.clone());
        }
        // A hung disk would last into the next episodes.
        for step in slowdowns {
            self.push(Action::Mend { step });
        }
        down_ms.max(others_ms)
    }

    /// A node that loses a write usually gets it back from its peers. So a minority first misses some writes.
    /// Then `strike` stops one node briefly, and `stop` keeps the others away until that node and the
    /// minority have had time to go on alone.
    pub fn last_copy(&mut self, stop: fn(&mut Self, Target, u64), strike: Episode) -> u64 {
        let minority = (self.cluster.nodes() - 1) / 2;
        if minority == 0 {
            return strike(self);
        }
        let behind_ms = self.spread(1000, 4000);
        for follower in 0..minority {
            stop(self, Target::Follower(follower), behind_ms);
        }
        self.wait_for(Milestone::Commits, 3, behind_ms);
        strike(self);
        let away_ms = behind_ms + self.spread(2000, 8000);
        for target in self.all_nodes() {
            stop(self, target, away_ms);
        }
        away_ms
    }

    pub fn partition(&mut self, side: Side, for_ms: u64, flap_ms: u64) -> u64 {
        let one_way = !matches!(side, Side::Ring | Side::Bridge(_)) && self.one_in(6);
        self.push(Action::Partition {
            side,
            one_way,
            for_ms,
            flap_ms,
        });
        for_ms
    }
}
