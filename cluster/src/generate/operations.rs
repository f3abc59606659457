//! Draws what the operator does around the episodes, and the episodes that damage disks. For a cluster
//! without any of that, nothing here draws a number.

use afterimage_disk::disk::DamageKind;
use afterimage_host::NodeId;
use afterimage_sim::generate::script::IDS_PER_EPISODE;
use afterimage_sim::plan::{Action, Loss, Milestone, Target, damage_in};

use super::episodes::{Episode, Episodes};
use crate::file::ClusterFile;
use crate::model::Fault;

/// They follow the usual episodes, and only a cluster file that names their faults has them.
pub(super) const DAMAGE_EPISODES: [(Fault, Episode); 4] = [
    (Fault::Wipe, Episodes::wipe),
    (Fault::BitFlip, Episodes::flip_bits),
    (Fault::Wipe, Episodes::wipe),
    (Fault::BitFlip, Episodes::flip_bits),
];

/// About how long an action takes if no fault holds it up.
const ACTION_MS: u64 = 1000;
const OLD_DATA_WRITES: u64 = 128;
/// A plan without faults has at least this many operations.
const OPERATIONS_ALONE: u32 = 4;

/// What the operator can still do in the plan that is being drawn, if no step is skipped.
pub(super) struct Agenda {
    not_upgraded: Vec<NodeId>,
    switched_on: i32,
}

impl Agenda {
    pub fn of(cluster: &ClusterFile) -> Self {
        Agenda {
            not_upgraded: cluster.runbook.upgrades.keys().copied().collect(),
            switched_on: cluster.founders() as i32,
        }
    }
}

impl Episodes {
    pub fn has_operations(&self) -> bool {
        let runbook = &self.cluster.runbook;
        !runbook.actions.is_empty() || !runbook.upgrades.is_empty()
    }

    /// A whole plan without faults. Each operation is an episode.
    pub fn operate_alone(&mut self) {
        self.at_ms = self.spread(200, 2000);
        let mut number = 0;
        while number < OPERATIONS_ALONE || !self.agenda.not_upgraded.is_empty() {
            number += 1;
            self.last_id = number * IDS_PER_EPISODE;
            let lasts_ms = self.operate();
            self.settle(lasts_ms);
        }
    }

    /// Adds the episode, and operations that begin just before its faults or among them.
    pub fn with_operations(&mut self, episode: Episode) -> u64 {
        // A plan has only a few episodes, so their faults must meet each stage of an upgrade.
        if self.steps.is_empty() {
            let stages = self.agenda.not_upgraded.len().max(1) as u64;
            for _ in 0..self.rng.below(stages) {
                let down_ms = self.upgrade_next();
                self.settle(down_ms);
            }
        }
        if self.one_in(2) {
            let lasts_ms = self.operate();
            self.at_ms += self.spread(2, lasts_ms.max(4));
            return episode(self).max(lasts_ms);
        }
        let lasts_ms = episode(self);
        let offset_ms = self.rng.between(0, lasts_ms);
        self.at_ms += offset_ms;
        self.operate().max(lasts_ms - offset_ms)
    }

    /// The other plans end with nodes of both versions.
    pub fn perhaps_finish_upgrade(&mut self) {
        if !self.agenda.not_upgraded.is_empty() && self.one_in(2) {
            while !self.agenda.not_upgraded.is_empty() {
                let down_ms = self.upgrade_next();
                self.settle(down_ms);
            }
        }
    }

    /// Adds an upgrade or an action, and returns for how long it lasts.
    pub fn operate(&mut self) -> u64 {
        let (cluster, switched_on) = (self.cluster.clone(), self.agenda.switched_on);
        let possible = cluster.runbook.actions.iter().filter(|action| {
            let needs_spare = action.needs_spare() && switched_on == cluster.servers as i32;
            !needs_spare && cluster.may_shrink_to(switched_on + action.growth())
        });
        let possible = Vec::from_iter(possible);
        if !self.agenda.not_upgraded.is_empty() && (possible.is_empty() || self.one_in(2)) {
            return self.upgrade_next();
        }
        if possible.is_empty() {
            return 0;
        }
        let action = *self.rng.pick(&possible);
        self.agenda.switched_on += action.growth();
        self.push(Action::Act {
            target: Target::Any,
            name: action.name.clone(),
        });
        ACTION_MS
    }

    fn upgrade_next(&mut self) -> u64 {
        let count = self.agenda.not_upgraded.len() as u64;
        let index = self.rng.below(count);
        let target = Target::Node(self.agenda.not_upgraded.remove(index as usize));
        let down_ms = self.spread(20, 2000);
        self.push(Action::Upgrade { target, down_ms });
        down_ms
    }

    fn wipe(&mut self) -> u64 {
        self.wait_for(Milestone::Commits, 1, 1000);
        let (target, down_ms) = (self.victim(), self.absence_ms());
        self.push(Loss::Wipe.action(target, down_ms));
        self.rely_on_victim(down_ms)
    }

    /// After many writes, most of the disk is old data, which no recovery treats as a torn tail.
    fn flip_bits(&mut self) -> u64 {
        let writes = *self.rng.pick(&[1, OLD_DATA_WRITES]);
        self.wait_for(Milestone::Commits, writes, 3000);
        let target = self.victim();
        for _ in 0..self.spread(2, 16) {
            let damage = damage_in("*", DamageKind::Rot);
            self.push(Action::Damage { target, damage });
        }
        self.rely_on_victim(300)
    }

    /// All episodes of a plan together damage at most a minority.
    fn victim(&mut self) -> Target {
        let mut victims = Vec::new();
        for step in &self.steps {
            if let Action::LoseData { target, .. } | Action::Damage { target, .. } = step.action
                && !victims.contains(&target)
            {
                victims.push(target);
            }
        }
        if victims.len() as u32 >= (self.cluster.founders() - 1) / 2 {
            return *self.rng.pick(&victims);
        }
        let mut founders = self.some_nodes(u32::MAX);
        founders.retain(|node| {
            !self.cluster.runbook.spares.contains(node) && !self.cluster.is_helper(*node)
        });
        Target::Node(*self.rng.pick(&founders))
    }

    /// Damage matters most if the others need the node before they have repaired it.
    fn rely_on_victim(&mut self, down_ms: u64) -> u64 {
        if !self.may(Fault::Kill) || self.one_in(2) {
            return down_ms + 1000;
        }
        let away_ms = down_ms + self.spread(1000, 6000);
        self.push(Action::Kill {
            target: Target::Leader,
            down_ms: away_ms,
        });
        away_ms
    }
}
