//! Generates faults that never end by themselves. They hit a minority, so the others must go on
//! serving: see `check/available`.

use afterimage_host::NodeId;

use super::generator::FaultGenerator;
use super::ratio;
use crate::model::plan::words::HOUR_MS;
use crate::model::plan::{Handling, MessageKind};
use crate::model::{Action, Side, Target};

/// A disk that is this much slower completes no sync within a run.
const HUNG: u64 = 1_000_000;

impl FaultGenerator {
    /// One fault for each of up to a minority of the members, from `at_ms` on.
    pub fn lasting_faults(&mut self, mut at_ms: u64) {
        let minority = (self.nodes - 1) / 2;
        for _ in 0..self.rng.between(minority.min(1), minority) {
            let action = self.lasting_fault();
            self.push(at_ms, action);
            at_ms += self.rng.between(0, 3000);
        }
    }

    fn lasting_fault(&mut self) -> Action {
        let (target, for_ms) = (self.target(), HOUR_MS);
        let any = Side::Nodes(vec![NodeId(self.rng.between(1, self.nodes))]);
        let other = Side::Nodes(vec![NodeId(self.rng.between(1, self.nodes))]);
        let side = if target == Target::Leader {
            Side::Leader
        } else {
            any
        };
        let lose = |from, to, kind| Action::Filter {
            from,
            to,
            kind,
            handling: Handling::Lose,
            for_ms,
        };
        match self.rng.below(11) {
            0 | 1 => Action::Full {
                target,
                bytes: *self.rng.pick(&[0, 4096]),
                for_ms,
            },
            2 | 3 => Action::Slow {
                target,
                factor: *self.rng.pick(&[300, HUNG, HUNG]),
                for_ms,
            },
            4 => Action::Kill {
                target,
                down_ms: for_ms,
            },
            5 | 6 => Action::Partition {
                side,
                one_way: self.rng.chance(ratio(2, 3)),
                for_ms,
                flap_ms: *self.rng.pick(&[0, 0, 150, 900]),
            },
            // It sends, and hears nothing.
            7 => {
                let everyone = Side::Nodes((1..=self.machines).map(NodeId).collect());
                lose(everyone, Some(side), MessageKind::ANY)
            }
            // A single link, in one direction.
            8 => lose(side, Some(other), MessageKind::ANY),
            9 => lose(other, Some(side), MessageKind::ANY),
            // As with a wrong MTU: the heartbeats arrive, and the entries don't.
            _ => lose(side, None, MessageKind::APPEND),
        }
    }
}
