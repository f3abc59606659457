//! Generates the plan steps in which a simulated operator adds, promotes or removes a member, or
//! transfers the leadership. `faults.rs` chooses the time `at_ms`; nothing is executed here.
//!
//! Some changes come with a partition that isolates the leader, to test a change that only the old
//! leader has in its log.

use afterimage_host::NodeId;

use super::generator::FaultGenerator;
use super::ratio;
use crate::model::plan::Ask;
use crate::model::{Action, Side, Target};

impl FaultGenerator {
    pub fn membership(&mut self, at_ms: u64) {
        match self.rng.below(6) {
            0 | 1 => {
                self.add_spare(at_ms);
            }
            2 | 3 => self.remove_member(at_ms),
            4 => {
                let at_ms = self.add_spare(at_ms);
                self.remove_member(at_ms);
            }
            _ => {
                // Adds any machine: it may have been removed, still be a member, or be joining.
                let target = self.any_machine();
                self.add(at_ms, target);
            }
        }
        if self.rng.chance(ratio(1, 3)) {
            let at_ms = at_ms + self.rng.below(60);
            let side = match self.rng.below(3) {
                0 => Side::LeaderMinority,
                _ => Side::Leader,
            };
            let one_way = self.rng.chance(ratio(1, 6));
            let for_ms = self.rng.between(300, 2500);
            self.cut_off(at_ms, side, one_way, for_ms);
        }
    }

    pub fn handover(&mut self, at_ms: u64) {
        let target = match self.rng.below(4) {
            0 => self.any_machine(),
            _ => Target::Follower(self.rng.below(self.machines - 1) as u32),
        };
        self.ask(at_ms, Ask::Transfer, target);
        if self.rng.chance(ratio(1, 4)) {
            // Either the new leader dies or the old one.
            let target = match self.rng.below(2) {
                0 => target,
                _ => Target::Leader,
            };
            let at_ms = at_ms + self.rng.below(20);
            let down_ms = self.down_ms();
            self.push(at_ms, Action::Kill { target, down_ms });
        }
    }

    /// The disk is lost. Then its member is removed and a spare takes its place, in either order.
    pub(super) fn lost_disk(&mut self, at_ms: u64) {
        let target = self.any_machine();
        self.push(at_ms, Action::LoseDisk { target });
        let after_ms = at_ms + self.rng.between(50, 2000);
        if self.rng.chance(ratio(1, 2)) {
            self.ask(after_ms, Ask::Remove, target);
            self.add_spare(after_ms + 200);
        } else {
            let after_ms = self.add_spare(after_ms);
            self.ask(after_ms, Ask::Remove, target);
        }
    }

    /// A spare (a machine that was never a member) joins, or any machine if no spare is left.
    /// Returns a time at which it may have caught up.
    fn add_spare(&mut self, at_ms: u64) -> u64 {
        if self.last_spare == self.machines {
            let target = self.any_machine();
            return self.add(at_ms, target);
        }
        self.last_spare += 1;
        self.add(at_ms, Target::Node(NodeId(self.last_spare)))
    }

    /// Adds a learner, and usually promotes it. Returns a time for the next change.
    fn add(&mut self, at_ms: u64, target: Target) -> u64 {
        self.ask(at_ms, Ask::AddLearner, target);
        let at_ms = at_ms + self.rng.between(20, 1500);
        if self.rng.chance(ratio(5, 6)) {
            self.ask(at_ms, Ask::Promote, target);
        }
        at_ms + self.rng.between(0, 1000)
    }

    fn remove_member(&mut self, at_ms: u64) {
        let target = match self.rng.below(3) {
            0 => Target::Leader,
            _ => self.any_machine(),
        };
        self.ask(at_ms, Ask::Remove, target);
    }

    pub fn ask(&mut self, at_ms: u64, ask: Ask, target: Target) {
        let action = Action::Ask {
            ask,
            target,
            stop: ask == Ask::Remove && self.rng.chance(ratio(1, 2)),
            for_ms: self.rng.between(500, 6000),
        };
        self.push(at_ms, action);
    }
}
