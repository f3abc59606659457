//! Adds random power cuts and kills to a cluster's fault plan. `faults.rs` draws a
//! [`Kind`](super::kind::Kind), and calls the matching method. `down_ms` is the time until restart.
//!
//! Cuts at random times rarely hit the moments that protocols get wrong. So many have an *aim*: a
//! class of file operations to hit. `WORK` has the aims for a running member, and `OPENING` those
//! for a recovery. `RARE` hits the next operation of a random kind, however rare that kind is.
//! `during` delays a cut until a moment such as a recovery.

use afterimage_host::NodeId;

use super::aims::{ANY_OP, Aim, OPENING, RARE, WORK};
use super::generator::FaultGenerator;
use super::ratio;
use crate::disk::CrashPoint;
use crate::model::plan::CountFrom;
use crate::model::{Action, Side, Target};

/// `(nth, point)`: a power cut comes before, in or after the `nth` matching operation.
type Trigger = (u64, CrashPoint);
const AT_ONCE: Trigger = (0, CrashPoint::Before);

impl FaultGenerator {
    pub(super) fn single_crash(&mut self, at_ms: u64, aims: &[Aim]) {
        let target = self.target();
        let down_ms = self.down_ms();
        self.crash(at_ms, target, aims, None, down_ms);
    }

    pub fn kill(&mut self, at_ms: u64) {
        let target = self.target();
        let down_ms = self.down_ms();
        self.push(at_ms, Action::Kill { target, down_ms });
    }

    /// Cuts the power during the first open of an empty store. What it leaves must not make later
    /// opens fail.
    pub(super) fn crash_first_open(&mut self) {
        let target = self.any_machine();
        let down_ms = self.down_ms();
        self.crash(0, target, OPENING, Some(CountFrom::Recovery), down_ms);
    }

    /// Cuts the power, and then once or twice more during the recovery.
    pub(super) fn recovery_crash(&mut self, at_ms: u64) {
        let target = self.any_machine();
        let down_ms = self.rng.between(20, 300);
        self.crash(at_ms, target, WORK, None, down_ms);
        // These can share `at_ms`: cuts in a recovery queue up, and each boot takes the oldest.
        for _ in 0..self.rng.between(1, 2) {
            let down_ms = self.rng.between(20, 300);
            self.crash(at_ms, target, OPENING, Some(CountFrom::Recovery), down_ms);
        }
    }

    /// Cuts the power of all machines, at one moment or each within its next few operations.
    pub fn power_loss(&mut self, at_ms: u64) {
        let at_once = self.rng.chance(ratio(1, 2));
        for n in 1..=self.machines {
            let target = Target::Node(NodeId(n));
            let down_ms = self.rng.between(50, 600);
            let trigger = if at_once {
                AT_ONCE
            } else {
                (self.rng.between(1, 4), self.point())
            };
            self.push_crash(at_ms, target, &ANY_OP, trigger, None, down_ms);
        }
    }

    /// Kills a process, and cuts the power during or soon after its restart. This may lose the
    /// unsynced data that the restart found in the cache, unless the member has synced it since.
    pub(super) fn kill_then_cut(&mut self, at_ms: u64) {
        let target = self.any_machine();
        let down_ms = self.rng.between(10, 300);
        let cut_down_ms = self.rng.between(20, 500);
        self.push(at_ms, Action::Kill { target, down_ms });
        if self.rng.chance(ratio(1, 2)) {
            let during = Some(CountFrom::Recovery);
            self.crash(at_ms, target, OPENING, during, cut_down_ms);
        } else {
            let at_ms = at_ms + down_ms + self.rng.between(5, 150);
            let trigger = (self.rng.below(6), self.point());
            self.push_crash(at_ms, target, &ANY_OP, trigger, None, cut_down_ms);
        }
    }

    /// Partitions the leader from the others, and often cuts its power when it learns of a new
    /// term. Both steps begin at the same time, so they hit the same leader.
    pub(super) fn depose_leader(&mut self, at_ms: u64) {
        let for_ms = self.rng.between(500, 2500);
        // If one way, the leader still hears the others, but they do not hear it.
        let one_way = self.rng.chance(ratio(1, 4));
        self.cut_off(at_ms, Side::Leader, one_way, for_ms);
        if self.rng.chance(ratio(2, 3)) {
            let trigger = (self.rng.between(1, 10), self.point());
            let down_ms = self.down_ms();
            let during = Some(CountFrom::NewTerm);
            self.push_crash(at_ms, Target::Leader, &ANY_OP, trigger, during, down_ms);
        }
    }

    /// Takes down several leaders in quick succession.
    pub(super) fn churn(&mut self, mut at_ms: u64) {
        for _ in 0..self.rng.between(3, 8) {
            let down_ms = self.rng.between(20, 1500);
            let target = Target::Leader;
            if self.rng.chance(ratio(1, 2)) {
                let trigger = (self.rng.below(8), self.point());
                self.push_crash(at_ms, target, &ANY_OP, trigger, None, down_ms);
            } else {
                self.push(at_ms, Action::Kill { target, down_ms });
            }
            at_ms += self.rng.between(100, 700);
        }
    }

    /// Keeps a node down long enough to need a snapshot. Often cuts its power as it catches up.
    pub(super) fn absence(&mut self, at_ms: u64) {
        let target = self.any_machine();
        let down_ms = self.rng.between(2000, 5000);
        self.push(at_ms, Action::Kill { target, down_ms });
        if self.rng.chance(ratio(2, 3)) {
            let at_ms = at_ms + down_ms + self.rng.between(5, 40);
            let down_ms = self.rng.between(20, 500);
            self.crash(at_ms, target, RARE, None, down_ms);
        }
    }

    /// A power cut that waits for no file operation.
    pub fn cut_power(&mut self, at_ms: u64, target: Target, down_ms: u64) {
        self.push_crash(at_ms, target, &ANY_OP, AT_ONCE, None, down_ms);
    }

    pub fn crash(
        &mut self,
        at_ms: u64,
        target: Target,
        aims: &[Aim],
        during: Option<CountFrom>,
        down_ms: u64,
    ) {
        let aim = self.rng.pick(aims);
        let trigger = (aim.nth(&mut self.rng), self.point());
        self.push_crash(at_ms, target, aim, trigger, during, down_ms);
    }

    pub fn point(&mut self) -> CrashPoint {
        *self.rng.pick(&CrashPoint::ALL)
    }

    pub(super) fn push_crash(
        &mut self,
        at_ms: u64,
        target: Target,
        aim: &Aim,
        (nth, point): Trigger,
        during: Option<CountFrom>,
        down_ms: u64,
    ) {
        let action = Action::Crash {
            target,
            pattern: aim.pattern(),
            nth,
            point,
            during,
            down_ms,
            keep: None,
        };
        self.push(at_ms, action);
    }
}
