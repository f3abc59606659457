//! Draws a burst in which a leader is replaced while it has a reason to think that it still leads.

use crate::generate::Fault;
use crate::generate::script::{JUMP_MS_MAX, OUTAGE_MS_MAX, Script, apart, sends};
use crate::model::plan::{Handling, MessageKind, Milestone};
use crate::model::{Action, Side, Target};

/// Longer than a round trip between regions.
const ROUND_TRIP_MS: u64 = 30;

impl Script {
    pub(super) fn strand_leader(&mut self) {
        // The node that ends this wait is the target of the next steps, even if the guess of the leader changes.
        self.wait_for_node(Target::Leader, sends("data"), 1, 1000);
        let (target, side) = (Target::Any, Side::AnyAnd(Vec::new()));
        // The request that has caused that packet must not be the one that hangs.
        self.at_ms += ROUND_TRIP_MS;
        let (may_pause, may_jump) = (self.may(Fault::Pause), self.may(Fault::ClockJump));
        let mut for_ms = self.spread(2000, OUTAGE_MS_MAX / 2);
        if may_pause && (!may_jump || self.one_in(2)) {
            // It wakes up to old answers, and to no word of its successor.
            if self.may(Fault::Messages) {
                let (from, held_ms) = (
                    Side::Nodes(self.some_nodes(u32::MAX)),
                    self.spread(100, 400),
                );
                self.push(Action::Filter {
                    from,
                    to: Some(side.clone()),
                    kind: MessageKind::ANY,
                    handling: Handling::Hold,
                    for_ms: held_ms + 1,
                });
                self.at_ms += held_ms;
            }
            self.push(Action::Pause { target, for_ms });
            self.at_ms += ROUND_TRIP_MS;
            for_ms += 200;
            self.push(apart(side, for_ms));
        } else {
            self.push(apart(side, for_ms));
            if may_jump {
                // An answer after the jump would renew the lease by the new time.
                self.at_ms += ROUND_TRIP_MS;
                let (by_ms, back) = (self.spread(for_ms, JUMP_MS_MAX), true);
                self.push(Action::Jump {
                    target,
                    by_ms,
                    back,
                });
            }
        }
        self.at_ms += for_ms;
        self.wait_for(Milestone::Commits, 1, OUTAGE_MS_MAX);
    }
}
