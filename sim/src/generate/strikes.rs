//! The faults that dense plans and bursts are made of. Each *strike* is one or a few steps against a given
//! member. A new one takes any [`Striker`], and goes into the lists of both.
//!
//! A strike that is listed several times is drawn more often.

use afterimage_host::{NodeId, Phase};

use super::aims::{ANY_OP, FAILURES, OPENING, SYNCS, WORK};
use super::dense_striker::DenseStriker;
use super::script::Script;
use super::{Fault, ratio};
use crate::disk::{CrashPoint, FaultKind};
use crate::model::plan::{Ask, CountFrom, Handling};
use crate::model::{Action, Side, Target};
use crate::rng::SimRng;

/// A generator of strikes. It chooses their sizes, which depend on what it knows of the members' timeouts.
pub trait Striker {
    fn rng(&mut self) -> &mut SimRng;
    fn push(&mut self, action: Action);
    /// For how long a member that was stopped stays down.
    fn down_ms(&mut self) -> u64;
    /// For how long a fault lasts. The bounds are for members whose timeouts are unknown.
    fn lasting_ms(&mut self, low: u64, high: u64) -> u64;
    /// How far a clock jumps.
    fn jump_ms(&mut self) -> u64;
    /// By which factor a disk is slow, and for how long.
    fn slowdown(&mut self) -> (u64, u64);
    /// What a full disk still takes.
    fn free_bytes(&mut self) -> u64;
    /// The members whose disks meet the fault of the target's disk.
    fn sharing_with(&mut self, target: Target) -> Vec<Target>;
    fn cut_power(&mut self, target: Target, down_ms: u64);
    fn cut_off(&mut self, target: Target);
    /// Loses or holds the messages on some of the target's links.
    fn filter(&mut self, target: Target, handling: Handling);
}

pub type DenseStrike = fn(&mut DenseStriker, Target);
pub(super) type BurstStrike = fn(&mut Script, Target);

pub(super) const OF_ANY_PROTOCOL: &[(Fault, DenseStrike)] = &[
    (Fault::Kill, kill),
    (Fault::Kill, kill),
    (Fault::PowerCut, cut_power),
    (Fault::PowerCut, cut_power),
    (Fault::PowerCut, crash),
    (Fault::PowerCut, crash),
    (Fault::PowerCut, crash_twice),
    (Fault::PowerCut, cut_all_power),
    (Fault::Partition, isolate),
    (Fault::Partition, isolate),
    (Fault::Partition, isolate),
    (Fault::Partition, split),
    (Fault::Partition, lose),
    (Fault::Partition, lose),
    (Fault::Messages, hold),
    (Fault::Messages, hold),
    (Fault::Messages, hold_copies),
    (Fault::Pause, pause),
    (Fault::ClockJump, jump),
    (Fault::SlowDisk, slow),
    (Fault::SlowDisk, slow),
    (Fault::FullDisk, fill),
    (Fault::IoError, fail),
    (Fault::IoError, fail_a_sync),
];
pub const OF_THE_ENGINE: [DenseStrike; 4] = [transfer, crash_in_a_phase, hit_all_disks, CHANGE];
pub const CHANGE: DenseStrike = change;
pub const DAMAGE: DenseStrike = |it, target| _ = it.generator.harm(it.at_ms, target);

pub(super) const OF_A_BURST: [(Fault, BurstStrike); 24] = [
    (Fault::Kill, kill),
    (Fault::Kill, kill),
    (Fault::Kill, kill_at_file_operation),
    (Fault::PowerCut, cut_power),
    (Fault::PowerCut, cut_power),
    (Fault::PowerCut, cut_all_power_unevenly),
    (Fault::PowerCut, cut_all_power_unevenly),
    (Fault::PowerCut, cut_at_file_operation),
    (Fault::PowerCut, cut_in_recovery),
    (Fault::Partition, isolate),
    (Fault::Partition, isolate),
    (Fault::Partition, isolate),
    (Fault::Partition, isolate),
    (Fault::Partition, lose),
    (Fault::Messages, hold),
    (Fault::Messages, hold),
    (Fault::Reset, reset),
    (Fault::Pause, pause),
    (Fault::ClockJump, jump),
    (Fault::SlowDisk, slow),
    (Fault::SlowDisk, hang_disk),
    (Fault::IoError, fail_next_operation),
    (Fault::IoError, fail_next_operation),
    (Fault::FullDisk, fill),
];
pub(super) const IN_AN_ELECTION: [(Fault, BurstStrike); 7] = [
    (Fault::SlowDisk, hang_disk),
    (Fault::Kill, kill),
    (Fault::PowerCut, cut_power),
    (Fault::PowerCut, cut_power),
    (Fault::Partition, isolate),
    (Fault::Messages, hold),
    (Fault::Pause, pause),
];
pub(super) const AT_ONCE: [(Fault, BurstStrike); 3] = [
    (Fault::Kill, kill),
    (Fault::PowerCut, cut_power),
    (Fault::PowerCut, cut_power),
];
/// For a node that was just cut off, and may still hold a lease or a request.
pub(super) const WHILE_APART: [(Fault, BurstStrike); 5] = [
    (Fault::ClockJump, jump),
    (Fault::ClockJump, jump),
    (Fault::Reset, reset),
    (Fault::Pause, pause),
    (Fault::Kill, kill),
];
pub(super) const AT_A_FILE_OPERATION: [(Fault, BurstStrike); 11] = [
    (Fault::SlowDisk, slow),
    (Fault::SlowDisk, slow),
    (Fault::Kill, kill_at_file_operation),
    (Fault::Kill, kill_at_file_operation),
    (Fault::PowerCut, cut_at_file_operation),
    (Fault::PowerCut, cut_at_file_operation),
    (Fault::PowerCut, cut_in_recovery),
    (Fault::IoError, fail_next_operation),
    (Fault::IoError, fail_next_operation),
    (Fault::IoError, fail_next_operation),
    (Fault::FullDisk, fill),
];
/// For the node's next write or sync, which is most likely that of its log.
pub(super) const IN_A_WRITE: [(Fault, BurstStrike); 9] = [
    (Fault::Kill, kill_in_sync),
    (Fault::PowerCut, cut_in_sync),
    (Fault::Kill, kill_before_sync),
    (Fault::Kill, kill_before_sync),
    (Fault::IoError, fail_next_sync),
    (Fault::IoError, fail_next_sync),
    (Fault::IoError, fail_next_operation),
    (Fault::FullDisk, fill),
    (Fault::PowerCut, cut_in_sync),
];
/// For the change from the node's own state to one that it has received.
pub(super) const IN_AN_INSTALL: [(Fault, BurstStrike); 3] = [
    (Fault::Kill, kill_after_rename),
    (Fault::Kill, kill_after_rename),
    (Fault::PowerCut, cut_after_rename),
];

pub fn kill(it: &mut impl Striker, target: Target) {
    let down_ms = it.down_ms();
    it.push(Action::Kill { target, down_ms });
}

pub fn cut_power(it: &mut impl Striker, target: Target) {
    let down_ms = it.down_ms();
    it.cut_power(target, down_ms);
}

pub(super) fn isolate(it: &mut impl Striker, target: Target) {
    it.cut_off(target);
}

fn lose(it: &mut impl Striker, target: Target) {
    it.filter(target, Handling::Lose);
}

fn hold(it: &mut impl Striker, target: Target) {
    it.filter(target, Handling::Hold);
}

fn hold_copies(it: &mut impl Striker, target: Target) {
    it.filter(target, Handling::HoldCopies);
}

fn pause(it: &mut impl Striker, target: Target) {
    let for_ms = it.lasting_ms(300, 6000);
    it.push(Action::Pause { target, for_ms });
}

fn jump(it: &mut impl Striker, target: Target) {
    let (by_ms, back) = (it.jump_ms(), it.rng().chance(ratio(1, 2)));
    it.push(Action::Jump {
        target,
        by_ms,
        back,
    });
}

pub fn slow(it: &mut impl Striker, target: Target) {
    let (factor, for_ms) = it.slowdown();
    for target in it.sharing_with(target) {
        it.push(Action::Slow {
            target,
            factor,
            for_ms,
        });
    }
}

pub fn fill(it: &mut impl Striker, target: Target) {
    let (bytes, for_ms) = (it.free_bytes(), it.lasting_ms(200, 2000));
    for target in it.sharing_with(target) {
        it.push(Action::Full {
            target,
            bytes,
            for_ms,
        });
    }
}

// The next strikes use what only a dense plan knows: the engine's files, phases and requests.

pub fn crash(it: &mut DenseStriker, target: Target) {
    let down_ms = it.down_ms();
    if it.rng().chance(ratio(1, 2)) {
        return it.generator.crash(it.at_ms, target, WORK, None, down_ms);
    }
    let trigger = (it.rng().between(1, 6), it.generator.point());
    it.generator
        .push_crash(it.at_ms, target, &ANY_OP, trigger, None, down_ms);
}

/// The second time during the recovery.
fn crash_twice(it: &mut DenseStriker, target: Target) {
    let (during, down_ms) = (Some(CountFrom::Recovery), it.down_ms());
    it.generator
        .crash(it.at_ms, target, OPENING, during, down_ms);
    let first: DenseStrike = *it.rng().pick(&[kill, crash]);
    first(it, target);
}

fn crash_in_a_phase(it: &mut DenseStriker, target: Target) {
    use Phase::{Clean, HardState, Roll, SnapshotInstall, SnapshotSave, Truncate};
    let phase = *it.rng().pick(&[
        Roll,
        Truncate,
        HardState,
        SnapshotSave,
        SnapshotInstall,
        SnapshotInstall,
        Clean,
    ]);
    let (trigger, down_ms) = ((it.rng().between(1, 6), it.generator.point()), it.down_ms());
    let during = Some(CountFrom::Phase(phase));
    it.generator
        .push_crash(it.at_ms, target, &ANY_OP, trigger, during, down_ms);
}

fn cut_all_power(it: &mut DenseStriker, _: Target) {
    for id in 1..=it.generator.machines {
        cut_power(it, Target::Node(NodeId(id)));
    }
}

/// Members that share their storage or their load meet the same fault together.
fn hit_all_disks(it: &mut DenseStriker, _: Target) {
    let strike: DenseStrike =
        *it.rng()
            .pick(&[fill, fill, slow, fail, fail_a_sync, crash_in_a_phase]);
    let (seed, at_ms) = (it.rng().next_u64(), it.at_ms);
    for id in 1..=it.generator.machines {
        *it.rng() = SimRng::new(seed, "dense/all-disks");
        it.strike(strike, at_ms, Target::Node(NodeId(id)));
    }
}

fn split(it: &mut DenseStriker, _: Target) {
    let machines = it.generator.machines;
    let side = match it.rng().below(3) {
        0 => Side::Bridge(NodeId(it.rng().between(1, machines))),
        1 if it.generator.nodes > 1 => it.generator.random_side(),
        _ => Side::LeaderMinority,
    };
    let for_ms = it.for_ms();
    it.generator.cut_off(it.at_ms, side, false, for_ms);
}

fn fail(it: &mut DenseStriker, target: Target) {
    let (aim, fault) = it.rng().pick(FAILURES);
    let trigger = aim.failure(aim.nth(it.rng()), *fault);
    it.push(Action::Fail { target, trigger });
}

/// The next open may then find data that only the cache has.
fn fail_a_sync(it: &mut DenseStriker, target: Target) {
    let aim = it.rng().pick(SYNCS);
    let trigger = aim.failure(aim.nth(it.rng()), FaultKind::Eio);
    it.push(Action::Fail { target, trigger });
    it.at_ms += it.for_ms();
    match it.rng().below(3) {
        0 => it.push(Action::Evict { target }),
        1 => cut_power(it, target),
        _ => {}
    }
}

pub fn transfer(it: &mut DenseStriker, target: Target) {
    let target = if target == Target::Leader {
        it.generator.any_machine()
    } else {
        target
    };
    it.ask(Ask::Transfer, target);
}

fn change(it: &mut DenseStriker, target: Target) {
    if it.rng().chance(ratio(2, 5)) {
        return it.ask(Ask::Remove, target);
    }
    let (nodes, machines) = (it.generator.nodes, it.generator.machines);
    let first = if machines > nodes && it.rng().chance(ratio(3, 4)) {
        nodes + 1
    } else {
        1
    };
    let target = Target::Node(NodeId(it.rng().between(first, machines)));
    it.ask(Ask::AddLearner, target);
    if it.rng().chance(ratio(5, 6)) {
        it.at_ms += it.gap_ms();
        it.ask(Ask::Promote, target);
    }
}

// The next strikes aim at the kinds of file operations alone, and may wait in between.

fn kill_at_file_operation(it: &mut Script, target: Target) {
    let pattern = *it.rng.pick(&["*:?", "write"]);
    let down_ms = it.down_ms();
    it.kill_after(target, pattern, down_ms);
}

/// The next process reads the write from the page cache, while its client still waits.
fn kill_before_sync(it: &mut Script, target: Target) {
    let down_ms = it.rng.between(1, 5);
    it.kill_after(target, "write", down_ms);
}

/// While a sync hangs, the writes of all clients gather in the page cache.
fn kill_in_sync(it: &mut Script, target: Target) {
    if it.may(Fault::SlowDisk) {
        let for_ms = it.spread(100, 400);
        it.hang(target, for_ms);
        it.at_ms += for_ms - 1;
    }
    let down_ms = it.rng.between(2, 5);
    it.push(Action::Kill { target, down_ms });
}

fn kill_after_rename(it: &mut Script, target: Target) {
    let (pattern, down_ms) = (*it.rng.pick(&["rename", "rename:?"]), it.down_ms());
    it.kill_after(target, pattern, down_ms);
}

fn cut_after_rename(it: &mut Script, target: Target) {
    let pattern = *it.rng.pick(&["rename", "sync_dir", "unlink"]);
    it.arm_cut(target, pattern, 2, CrashPoint::After, None);
}

fn hang_disk(it: &mut Script, target: Target) {
    let for_ms = it.spread(300, 3000);
    it.hang(target, for_ms);
}

fn cut_in_sync(it: &mut Script, target: Target) {
    it.arm_cut(target, "sync", 1, CrashPoint::Mid, None);
}

/// The target may be the only node with a write, so the others often come back without it.
pub(super) fn cut_all_power_unevenly(it: &mut Script, target: Target) {
    let (away_ms, keep) = (it.absence_ms(), it.keep());
    it.cut_now(target, away_ms, keep.clone());
    let down_ms = it.spread(2, 100);
    for target in it.all_nodes() {
        it.cut_now(target, down_ms, keep.clone());
    }
}

fn cut_at_file_operation(it: &mut Script, target: Target) {
    let point = *it.rng.pick(&CrashPoint::ALL);
    for target in it.sharing_with(target) {
        it.arm_cut(target, "*:?", 3, point, None);
    }
}

fn cut_in_recovery(it: &mut Script, target: Target) {
    let (nth_max, point) = (it.spread(2, 32), *it.rng.pick(&CrashPoint::ALL));
    it.arm_cut(target, "*", nth_max, point, Some(CountFrom::Recovery));
    if it.may(Fault::Kill) && it.one_in(2) {
        kill(it, target);
    } else {
        cut_power(it, target);
    }
}

fn reset(it: &mut Script, target: Target) {
    it.push(Action::Reset { target });
}

fn fail_next_operation(it: &mut Script, target: Target) {
    use FaultKind::{Eio, EioDone, Enospc, Short};
    let (pattern, fault) = *it.rng.pick(&[
        ("sync", Eio),
        ("sync:?", Eio),
        ("write", Eio),
        ("write:?", Eio),
        ("write:?", Enospc),
        ("write:?", Short),
        ("*:?", Eio),
        ("*:?", EioDone),
    ]);
    for target in it.sharing_with(target) {
        it.fail_next(target, pattern, fault);
    }
}

fn fail_next_sync(it: &mut Script, target: Target) {
    it.fail_next(target, "sync", FaultKind::Eio);
}
