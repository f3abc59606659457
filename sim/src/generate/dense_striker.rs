//! Chooses the sizes of a dense plan's strikes. Each lasts for a few election timeouts at most, so that
//! it overlaps with the next ones.

use afterimage_host::NodeId;

use super::generator::FaultGenerator;
use super::ratio;
use super::strikes::{DenseStrike, Striker};
use crate::model::plan::{Ask, Handling, MessageKind, Milestone};
use crate::model::{Action, Side, Target};
use crate::rng::SimRng;

/// Longer than the steps and the waits of an opening take.
const LASTING_TIMEOUTS: u64 = 40;

/// A fault that ends on an event.
#[derive(Clone, Copy)]
pub struct Begun(u32);

pub struct DenseStriker {
    pub generator: FaultGenerator,
    /// The shortest election timeout.
    pub timeout_ms: u64,
    pub messages: Vec<MessageKind>,
    /// The time of the strike that is being drawn.
    pub at_ms: u64,
}

impl DenseStriker {
    pub fn strike(&mut self, strike: DenseStrike, at_ms: u64, target: Target) {
        self.at_ms = at_ms;
        strike(self, target);
    }

    /// The time until the next strike: none, a few round trips, or an election.
    pub fn gap_ms(&mut self) -> u64 {
        let most = [0, 10, self.timeout_ms, 3 * self.timeout_ms];
        let most = *self.rng().pick(&most);
        self.rng().between(0, most)
    }

    /// Too short for an election, about as long as one, or enough to fall far behind.
    pub fn for_ms(&mut self) -> u64 {
        let timeout_ms = self.timeout_ms;
        let (low, high) = *self.rng().pick(&[(0, 1), (1, 3), (1, 3), (3, 8)]);
        self.rng().between(1 + low * timeout_ms, high * timeout_ms)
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

    /// Begins a fault that lasts until [`DenseStriker::mend`], or to the end of the faults.
    pub fn begin(&mut self, at_ms: u64, action: impl FnOnce(u64) -> Action) -> Begun {
        self.generator
            .push(at_ms, action(LASTING_TIMEOUTS * self.timeout_ms));
        Begun(self.generator.planned.len() as u32 - 1)
    }

    /// The step names its fault by the place in `planned`, until the steps get their ids.
    pub fn mend(&mut self, at_ms: u64, Begun(step): Begun) {
        self.generator.push(at_ms, Action::Mend { step });
    }

    /// A time between so many election timeouts, in milliseconds.
    pub fn timeouts(&mut self, least: u64, most: u64) -> u64 {
        let timeout_ms = self.timeout_ms;
        self.rng().between(least * timeout_ms, most * timeout_ms)
    }

    pub fn wait(&mut self, at_ms: u64, target: Target, until: Milestone) {
        let (nth, within_ms) = (1, 3 * self.timeout_ms);
        self.generator.push(
            at_ms,
            Action::Await {
                target,
                until,
                nth,
                within_ms,
            },
        );
    }

    pub fn lose_all(&mut self, at_ms: u64, from: Side, kind: MessageKind, for_ms: u64) {
        self.generator.push(
            at_ms,
            Action::Filter {
                from,
                to: None,
                kind,
                handling: Handling::Lose,
                for_ms,
            },
        );
    }

    pub fn ask(&mut self, ask: Ask, target: Target) {
        let action = Action::Ask {
            ask,
            target,
            stop: ask == Ask::Remove && self.rng().chance(ratio(1, 4)),
            for_ms: 3 * self.for_ms(),
        };
        self.push(action);
    }
}

impl Striker for DenseStriker {
    fn rng(&mut self) -> &mut SimRng {
        &mut self.generator.rng
    }

    fn push(&mut self, action: Action) {
        self.generator.push(self.at_ms, action);
    }

    /// Often so short that messages to the last process are still on their way.
    fn down_ms(&mut self) -> u64 {
        if self.rng().chance(ratio(1, 3)) {
            self.rng().below(5)
        } else {
            self.for_ms()
        }
    }

    fn lasting_ms(&mut self, _: u64, _: u64) -> u64 {
        self.for_ms()
    }

    fn jump_ms(&mut self) -> u64 {
        *self.rng().pick(&[50, 1000, 3_600_000])
    }

    fn slowdown(&mut self) -> (u64, u64) {
        (*self.rng().pick(&[5, 30, 200]), self.for_ms())
    }

    fn free_bytes(&mut self) -> u64 {
        *self.rng().pick(&[0, 512, 1024, 4096])
    }

    fn sharing_with(&mut self, target: Target) -> Vec<Target> {
        vec![target]
    }

    fn cut_power(&mut self, target: Target, down_ms: u64) {
        self.generator.cut_power(self.at_ms, target, down_ms);
    }

    fn cut_off(&mut self, target: Target) {
        let (side, one_way) = (self.side(target), self.rng().chance(ratio(1, 4)));
        let for_ms = self.for_ms();
        self.generator.cut_off(self.at_ms, side, one_way, for_ms);
    }

    /// Some of the member's links, in one direction.
    fn filter(&mut self, target: Target, handling: Handling) {
        let (side, other) = (self.side(target), self.member());
        let all = self.everybody();
        let (from, to) = match self.rng().below(4) {
            0 => (side, None),
            1 => (all, Some(side)),
            2 => (side, Some(other)),
            _ => (other, Some(side)),
        };
        let is_of_one_kind = !self.messages.is_empty() && self.rng().chance(ratio(1, 2));
        let kind = if is_of_one_kind {
            *self.generator.rng.pick(&self.messages)
        } else {
            MessageKind::ANY
        };
        let for_ms = self.for_ms();
        self.push(Action::Filter {
            from,
            to,
            kind,
            handling,
            for_ms,
        });
    }
}
