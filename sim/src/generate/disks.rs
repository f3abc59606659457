//! Draws the faults of the members' disks. Each method that takes `at_ms` adds the steps of one
//! fault to the plan, from that simulated time on. `faults.rs` chooses which one to call.
//!
//! An *aim* is a kind of file operation that a fault may hit, and `nth` draws which one of that
//! kind. `crash` cuts the power at such an operation, `cut_power` at once. `target()` may draw a
//! role, such as the leader. A fault of several steps takes `any_machine()`, so all hit one disk.

use afterimage_host::NodeId;

use super::aims::{ANY_OP, FAILURES, SYNCS};
use super::generator::FaultGenerator;
use super::ratio;
use crate::disk::{DamageKind, FaultKind};
use crate::model::plan::CountFrom;
use crate::model::plan::disk_fault_text::damage_in;
use crate::model::{Action, Target};

/// Damage that even a lone store must notice. These plans also run with nodes that do not repair
/// themselves; `repair.rs` has all other damage.
const DECAYS: [(DamageKind, &str); 4] = [
    (DamageKind::Rot, "hardstate"),
    (DamageKind::Rot, "snapshot"),
    (DamageKind::Unreadable, "log-*"),
    (DamageKind::Unreadable, "*"),
];

impl FaultGenerator {
    pub fn failed_op(&mut self, at_ms: u64) {
        let (aim, fault) = self.rng.pick(FAILURES);
        let trigger = aim.failure(aim.nth(&mut self.rng), *fault);
        let target = self.target();
        self.push(at_ms, Action::Fail { target, trigger });
    }

    /// A node must end itself after a failed sync. The steps after that drop the cache or cut the
    /// power, to show whether the restarted node relied on data that is only in the cache.
    pub fn failed_sync(&mut self, at_ms: u64) {
        let target = self.fail_a_sync(at_ms, FaultKind::Eio);
        let later_ms = at_ms + self.rng.between(10, 800);
        let down_ms = self.rng.between(20, 500);
        match self.rng.below(5) {
            0 => {}
            1 => self.push(later_ms, Action::Evict { target }),
            2 => {
                self.push(later_ms, Action::Evict { target });
                self.crash(later_ms + down_ms, target, &[ANY_OP], None, down_ms);
            }
            3 => self.cut_power(later_ms, target, down_ms),
            // A power cut at a random operation of the recovery. If the recovery is over before
            // that, it comes in the first appends.
            _ => self.crash(at_ms, target, &[ANY_OP], Some(CountFrom::Recovery), down_ms),
        }
    }

    /// A sync fails and leaves the filesystem read-only, which only a power cut ends.
    pub(super) fn read_only(&mut self, at_ms: u64) {
        let target = self.fail_a_sync(at_ms, FaultKind::Erofs);
        self.cut_power_soon_after(at_ms, target);
    }

    /// Chooses the members that later calls of `decay` may hit: a minority at most, unless faults
    /// are unbounded. At least one, if that limit permits it.
    pub(super) fn choose_victims(&mut self, unbounded: bool) {
        let mut members: Vec<u64> = (1..=self.nodes).collect();
        self.rng.shuffle(&mut members);
        let count_max = if unbounded {
            self.nodes
        } else {
            (self.nodes - 1) / 2
        };
        members.truncate(self.rng.between(count_max.min(1), count_max) as usize);
        let targets = members.into_iter().map(|id| Target::Node(NodeId(id)));
        self.victims = targets.collect();
    }

    /// A sector goes bad. Then the power is cut, so that the node reads the damaged sector.
    pub fn decay(&mut self, at_ms: u64) {
        if self.victims.is_empty() {
            return;
        }
        let target = *self.rng.pick(&self.victims);
        let (kind, file) = *self.rng.pick(&DECAYS);
        let damage = damage_in(file, kind);
        self.push(at_ms, Action::Damage { target, damage });
        self.cut_power_soon_after(at_ms, target);
    }

    /// For some time, the disk has only a few free bytes, or none.
    pub fn full(&mut self, at_ms: u64) {
        let target = self.any_machine();
        let bytes = *self.rng.pick(&[0, 512, 1024, 4096, 16_384]);
        let for_ms = self.rng.between(300, 4000);
        let action = Action::Full {
            target,
            bytes,
            for_ms,
        };
        self.push(at_ms, action);
        if self.rng.chance(ratio(1, 3)) {
            // Recovery also finds the disk full.
            let down_ms = self.rng.between(10, 200);
            self.push(at_ms + for_ms / 3, Action::Kill { target, down_ms });
        }
    }

    pub fn slow(&mut self, at_ms: u64) {
        let action = Action::Slow {
            target: self.target(),
            factor: self.rng.between(3, 50),
            for_ms: self.rng.between(300, 3000),
        };
        self.push(at_ms, action);
    }

    /// Makes a sync of any machine fail. Returns the machine.
    fn fail_a_sync(&mut self, at_ms: u64, fault: FaultKind) -> Target {
        let target = self.any_machine();
        let aim = self.rng.pick(SYNCS);
        let trigger = aim.failure(aim.nth(&mut self.rng), fault);
        self.push(at_ms, Action::Fail { target, trigger });
        target
    }

    fn cut_power_soon_after(&mut self, at_ms: u64, target: Target) {
        let at_ms = at_ms + self.rng.between(10, 1500);
        let down_ms = self.rng.between(20, 500);
        self.cut_power(at_ms, target, down_ms);
    }
}
