//! Draws a burst in which the majority changes sides. Two majorities always share a node, the *pivot*, and
//! a cluster is safe only if that node tells the second what it has promised to the first. So the pivot
//! talks to one side at a time, and the faults hit it. Its peers then seldom cover up what it forgets.

use afterimage_host::NodeId;

use crate::generate::Fault;
use crate::generate::script::{IDS_PER_EPISODE, OUTAGE_MS_MAX, Script, sends};
use crate::generate::strikes::{AT_A_FILE_OPERATION, AT_ONCE, BurstStrike, WHILE_APART};
use crate::model::plan::{Handling, MessageKind, Milestone};
use crate::model::{Action, Side, Target};

const TURNS_MAX: u64 = 6;
/// Room for one more turn, the end of the burst and an operation.
const IDS_IN_RESERVE: u32 = 50;
const PATIENCE_MS: u64 = 5000;
/// Longer than a burst in which every wait times out.
const HOLD_MS: u64 = (TURNS_MAX + 1) * 3 * PATIENCE_MS;

impl Script {
    pub(super) fn turn_on_pivot(&mut self) {
        let mut nodes = self.some_nodes(u32::MAX);
        self.rng.shuffle(&mut nodes);
        let minority = (nodes.len() - 1) / 2;
        let (mut near, rest) = nodes.split_at(minority);
        let (mut far, pivots) = rest.split_at(minority);
        let pivot = Target::Node(pivots[0]);
        let is_about_votes = self.one_in(3);
        let at_once = self.draw_strikes(&AT_ONCE);
        let armed = self.draw_strikes(&AT_A_FILE_OPERATION);
        let between = [self.block(near, far), self.block(far, near)];
        let mut blocked = [self.block(pivots, far), self.block(far, pivots)];
        if is_about_votes && self.one_in(2) {
            // Both sides then ask for votes in the same term.
            self.strike(&at_once, Target::Leader);
        }
        for _ in 0..self.rng.between(2, TURNS_MAX) {
            if self.last_id % IDS_PER_EPISODE + IDS_IN_RESERVE > IDS_PER_EPISODE {
                break;
            }
            self.await_promise(pivot, is_about_votes);
            let mut is_struck = false;
            if !is_about_votes && !armed.is_empty() && !self.one_in(4) {
                is_struck = self.strike_disk(&armed, pivot);
            }
            if !is_struck && !self.one_in(3) {
                self.strike(&at_once, pivot);
            }
            let mut links = [(pivots, near), (near, pivots)];
            self.rng.shuffle(&mut links);
            let first = self.block(links[0].0, links[0].1);
            self.lag();
            let second = self.block(links[1].0, links[1].1);
            if self.one_in(2) {
                self.strike(&WHILE_APART, Target::Node(near[0]));
            }
            self.unblock(std::mem::replace(&mut blocked, [first, second]));
            (near, far) = (far, near);
        }
        self.wait_for(Milestone::Commits, 2, PATIENCE_MS);
        self.unblock(blocked);
        self.unblock(between);
    }

    /// Waits until the pivot has probably voted, or acknowledged a write.
    fn await_promise(&mut self, pivot: Target, is_about_votes: bool) {
        if is_about_votes && !self.one_in(4) {
            let nth = self.spread(2, 64);
            self.wait_for_node(pivot, sends("data"), nth, PATIENCE_MS);
        } else {
            let nth = *self.rng.pick(&[1, 1, 2, 4]);
            self.wait_for(Milestone::Commits, nth, PATIENCE_MS);
        }
    }

    /// Returns whether the turn ends with this fault. Otherwise the pivot first promises more.
    fn strike_disk(&mut self, among: &[(Fault, BurstStrike)], pivot: Target) -> bool {
        self.strike(among, pivot);
        let ends_turn = self.one_in(3);
        let within_ms = if ends_turn { PATIENCE_MS } else { 500 };
        self.wait_for_node(pivot, Milestone::Dies, 1, within_ms);
        if !ends_turn {
            self.await_promise(pivot, false);
        }
        ends_turn
    }

    /// Returns the step. Held messages reach a node that has moved on since.
    fn block(&mut self, from: &[NodeId], to: &[NodeId]) -> u32 {
        let is_held = self.may(Fault::Messages) && !self.one_in(4);
        // TCP doubles its timeout with each loss, so a longer outage would last into the final checks.
        let (handling, for_ms) = if is_held {
            (Handling::Hold, HOLD_MS)
        } else {
            (Handling::Lose, OUTAGE_MS_MAX)
        };
        let side = |nodes: &[NodeId]| {
            let mut nodes = nodes.to_vec();
            nodes.sort_unstable();
            Side::Nodes(nodes)
        };
        self.push(Action::Filter {
            from: side(from),
            to: Some(side(to)),
            kind: MessageKind::ANY,
            handling,
            for_ms,
        });
        self.last_id
    }

    fn unblock(&mut self, mut steps: [u32; 2]) {
        self.rng.shuffle(&mut steps);
        self.push(Action::Mend { step: steps[0] });
        self.lag();
        self.push(Action::Mend { step: steps[1] });
    }

    /// While a link works in one direction only, requests arrive without their answers.
    fn lag(&mut self) {
        self.at_ms += match self.rng.below(3) {
            0 => 0,
            1 => self.spread(4, 32),
            _ => self.spread(100, 400),
        };
    }
}
