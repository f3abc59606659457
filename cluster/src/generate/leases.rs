//! Draws a burst in which a leader is replaced while it has a reason to think that it still leads.

use afterimage_sim::__private::external::{Handling, every_message};
use afterimage_sim::__private::{Action, Side, Target};
use afterimage_sim::plan::Milestone;

use super::bursts::Burst;
use super::script::{apart, sends};
use super::{JUMP_MS_MAX, OUTAGE_MS_MAX};
use crate::model::FaultClass;

/// Longer than a round trip between regions.
const ROUND_TRIP_MS: u64 = 30;

impl Burst<'_> {
    pub fn strand_leader(&mut self) {
        let it = &mut *self.script;
        // The node that ends this wait is the target of the next steps, even if the guess of the leader changes.
        it.wait_for_node(Target::Leader, sends("data"), 1, 1000);
        let (target, side) = (Target::Any, Side::AnyAnd(Vec::new()));
        // The request that has caused that packet must not be the one that hangs.
        it.at_ms += ROUND_TRIP_MS;
        let (may_pause, may_jump) = (it.may(FaultClass::Pause), it.may(FaultClass::Clock));
        let mut for_ms = it.spread(2000, OUTAGE_MS_MAX / 2);
        if may_pause && (!may_jump || it.one_in(2)) {
            // It wakes up to old answers, and to no word of its successor.
            if it.may(FaultClass::Delay) {
                let (from, held_ms) = (Side::Nodes(it.some_nodes(u32::MAX)), it.spread(100, 400));
                it.push(Action::Lose {
                    from,
                    to: Some(side.clone()),
                    kind: every_message(Handling::Hold),
                    for_ms: held_ms + 1,
                });
                it.at_ms += held_ms;
            }
            it.push(Action::Pause { target, for_ms });
            it.at_ms += ROUND_TRIP_MS;
            for_ms += 200;
            it.push(apart(side, for_ms));
        } else {
            it.push(apart(side, for_ms));
            if may_jump {
                // An answer after the jump would renew the lease by the new time.
                it.at_ms += ROUND_TRIP_MS;
                let (by_ms, back) = (it.spread(for_ms, JUMP_MS_MAX), true);
                it.push(Action::Jump {
                    target,
                    by_ms,
                    back,
                });
            }
        }
        it.at_ms += for_ms;
        it.wait_for(Milestone::Commits, 1, OUTAGE_MS_MAX);
    }
}
