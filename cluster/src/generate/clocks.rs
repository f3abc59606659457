//! The episodes that set wall clocks wrong.

use afterimage_sim::generate::script::JUMP_MS_MAX;
use afterimage_sim::plan::{Action, Target};

use super::episodes::Episodes;
use crate::model::Fault;

impl Episodes {
    /// A wrong clock does most harm to the lease of a leader that is cut off.
    pub(super) fn jump(&mut self) -> u64 {
        let (target, by_ms, back) = (self.target(), self.spread(200, 30_000), self.one_in(2));
        self.push(Action::Jump {
            target,
            by_ms,
            back,
        });
        if self.may(Fault::Partition) && self.one_in(2) {
            self.isolate_leader()
        } else {
            300
        }
    }

    /// Nodes that share a time server jump together. A timer on the wall clock matters only once the leader
    /// fails, and a restart clears it, so this episode ends a plan. If the end of the faults sets the clocks
    /// right, a jump ahead makes them go back then.
    pub(super) fn jump_together(&mut self) -> u64 {
        let by_ms = self.spread(60_000, JUMP_MS_MAX);
        let back = self.one_in(4) == self.external.clocks_heal;
        for target in self.all_nodes() {
            self.push(Action::Jump {
                target,
                by_ms,
                back,
            });
        }
        if !self.may(Fault::Kill) {
            return 300;
        }
        let (target, down_ms) = (Target::Leader, self.absence_ms());
        self.push(Action::Kill { target, down_ms });
        down_ms
    }
}
