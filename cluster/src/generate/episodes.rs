//! A script for the programs of a cluster file, and the parts that its episodes share.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use afterimage_sim::generate::script::Script;
use afterimage_sim::plan::{Action, ExternalSetup, Milestone, Side, Step, Target};

use super::operations::Agenda;
use crate::file::ClusterFile;
use crate::model::Fault;

/// Adds its steps, and returns for how long their faults last.
pub(super) type Episode = fn(&mut Episodes) -> u64;

pub(super) struct Episodes {
    script: Script,
    pub cluster: Arc<ClusterFile>,
    pub agenda: Agenda,
    pub external: ExternalSetup,
}

impl Deref for Episodes {
    type Target = Script;

    fn deref(&self) -> &Script {
        &self.script
    }
}

impl DerefMut for Episodes {
    fn deref_mut(&mut self) -> &mut Script {
        &mut self.script
    }
}

impl Episodes {
    pub fn new(cluster: &Arc<ClusterFile>, seed: u64) -> Self {
        Episodes {
            script: Script::new(cluster.nodes(), cluster.faults.clone(), seed),
            cluster: cluster.clone(),
            agenda: Agenda::of(cluster),
            external: ExternalSetup::default(),
        }
    }

    pub fn into_steps(self) -> Vec<Step> {
        self.script.steps
    }

    /// Now and then, the next episode begins in the middle of this one instead.
    pub fn calm_down(&mut self, lasts_ms: u64) {
        if self.cluster.nodes() > 1 && self.one_in(5) {
            self.at_ms += self.rng.between(0, lasts_ms);
        } else {
            self.settle(lasts_ms);
        }
    }

    /// Cuts the power of the node that reaches the milestone, and of `count` nodes that may include it. The
    /// first may be the only node that has a write, so the others often come back without it.
    pub fn cut_after(&mut self, milestone: Milestone, count: u32) -> u64 {
        let (mut patience_ms, first_id) = (1000, self.last_id + 1);
        if self.may(Fault::SlowDisk) && self.one_in(3) {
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
        let others = if self.nodes > 1 { count } else { 0 };
        for node in self.some_nodes(others) {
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
