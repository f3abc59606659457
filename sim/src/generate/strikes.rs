//! The faults of a dense plan. Each *strike* is one or a few steps against a given member, and lasts
//! for a few election timeouts at most, so that it overlaps with the next ones.

use afterimage_engine::{NodeId, Phase};

use super::aims::{ANY_OP, FAILURES, OPENING, SYNCS, WORK};
use super::generator::FaultGenerator;
use super::{Fault, ratio};
use crate::disk::FaultKind;
use crate::model::plan::{Ask, CountFrom, Handling, MessageKind};
use crate::model::{Action, Side, Target};
use crate::rng::SimRng;

/// Adds the steps of a fault, at this time and against this member.
pub(super) type Strike = fn(&mut Striker, u64, Target);

/// One that is listed several times is drawn more often.
pub(super) const OF_ANY_PROTOCOL: &[(Fault, Strike)] = &[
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
pub(super) const OF_THE_ENGINE: [Strike; 4] = [transfer, crash_in_a_phase, hit_all_disks, CHANGE];
pub(super) const CHANGE: Strike = change;
pub(super) const DAMAGE: Strike = |it, at_ms, target| _ = it.generator.harm(at_ms, target);

pub(super) struct Striker<'a> {
    pub generator: FaultGenerator,
    /// The shortest election timeout.
    pub timeout_ms: u64,
    pub messages: &'a [MessageKind],
}

impl Striker<'_> {
    pub fn rng(&mut self) -> &mut SimRng {
        &mut self.generator.rng
    }

    /// The time until the next strike: none, a few round trips, or an election.
    pub fn gap_ms(&mut self) -> u64 {
        let most = [0, 10, self.timeout_ms, 3 * self.timeout_ms];
        let most = *self.rng().pick(&most);
        self.rng().between(0, most)
    }

    /// Too short for an election, about as long as one, or enough to fall far behind.
    fn for_ms(&mut self) -> u64 {
        let timeout_ms = self.timeout_ms;
        let (low, high) = *self.rng().pick(&[(0, 1), (1, 3), (1, 3), (3, 8)]);
        self.rng().between(1 + low * timeout_ms, high * timeout_ms)
    }

    /// Often so short that messages to the last process are still on their way.
    fn down_ms(&mut self) -> u64 {
        if self.rng().chance(ratio(1, 3)) {
            self.rng().below(5)
        } else {
            self.for_ms()
        }
    }

    pub fn member(&mut self) -> Side {
        let machines = self.generator.machines;
        Side::Nodes(vec![NodeId(self.rng().between(1, machines))])
    }

    pub fn everybody(&self) -> Side {
        Side::Nodes((1..=self.generator.machines).map(NodeId).collect())
    }

    /// A side can't name a follower.
    fn side(&mut self, target: Target) -> Side {
        match target {
            Target::Node(id) => Side::Nodes(vec![id]),
            Target::Any => Side::AnyAnd(Vec::new()),
            Target::Leader => Side::Leader,
            Target::Follower(_) => self.member(),
        }
    }

    /// Some of the member's links, in one direction.
    fn filter(&mut self, at_ms: u64, target: Target, handling: Handling) {
        let (side, other) = (self.side(target), self.member());
        let all = self.everybody();
        let (from, to) = match self.rng().below(4) {
            0 => (side, None),
            1 => (all, Some(side)),
            2 => (side, Some(other)),
            _ => (other, Some(side)),
        };
        let messages = self.messages;
        let is_of_one_kind = !messages.is_empty() && self.rng().chance(ratio(1, 2));
        let kind = if is_of_one_kind {
            *self.rng().pick(messages)
        } else {
            MessageKind::ANY
        };
        let (kind, for_ms) = (kind.handled(handling), self.for_ms());
        self.generator.push(
            at_ms,
            Action::Lose {
                from,
                to,
                kind,
                for_ms,
            },
        );
    }

    fn ask(&mut self, at_ms: u64, ask: Ask, target: Target) {
        let action = Action::Ask {
            ask,
            target,
            stop: ask == Ask::Remove && self.rng().chance(ratio(1, 4)),
            for_ms: 3 * self.for_ms(),
        };
        self.generator.push(at_ms, action);
    }
}

fn kill(it: &mut Striker, at_ms: u64, target: Target) {
    let down_ms = it.down_ms();
    it.generator.push(at_ms, Action::Kill { target, down_ms });
}

fn cut_power(it: &mut Striker, at_ms: u64, target: Target) {
    let down_ms = it.down_ms();
    it.generator.cut_power(at_ms, target, down_ms);
}

fn crash(it: &mut Striker, at_ms: u64, target: Target) {
    let down_ms = it.down_ms();
    if it.rng().chance(ratio(1, 2)) {
        return it.generator.crash(at_ms, target, WORK, None, down_ms);
    }
    let trigger = (it.rng().between(1, 6), it.generator.point());
    it.generator
        .push_crash(at_ms, target, &ANY_OP, trigger, None, down_ms);
}

/// The second time during the recovery.
fn crash_twice(it: &mut Striker, at_ms: u64, target: Target) {
    let (during, down_ms) = (Some(CountFrom::Recovery), it.down_ms());
    it.generator.crash(at_ms, target, OPENING, during, down_ms);
    let first: Strike = *it.rng().pick(&[kill, crash]);
    first(it, at_ms, target);
}

fn crash_in_a_phase(it: &mut Striker, at_ms: u64, target: Target) {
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
        .push_crash(at_ms, target, &ANY_OP, trigger, during, down_ms);
}

fn cut_all_power(it: &mut Striker, at_ms: u64, _: Target) {
    for id in 1..=it.generator.machines {
        cut_power(it, at_ms, Target::Node(NodeId(id)));
    }
}

/// Members that share their storage or their load meet the same fault together.
fn hit_all_disks(it: &mut Striker, at_ms: u64, _: Target) {
    let strike: Strike = *it
        .rng()
        .pick(&[fill, fill, slow, fail, fail_a_sync, crash_in_a_phase]);
    let seed = it.rng().next_u64();
    for id in 1..=it.generator.machines {
        *it.rng() = SimRng::new(seed, "dense/all-disks");
        strike(it, at_ms, Target::Node(NodeId(id)));
    }
}

fn isolate(it: &mut Striker, at_ms: u64, target: Target) {
    let (side, one_way, for_ms) = (it.side(target), it.rng().chance(ratio(1, 4)), it.for_ms());
    it.generator.cut_off(at_ms, side, one_way, for_ms);
}

fn split(it: &mut Striker, at_ms: u64, _: Target) {
    let machines = it.generator.machines;
    let side = match it.rng().below(3) {
        0 => Side::Bridge(NodeId(it.rng().between(1, machines))),
        1 if it.generator.nodes > 1 => it.generator.random_side(),
        _ => Side::LeaderMinority,
    };
    let for_ms = it.for_ms();
    it.generator.cut_off(at_ms, side, false, for_ms);
}

fn lose(it: &mut Striker, at_ms: u64, target: Target) {
    it.filter(at_ms, target, Handling::Lose);
}

fn hold(it: &mut Striker, at_ms: u64, target: Target) {
    it.filter(at_ms, target, Handling::Hold);
}

fn hold_copies(it: &mut Striker, at_ms: u64, target: Target) {
    it.filter(at_ms, target, Handling::HoldCopies);
}

fn pause(it: &mut Striker, at_ms: u64, target: Target) {
    let for_ms = it.for_ms();
    it.generator.push(at_ms, Action::Pause { target, for_ms });
}

fn jump(it: &mut Striker, at_ms: u64, target: Target) {
    let (by_ms, back) = (
        *it.rng().pick(&[50, 1000, 3_600_000]),
        it.rng().chance(ratio(1, 2)),
    );
    it.generator.push(
        at_ms,
        Action::Jump {
            target,
            by_ms,
            back,
        },
    );
}

pub(super) fn slow(it: &mut Striker, at_ms: u64, target: Target) {
    let (factor, for_ms) = (*it.rng().pick(&[5, 30, 200]), it.for_ms());
    it.generator.push(
        at_ms,
        Action::Slow {
            target,
            factor,
            for_ms,
        },
    );
}

pub(super) fn fill(it: &mut Striker, at_ms: u64, target: Target) {
    let (bytes, for_ms) = (*it.rng().pick(&[0, 512, 1024, 4096]), it.for_ms());
    it.generator.push(
        at_ms,
        Action::Full {
            target,
            bytes,
            for_ms,
        },
    );
}

fn fail(it: &mut Striker, at_ms: u64, target: Target) {
    let (aim, fault) = it.rng().pick(FAILURES);
    let trigger = aim.failure(aim.nth(it.rng()), *fault);
    it.generator.push(at_ms, Action::Fail { target, trigger });
}

/// The next open may then find data that only the cache has.
fn fail_a_sync(it: &mut Striker, at_ms: u64, target: Target) {
    let aim = it.rng().pick(SYNCS);
    let trigger = aim.failure(aim.nth(it.rng()), FaultKind::Eio);
    it.generator.push(at_ms, Action::Fail { target, trigger });
    let later_ms = at_ms + it.for_ms();
    match it.rng().below(3) {
        0 => it.generator.push(later_ms, Action::Evict { target }),
        1 => cut_power(it, later_ms, target),
        _ => {}
    }
}

pub(super) fn transfer(it: &mut Striker, at_ms: u64, target: Target) {
    let target = if target == Target::Leader {
        it.generator.any_machine()
    } else {
        target
    };
    it.ask(at_ms, Ask::Transfer, target);
}

fn change(it: &mut Striker, at_ms: u64, target: Target) {
    if it.rng().chance(ratio(2, 5)) {
        return it.ask(at_ms, Ask::Remove, target);
    }
    let (nodes, machines) = (it.generator.nodes, it.generator.machines);
    let first = if machines > nodes && it.rng().chance(ratio(3, 4)) {
        nodes + 1
    } else {
        1
    };
    let target = Target::Node(NodeId(it.rng().between(first, machines)));
    it.ask(at_ms, Ask::AddLearner, target);
    if it.rng().chance(ratio(5, 6)) {
        let at_ms = at_ms + it.gap_ms();
        it.ask(at_ms, Ask::Promote, target);
    }
}
