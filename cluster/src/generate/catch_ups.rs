//! Draws a burst in which a node falls far behind, and meets faults while it catches up. A transfer of the
//! state takes only milliseconds, so other faults seldom hit one.

use afterimage_sim::__private::external::{Handling, every_message};
use afterimage_sim::__private::{Action, Side, Target};
use afterimage_sim::plan::Milestone;

use super::OUTAGE_MS_MAX;
use super::bursts::Burst;
use super::script::{apart, sends};
use super::strikes::{AT_A_FILE_OPERATION, AT_ONCE, IN_AN_INSTALL, Strike, isolate};
use crate::model::FaultClass;

const WRITES_BEHIND_MAX: u64 = 256;
const PATIENCE_MS: u64 = 3000;

impl Burst<'_> {
    pub fn interrupt_catch_up(&mut self) {
        let it = &mut *self.script;
        let mut nodes = it.some_nodes(u32::MAX);
        it.rng.shuffle(&mut nodes);
        let (node, side) = (Target::Node(nodes[0]), Side::Nodes(vec![nodes[0]]));
        let at_once = it.draw_strikes(&AT_ONCE);
        let armed = if it.one_in(2) {
            it.draw_strikes(&IN_AN_INSTALL)
        } else {
            it.draw_strikes(&AT_A_FILE_OPERATION)
        };
        // A hung disk leaves the node in the middle of its own work.
        let is_hung = it.may(FaultClass::SlowDisk) && it.one_in(4);
        if is_hung {
            self.hang(node, OUTAGE_MS_MAX);
        } else {
            it.push(apart(side.clone(), OUTAGE_MS_MAX));
        }
        let it = &mut *self.script;
        let (step, writes) = (it.last_id, it.spread(32, WRITES_BEHIND_MAX));
        it.wait_for(Milestone::Commits, writes, 2 * PATIENCE_MS);
        it.push(Action::Mend { step });
        if !is_hung {
            self.break_connections(&at_once, node);
        }
        match self.script.rng.below(4) {
            0 if self.script.may(FaultClass::Delay) => self.answer_late(node, side),
            1 => {
                let nth = self.script.spread(2, 16);
                (self.script).wait_for_node(node, sends("data"), nth, PATIENCE_MS);
                let target = *self.script.rng.pick(&[node, Target::Leader]);
                self.strike(&at_once, target);
            }
            _ => {
                (self.script).wait_for_node(node, sends("data"), 1, PATIENCE_MS);
                self.strike(&armed, node);
            }
        }
        let it = &mut *self.script;
        it.wait_for_node(node, sends("data"), 32, PATIENCE_MS);
        // The cluster then depends on what the node has received.
        isolate(self, Target::Node(nodes[1]));
    }

    /// Otherwise the node would get all that it has missed from the buffers of its connections.
    fn break_connections(&mut self, at_once: &[(FaultClass, Strike)], target: Target) {
        if !at_once.is_empty() {
            self.strike(at_once, target);
        } else if self.script.may(FaultClass::Reset) {
            self.script.push(Action::Reset { target });
        }
    }

    /// The others take many writes in each round trip, and may replace what is being sent.
    fn answer_late(&mut self, node: Target, side: Side) {
        let it = &mut *self.script;
        for _ in 0..it.rng.between(3, 8) {
            it.wait_for_node(node, sends("data"), 1, PATIENCE_MS);
            it.push(Action::Lose {
                from: side.clone(),
                to: None,
                kind: every_message(Handling::Hold),
                for_ms: PATIENCE_MS,
            });
            let (step, writes) = (it.last_id, it.rng.between(16, 48));
            it.wait_for(Milestone::Commits, writes, PATIENCE_MS / 3);
            it.push(Action::Mend { step });
        }
    }
}
