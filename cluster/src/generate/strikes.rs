//! The faults of a burst. Each *strike* is one or a few steps against a given node.

use afterimage_disk::disk::{CrashPoint, FailTrigger, FaultKind};
use afterimage_sim::__private::external::{Handling, every_message};
use afterimage_sim::__private::{Action, Side, Target};
use afterimage_sim::plan::CountFrom;

use super::bursts::Burst;
use super::script::{apart, side_of};
use crate::model::FaultClass;

pub(super) const HUNG_FACTOR: u64 = 1_000_000;

/// Adds one fault against the node.
pub(super) type Strike = fn(&mut Burst, Target);

/// One that is listed several times is drawn more often.
pub(super) const STRIKES: [(FaultClass, Strike); 24] = [
    (FaultClass::Kill, kill),
    (FaultClass::Kill, kill),
    (FaultClass::Kill, kill_at_file_operation),
    (FaultClass::PowerCut, cut_power),
    (FaultClass::PowerCut, cut_power),
    (FaultClass::PowerCut, cut_all_power),
    (FaultClass::PowerCut, cut_all_power),
    (FaultClass::PowerCut, cut_at_file_operation),
    (FaultClass::PowerCut, cut_in_recovery),
    (FaultClass::Partition, isolate),
    (FaultClass::Partition, isolate),
    (FaultClass::Partition, isolate),
    (FaultClass::Partition, isolate),
    (FaultClass::Partition, lose),
    (FaultClass::Delay, hold),
    (FaultClass::Delay, hold),
    (FaultClass::Reset, reset),
    (FaultClass::Pause, pause),
    (FaultClass::Clock, jump),
    (FaultClass::SlowDisk, slow_disk),
    (FaultClass::SlowDisk, hang_disk),
    (FaultClass::IoError, fail),
    (FaultClass::IoError, fail),
    (FaultClass::FullDisk, fill_disk),
];
pub(super) const IN_AN_ELECTION: [(FaultClass, Strike); 7] = [
    (FaultClass::SlowDisk, hang_disk),
    (FaultClass::Kill, kill),
    (FaultClass::PowerCut, cut_power),
    (FaultClass::PowerCut, cut_power),
    (FaultClass::Partition, isolate),
    (FaultClass::Delay, hold),
    (FaultClass::Pause, pause),
];
pub(super) const AT_ONCE: [(FaultClass, Strike); 3] = [
    (FaultClass::Kill, kill),
    (FaultClass::PowerCut, cut_power),
    (FaultClass::PowerCut, cut_power),
];
/// For a node that was just cut off, and may still hold a lease or a request.
pub(super) const WHILE_APART: [(FaultClass, Strike); 5] = [
    (FaultClass::Clock, jump),
    (FaultClass::Clock, jump),
    (FaultClass::Reset, reset),
    (FaultClass::Pause, pause),
    (FaultClass::Kill, kill),
];
pub(super) const AT_A_FILE_OPERATION: [(FaultClass, Strike); 11] = [
    (FaultClass::SlowDisk, slow_disk),
    (FaultClass::SlowDisk, slow_disk),
    (FaultClass::Kill, kill_at_file_operation),
    (FaultClass::Kill, kill_at_file_operation),
    (FaultClass::PowerCut, cut_at_file_operation),
    (FaultClass::PowerCut, cut_at_file_operation),
    (FaultClass::PowerCut, cut_in_recovery),
    (FaultClass::IoError, fail),
    (FaultClass::IoError, fail),
    (FaultClass::IoError, fail),
    (FaultClass::FullDisk, fill_disk),
];
/// For the node's next write or sync, which is most likely that of its log.
pub(super) const IN_A_WRITE: [(FaultClass, Strike); 9] = [
    (FaultClass::Kill, kill_in_sync),
    (FaultClass::PowerCut, cut_in_sync),
    (FaultClass::Kill, kill_before_sync),
    (FaultClass::Kill, kill_before_sync),
    (FaultClass::IoError, fail_sync),
    (FaultClass::IoError, fail_sync),
    (FaultClass::IoError, fail),
    (FaultClass::FullDisk, fill_disk),
    (FaultClass::PowerCut, cut_in_sync),
];
/// For the change from the node's own state to one that it has received.
pub(super) const IN_AN_INSTALL: [(FaultClass, Strike); 3] = [
    (FaultClass::Kill, kill_after_rename),
    (FaultClass::Kill, kill_after_rename),
    (FaultClass::PowerCut, cut_after_rename),
];

impl Burst<'_> {
    /// Some of the node's links, or all links of the cluster, in one direction.
    fn filter(&mut self, target: Target, handling: Handling) {
        let it = &mut *self.script;
        let (side, other) = (side_of(target), Side::Nodes(it.some_nodes(1)));
        let all = Side::Nodes(it.some_nodes(u32::MAX));
        let (from, to) = match it.rng.below(5) {
            0 => (side, None),
            1 => (all, Some(side)),
            2 => (side, Some(other)),
            3 => (other, Some(side)),
            _ => (all, None),
        };
        let kind = every_message(handling);
        self.disturb_network(|for_ms| Action::Lose {
            from,
            to,
            kind,
            for_ms,
        });
    }

    fn kill_after(&mut self, target: Target, pattern: &str, down_ms: u64) {
        let pattern = pattern.parse().expect("a literal");
        self.script.push(Action::KillAfter {
            target,
            pattern,
            down_ms,
        });
    }

    /// No sync ends in this time.
    pub fn hang(&mut self, target: Target, for_ms: u64) {
        let factor = HUNG_FACTOR;
        self.script.push(Action::Slow {
            target,
            factor,
            for_ms,
        });
    }

    fn fail_next(&mut self, target: Target, pattern: &str, fault: FaultKind) {
        let trigger = FailTrigger {
            pattern: pattern.parse().expect("a literal"),
            nth: 1,
            fault,
        };
        self.script.push(Action::Fail { target, trigger });
    }

    /// Often so short that the election or the request under way meets the next process.
    fn down_ms(&mut self) -> u64 {
        match self.script.rng.below(4) {
            0 | 1 => self.script.rng.between(1, 5),
            2 => self.script.spread(20, 300),
            _ => self.script.spread(300, 4000),
        }
    }

    /// Nodes that share their storage or their load meet the same fault together.
    fn one_or_all(&mut self, target: Target) -> Vec<Target> {
        if self.script.one_in(3) {
            self.script.all_nodes()
        } else {
            vec![target]
        }
    }
}

pub(super) fn isolate(it: &mut Burst, target: Target) {
    it.disturb_network(|for_ms| apart(side_of(target), for_ms));
}

fn lose(it: &mut Burst, target: Target) {
    it.filter(target, Handling::Lose);
}

fn hold(it: &mut Burst, target: Target) {
    it.filter(target, Handling::Hold);
}

fn kill(it: &mut Burst, target: Target) {
    let down_ms = it.down_ms();
    it.script.push(Action::Kill { target, down_ms });
}

fn kill_at_file_operation(it: &mut Burst, target: Target) {
    let pattern = *it.script.rng.pick(&["*:?", "write"]);
    let down_ms = it.down_ms();
    it.kill_after(target, pattern, down_ms);
}

/// The next process reads the write from the page cache, while its client still waits.
fn kill_before_sync(it: &mut Burst, target: Target) {
    let down_ms = it.script.rng.between(1, 5);
    it.kill_after(target, "write", down_ms);
}

/// While a sync hangs, the writes of all clients gather in the page cache.
fn kill_in_sync(it: &mut Burst, target: Target) {
    if it.script.may(FaultClass::SlowDisk) {
        let for_ms = it.script.spread(100, 400);
        it.hang(target, for_ms);
        it.script.at_ms += for_ms - 1;
    }
    let down_ms = it.script.rng.between(2, 5);
    it.script.push(Action::Kill { target, down_ms });
}

fn kill_after_rename(it: &mut Burst, target: Target) {
    let (pattern, down_ms) = (*it.script.rng.pick(&["rename", "rename:?"]), it.down_ms());
    it.kill_after(target, pattern, down_ms);
}

fn cut_after_rename(it: &mut Burst, target: Target) {
    let pattern = *it.script.rng.pick(&["rename", "sync_dir", "unlink"]);
    (it.script).arm_cut(target, pattern, 2, CrashPoint::After, None);
}

fn hang_disk(it: &mut Burst, target: Target) {
    let for_ms = it.script.spread(300, 3000);
    it.hang(target, for_ms);
}

fn cut_in_sync(it: &mut Burst, target: Target) {
    it.script.arm_cut(target, "sync", 1, CrashPoint::Mid, None);
}

fn cut_power(it: &mut Burst, target: Target) {
    let (down_ms, keep) = (it.down_ms(), it.script.keep());
    it.script.cut_now(target, down_ms, keep);
}

/// The target may be the only node with a write, so the others often come back without it.
pub(super) fn cut_all_power(it: &mut Burst, target: Target) {
    let (away_ms, keep) = (it.script.absence_ms(), it.script.keep());
    it.script.cut_now(target, away_ms, keep.clone());
    let down_ms = it.script.spread(2, 100);
    for target in it.script.all_nodes() {
        it.script.cut_now(target, down_ms, keep.clone());
    }
}

fn cut_at_file_operation(it: &mut Burst, target: Target) {
    let point = *it.script.rng.pick(&CrashPoint::ALL);
    for target in it.one_or_all(target) {
        it.script.arm_cut(target, "*:?", 3, point, None);
    }
}

fn cut_in_recovery(it: &mut Burst, target: Target) {
    let (nth_max, point) = (
        it.script.spread(2, 32),
        *it.script.rng.pick(&CrashPoint::ALL),
    );
    (it.script).arm_cut(target, "*", nth_max, point, Some(CountFrom::Recovery));
    if it.script.may(FaultClass::Kill) && it.script.one_in(2) {
        kill(it, target);
    } else {
        cut_power(it, target);
    }
}

fn reset(it: &mut Burst, target: Target) {
    it.script.push(Action::Reset { target });
}

fn pause(it: &mut Burst, target: Target) {
    let for_ms = it.script.spread(300, 6000);
    it.script.push(Action::Pause { target, for_ms });
}

fn jump(it: &mut Burst, target: Target) {
    let (by_ms, back) = (it.script.spread(200, 30_000), it.script.one_in(2));
    it.script.push(Action::Jump {
        target,
        by_ms,
        back,
    });
}

fn slow_disk(it: &mut Burst, target: Target) {
    let (factor, for_ms) = (it.script.spread(10, 200), it.script.spread(300, 2000));
    let targets = it.one_or_all(target);
    it.script.slow_down(targets, factor, for_ms);
}

fn fail(it: &mut Burst, target: Target) {
    use FaultKind::{Eio, EioDone, Enospc, Short};
    let (pattern, fault) = *it.script.rng.pick(&[
        ("sync", Eio),
        ("sync:?", Eio),
        ("write", Eio),
        ("write:?", Eio),
        ("write:?", Enospc),
        ("write:?", Short),
        ("*:?", Eio),
        ("*:?", EioDone),
    ]);
    for target in it.one_or_all(target) {
        it.fail_next(target, pattern, fault);
    }
}

fn fail_sync(it: &mut Burst, target: Target) {
    it.fail_next(target, "sync", FaultKind::Eio);
}

fn fill_disk(it: &mut Burst, target: Target) {
    let bytes = *it.script.rng.pick(&[0, 0, 100, 512, 4096]);
    let for_ms = it.script.spread(200, 2000);
    for target in it.one_or_all(target) {
        it.script.push(Action::Full {
            target,
            bytes,
            for_ms,
        });
    }
}
