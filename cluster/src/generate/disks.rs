//! The episodes that make a disk slow, failing or full.

use afterimage_disk::disk::{FailTrigger, FaultKind};
use afterimage_sim::plan::Action;

use super::episodes::Episodes;
use crate::model::Fault;

impl Episodes {
    pub(super) fn slow_disk(&mut self) -> u64 {
        let (target, factor, for_ms) =
            (self.target(), self.spread(20, 400), self.spread(500, 4000));
        self.slow_down(vec![target], factor, for_ms)
    }

    /// An error that the program has ignored shows only once the page cache is gone.
    pub(super) fn fail_operation(&mut self) -> u64 {
        let pattern = *self.rng.pick(&["sync:?", "sync:?", "write:?", "*:?"]);
        let fault = *self
            .rng
            .pick(&[FaultKind::Eio, FaultKind::Eio, FaultKind::Enospc]);
        for target in self.one_or_all() {
            let (pattern, nth) = (pattern.parse().expect("a literal"), self.rng.between(1, 3));
            self.push(Action::Fail {
                target,
                trigger: FailTrigger {
                    pattern,
                    nth,
                    fault,
                },
            });
        }
        self.at_ms += self.spread(100, 1500);
        if self.may(Fault::PowerCut) && self.one_in(2) {
            self.blackout()
        } else {
            300
        }
    }

    pub(super) fn fill_disk(&mut self) -> u64 {
        let (bytes, for_ms) = (*self.rng.pick(&[0, 0, 512, 4096]), self.spread(500, 3000));
        for target in self.one_or_all() {
            self.push(Action::Full {
                target,
                bytes,
                for_ms,
            });
        }
        for_ms
    }
}
