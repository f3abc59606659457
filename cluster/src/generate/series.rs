//! Draws a *series*, which takes the place of a plan's later episodes, and repeats one kind of trial.
//!
//! A race needs many trials to meet its window. A stuck node or cluster is noticed only at the end of a run, and
//! the restarts of other episodes would repair it before.

mod elections;

use afterimage_disk::rng::SimRng;
use afterimage_sim::generate::script::{IDS_PER_EPISODE, OUTAGE_MS_MAX, apart, sends, side_of};
use afterimage_sim::plan::{Action, Handling, MessageKind, Milestone, Side, Target};

use super::episodes::Episodes;
use crate::model::Fault;

/// More than the places that a request passes in most programs.
const PLACES: u64 = 8192;
/// For an event that a healthy cluster has soon.
const PATIENCE_MS: u64 = 2000;
/// A trial ends its own faults, and this is only their limit.
const LASTING_MS: u64 = 4 * OUTAGE_MS_MAX;
/// A runtime such as Go's runs one thread for each processor. Several of those may wait for a preempted one.
const RACE_CPUS: u32 = 8;
/// Longer than any wait within a trial.
const STUCK_MS_MIN: u64 = OUTAGE_MS_MAX + 5000;
const HUNG_FACTOR: u64 = 1_000_000;

#[derive(Clone, Copy)]
pub(super) struct Series {
    trial: fn(&mut Episodes),
    /// How many trials take the place of one episode.
    density: u32,
    cpus: u32,
}

impl Episodes {
    /// Each kind that the cluster allows gets one seed in eight.
    pub fn draw_series(&self, seed: u64) -> Option<Series> {
        let can_split = self.cluster.nodes() > 2 && self.may(Fault::Partition);
        let may_pause = self.may(Fault::Pause);
        let series = |trial| {
            Some(Series {
                trial,
                density: 1,
                cpus: 0,
            })
        };
        match SimRng::new(seed, "plan/series").below(8) {
            1 if may_pause => Some(Series {
                trial: Episodes::race,
                density: 3,
                cpus: RACE_CPUS,
            }),
            2 if can_split && may_pause && self.may(Fault::Kill) => {
                series(Episodes::stage_election)
            }
            3 if self.cluster.concurrency() > 1 => series(Episodes::flood),
            4 if !self.cluster.runbook.actions.is_empty() => series(Episodes::repeat_action),
            _ => None,
        }
    }

    /// It follows the first episode. Each trial has the IDs of an episode, so that the shrinker can remove it.
    pub fn add_series(&mut self, series: Series) {
        self.restart_limit = self.cluster.restart_limit;
        self.external.cpus = series.cpus;
        self.external.stuck_ms = STUCK_MS_MIN.max(self.cluster.recovery_limit_ms / 2);
        self.settle(0);
        if self.cluster.available_within_ms.is_some() {
            let lasts_ms = self.outlast();
            self.settle(lasts_ms);
        }
        for trial in 0..(self.cluster.episodes - 1) * series.density {
            if trial > 0 {
                let within_ms = self.external.stuck_ms + 1000;
                self.wait_for(Milestone::Commits, 3, within_ms);
                self.at_ms += self.spread(100, 400);
            }
            self.last_id = (3 + trial) * IDS_PER_EPISODE;
            (series.trial)(self);
        }
    }

    /// Returns the step's ID.
    fn begin(&mut self, action: Action) -> u32 {
        self.push(action);
        self.last_id
    }

    fn mend(&mut self, steps: impl IntoIterator<Item = u32>) {
        for step in steps {
            self.push(Action::Mend { step });
        }
    }

    /// Held messages arrive as soon as the step ends, whereas TCP repeats lost ones after seconds.
    fn block(&mut self, from: Side, to: Option<Side>) -> u32 {
        self.block_kind(from, to, MessageKind::ANY)
    }

    fn block_kind(&mut self, from: Side, to: Option<Side>, kind: MessageKind) -> u32 {
        let handling = if self.may(Fault::Messages) {
            Handling::Hold
        } else {
            Handling::Lose
        };
        self.begin(Action::Filter {
            from,
            to,
            kind,
            handling,
            for_ms: LASTING_MS,
        })
    }

    fn may_block(&self) -> bool {
        self.may(Fault::Messages) || self.may(Fault::Partition)
    }

    /// Makes the leader the target `any` of the next steps, even if the guess of the leader changes.
    fn pin_leader(&mut self) {
        let kind = if self.cluster.nodes() > 1 {
            "data"
        } else {
            "reply"
        };
        self.wait_for_node(Target::Leader, sends(kind), 1, PATIENCE_MS);
    }
}

/// The trials.
impl Episodes {
    fn race(&mut self) {
        if self.cluster.nodes() > 2 && self.may_block() && !self.one_in(4) {
            return self.depose_preempted_leader();
        }
        let target = self.target();
        for _ in 0..self.rng.between(2, 4) {
            let after = *self.rng.pick(&[Some("request"), Some("data"), None]);
            let for_ms = self.spread(20, 800);
            self.preempt(target, after, for_ms);
            self.at_ms += for_ms;
        }
    }

    /// Waits until the thread is held, and returns the step's ID.
    fn preempt(&mut self, target: Target, after: Option<&'static str>, for_ms: u64) -> u32 {
        let has_peers = self.cluster.nodes() > 1;
        let after = after.filter(|kind| has_peers || *kind != "data");
        // Without `after`, no short span reduces the place, and each place on the way costs a stop.
        let place = (self.rng).below(if after.is_some() { PLACES } else { PLACES / 16 });
        let step = self.begin(Action::Preempt {
            target,
            after: after.map(MessageKind::new),
            place,
            for_ms,
        });
        self.wait_for(Milestone::Stalls, 1, PATIENCE_MS);
        step
    }

    /// A thread has checked that its node leads, and acts on that after the other threads have heard of a successor.
    fn depose_preempted_leader(&mut self) {
        let preemption = self.preempt(Target::Leader, Some("request"), LASTING_MS);
        let (leader, all) = (side_of(Target::Any), Side::Nodes(self.some_nodes(u32::MAX)));
        let blocks = [
            self.block(leader.clone(), None),
            self.block(all, Some(leader)),
        ];
        // Answers that are under way are no sign of a successor.
        self.at_ms += 50;
        self.wait_for(Milestone::Commits, 1, OUTAGE_MS_MAX);
        self.mend(blocks);
        self.at_ms += self.spread(50, 400);
        self.mend([preemption]);
    }

    /// A leader collects a long tail of entries that it can't commit.
    fn flood(&mut self) {
        let most = self.cluster.concurrency();
        let count = self.rng.between(most.div_ceil(2), most);
        let target = Target::Any;
        self.pin_leader();
        if self.cluster.nodes() > 2 && self.may(Fault::Partition) && !self.one_in(4) {
            let partition = self.begin(apart(side_of(target), LASTING_MS));
            self.push(Action::Flood { target, count });
            // Its successor may compact the log meanwhile. A restart discards the messages that wait for the node.
            self.at_ms += self.spread(2000, 8000);
            if self.may(Fault::Kill) && !self.one_in(4) {
                let down_ms = self.spread(500, 2000);
                self.push(Action::Kill { target, down_ms });
            }
            return self.mend([partition]);
        }
        let obstacles = self.obstruct_leader();
        self.push(Action::Flood { target, count });
        self.at_ms += self.spread(20, 2000);
        self.mend(obstacles);
        self.at_ms += self.burst();
    }

    /// An action that can't complete is asked for again, and its node then loses the leadership.
    fn repeat_action(&mut self) {
        self.pin_leader();
        let obstacles = self.obstruct_leader();
        self.at_ms += self.spread(20, 500);
        let mut lasts_ms = 0;
        for _ in 0..self.rng.between(2, 5) {
            lasts_ms += self.operate();
        }
        self.at_ms += self.rng.between(lasts_ms / 2, lasts_ms);
        let mut partition = None;
        if self.may(Fault::Partition) {
            partition = Some(self.begin(apart(side_of(Target::Any), LASTING_MS)));
            self.at_ms += self.spread(500, 4000);
        }
        self.mend(obstacles);
        self.at_ms += self.spread(2, 500);
        self.mend(partition);
    }

    /// Keeps the node `any` from committing, if the cluster allows a fault for that. Returns the steps' IDs.
    fn obstruct_leader(&mut self) -> Vec<u32> {
        let followers = (0..self.cluster.nodes() - 1).map(Target::Follower);
        if self.may(Fault::SlowDisk) && !self.one_in(4) {
            let hang = |target| Action::Slow {
                target,
                factor: HUNG_FACTOR,
                for_ms: LASTING_MS,
            };
            followers.map(|target| self.begin(hang(target))).collect()
        } else if self.may_block() {
            let all = Side::Nodes(self.some_nodes(u32::MAX));
            vec![self.block(all, Some(side_of(Target::Any)))]
        } else {
            Vec::new()
        }
    }
}
