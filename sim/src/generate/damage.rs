//! Draws the damage that only members which repair themselves can survive.

use super::aims::aim;
use super::generator::FaultGenerator;
use crate::disk::{DamageKind, FaultKind, OpKind};
use crate::model::plan::Loss;
use crate::model::plan::disk_fault_text::damage_in;
use crate::model::{Action, Target};

const FILES: [&str; 8] = [
    "log-*",
    "log-*",
    "log-*",
    "snapshot",
    "snapshot",
    "hardstate",
    "member",
    "*",
];

impl FaultGenerator {
    /// Any damage or loss. Returns about how long it takes until the member meets it.
    pub fn harm(&mut self, at_ms: u64, target: Target) -> u64 {
        let file = *self.rng.pick(&FILES);
        let loss = match self.rng.below(12) {
            0 | 1 => Loss::Wipe,
            2 | 3 => Loss::RollBack {
                by_ms: *self.rng.pick(&[30, 200, 1000, 3000]),
            },
            4 | 5 => Loss::Delete { file },
            6 | 7 => Loss::RotEntries {
                mask: 1 << *self.rng.pick(&[0, 0, 0, 1, 2, 9]),
                headers: true,
            },
            8 => {
                let file = *self.rng.pick(&["log-*", "log-*", "hardstate"]);
                let trigger = aim(OpKind::Sync, file, 1).failure(1, FaultKind::Lost);
                let fails_ms = at_ms.saturating_sub(self.rng.between(1, 100));
                self.push(fails_ms, Action::Fail { target, trigger });
                return self.show_damage(at_ms, target);
            }
            _ => {
                let kinds = [DamageKind::Rot, DamageKind::Rot, DamageKind::Unreadable];
                let damage = damage_in(file, *self.rng.pick(&kinds));
                self.push(at_ms, Action::Damage { target, damage });
                return self.show_damage(at_ms, target);
            }
        };
        self.lose_data(at_ms, target, loss)
    }

    /// The cache hides damage until it is evicted, at the latest when the faults end.
    fn show_damage(&mut self, at_ms: u64, target: Target) -> u64 {
        let down_ms = self.rng.between(10, 300);
        match self.rng.below(5) {
            0 => {}
            1 | 2 => self.push(at_ms, Action::Evict { target }),
            _ => self.cut_power(at_ms, target, down_ms),
        }
        down_ms
    }

    pub fn lose_data(&mut self, at_ms: u64, target: Target, loss: Loss) -> u64 {
        let down_ms = self.rng.between(10, 300);
        self.push(at_ms, loss.action(target, down_ms));
        down_ms
    }
}
