//! Chooses the sizes of a burst's strikes, without knowing the members' timeouts.

use crate::disk::{FailTrigger, FaultKind};
use crate::generate::script::{Script, Slowdown, apart, side_of};
use crate::generate::strikes::Striker;
use crate::model::plan::{Handling, MessageKind};
use crate::model::{Action, Side, Target};
use crate::rng::SimRng;

const HUNG_FACTOR: u64 = 1_000_000;

impl Script {
    pub(crate) fn kill_after(&mut self, target: Target, pattern: &str, down_ms: u64) {
        let pattern = pattern.parse().expect("a literal");
        self.push(Action::KillAfter {
            target,
            pattern,
            down_ms,
        });
    }

    /// No sync ends in this time.
    pub(crate) fn hang(&mut self, target: Target, for_ms: u64) {
        let factor = HUNG_FACTOR;
        self.push(Action::Slow {
            target,
            factor,
            for_ms,
        });
    }

    pub(crate) fn fail_next(&mut self, target: Target, pattern: &str, fault: FaultKind) {
        let trigger = FailTrigger {
            pattern: pattern.parse().expect("a literal"),
            nth: 1,
            fault,
        };
        self.push(Action::Fail { target, trigger });
    }
}

impl Striker for Script {
    fn rng(&mut self) -> &mut SimRng {
        &mut self.rng
    }

    fn push(&mut self, action: Action) {
        Script::push(self, action);
    }

    /// Often so short that the election or the request under way meets the next process.
    fn down_ms(&mut self) -> u64 {
        match self.rng.below(4) {
            0 | 1 => self.rng.between(1, 5),
            2 => self.spread(20, 300),
            _ => self.spread(300, 4000),
        }
    }

    fn lasting_ms(&mut self, low: u64, high: u64) -> u64 {
        self.spread(low, high)
    }

    fn jump_ms(&mut self) -> u64 {
        self.spread(200, 30_000)
    }

    fn slowdown(&mut self) -> (u64, u64) {
        let (factor, for_ms) = (self.spread(10, 200), self.spread(300, 2000));
        let Slowdown { factor, for_ms } = self.hang.unwrap_or(Slowdown { factor, for_ms });
        (factor, for_ms)
    }

    fn free_bytes(&mut self) -> u64 {
        *self.rng().pick(&[0, 0, 100, 512, 4096])
    }

    /// Nodes that share their storage or their load meet the same fault together.
    fn sharing_with(&mut self, target: Target) -> Vec<Target> {
        if self.one_in(3) {
            self.all_nodes()
        } else {
            vec![target]
        }
    }

    fn cut_power(&mut self, target: Target, down_ms: u64) {
        let keep = self.keep();
        self.cut_now(target, down_ms, keep);
    }

    fn cut_off(&mut self, target: Target) {
        self.disturb_network(|for_ms| apart(side_of(target), for_ms));
    }

    /// Some of the node's links, or all links of the cluster, in one direction.
    fn filter(&mut self, target: Target, handling: Handling) {
        let (side, other) = (side_of(target), Side::Nodes(self.some_nodes(1)));
        let all = Side::Nodes(self.some_nodes(u32::MAX));
        let (from, to) = match self.rng.below(5) {
            0 => (side, None),
            1 => (all, Some(side)),
            2 => (side, Some(other)),
            3 => (other, Some(side)),
            _ => (all, None),
        };

        self.disturb_network(|for_ms| Action::Filter {
            from,
            to,
            kind: MessageKind::ANY,
            handling,
            for_ms,
        });
    }
}
