//! Draws a burst in which a node falls far behind, and meets faults while it catches up. A transfer of the
//! state takes only milliseconds, so other faults seldom hit one.

use crate::generate::Fault;
use crate::generate::script::{OUTAGE_MS_MAX, Script, apart, sends};
use crate::generate::strikes::{AT_A_FILE_OPERATION, AT_ONCE, BurstStrike, IN_AN_INSTALL, isolate};
use crate::model::plan::{Handling, MessageKind, Milestone};
use crate::model::{Action, Side, Target};

const WRITES_BEHIND_MAX: u64 = 256;
const PATIENCE_MS: u64 = 3000;

impl Script {
    pub(super) fn interrupt_catch_up(&mut self) {
        let mut nodes = self.some_nodes(u32::MAX);
        self.rng.shuffle(&mut nodes);
        let (node, side) = (Target::Node(nodes[0]), Side::Nodes(vec![nodes[0]]));
        let at_once = self.draw_strikes(&AT_ONCE);
        let armed = if self.one_in(2) {
            self.draw_strikes(&IN_AN_INSTALL)
        } else {
            self.draw_strikes(&AT_A_FILE_OPERATION)
        };
        // A hung disk leaves the node in the middle of its own work.
        let is_hung = self.may(Fault::SlowDisk) && self.one_in(4);
        if is_hung {
            self.hang(node, OUTAGE_MS_MAX);
        } else {
            self.push(apart(side.clone(), OUTAGE_MS_MAX));
        }
        let (step, writes) = (self.last_id, self.spread(32, WRITES_BEHIND_MAX));
        self.wait_for(Milestone::Commits, writes, 2 * PATIENCE_MS);
        self.push(Action::Mend { step });
        if !is_hung {
            self.break_connections(&at_once, node);
        }
        match self.rng.below(4) {
            0 if self.may(Fault::Messages) => self.answer_late(node, side),
            1 => {
                let nth = self.spread(2, 16);
                self.wait_for_node(node, sends("data"), nth, PATIENCE_MS);
                let target = *self.rng.pick(&[node, Target::Leader]);
                self.strike(&at_once, target);
            }
            _ => {
                self.wait_for_node(node, sends("data"), 1, PATIENCE_MS);
                self.strike(&armed, node);
            }
        }
        self.wait_for_node(node, sends("data"), 32, PATIENCE_MS);
        // The cluster then depends on what the node has received.
        isolate(self, Target::Node(nodes[1]));
    }

    /// Otherwise the node would get all that it has missed from the buffers of its connections.
    fn break_connections(&mut self, at_once: &[(Fault, BurstStrike)], target: Target) {
        if !at_once.is_empty() {
            self.strike(at_once, target);
        } else if self.may(Fault::Reset) {
            self.push(Action::Reset { target });
        }
    }

    /// The others take many writes in each round trip, and may replace what is being sent.
    fn answer_late(&mut self, node: Target, side: Side) {
        for _ in 0..self.rng.between(3, 8) {
            self.wait_for_node(node, sends("data"), 1, PATIENCE_MS);
            self.push(Action::Filter {
                from: side.clone(),
                to: None,
                kind: MessageKind::ANY,
                handling: Handling::Hold,
                for_ms: PATIENCE_MS,
            });
            let (step, writes) = (self.last_id, self.rng.between(16, 48));
            self.wait_for(Milestone::Commits, writes, PATIENCE_MS / 3);
            self.push(Action::Mend { step });
        }
    }
}
