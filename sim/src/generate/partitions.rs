//! Adds random network partitions to a plan. `faults.rs` chooses the time `at_ms`, and calls the
//! method for the kind of partition. A `Side` says which members are cut off from the rest.

use afterimage_host::NodeId;

use super::generator::FaultGenerator;
use super::ratio;
use crate::model::{Action, Side};

impl FaultGenerator {
    pub fn partition(&mut self, at_ms: u64) {
        let side = match self.rng.below(5) {
            0 | 1 => Side::Leader,
            2 => Side::LeaderMinority,
            _ => self.random_side(),
        };
        let one_way = self.rng.chance(ratio(1, 4));
        let for_ms = if self.rng.chance(ratio(1, 4)) {
            self.rng.between(3000, 6000)
        } else {
            self.rng.between(200, 2500)
        };
        self.cut_off(at_ms, side, one_way, for_ms);
    }

    /// Ring: each member hears only its neighbours. Bridge: only one member hears both halves.
    pub(super) fn ring_or_bridge(&mut self, at_ms: u64) {
        let side = match self.rng.below(2) {
            0 => Side::Ring,
            _ => Side::Bridge(NodeId(self.rng.between(1, self.nodes))),
        };
        let (one_way, for_ms) = (false, self.rng.between(500, 4000));
        self.cut_off(at_ms, side, one_way, for_ms);
    }

    /// A partition that comes and goes. It changes about as often as members hold elections, so
    /// that elections fail.
    pub(super) fn flap(&mut self, at_ms: u64) {
        let side = match self.rng.below(4) {
            0 => Side::Leader,
            1 => Side::Ring,
            _ => self.random_side(),
        };
        let action = Action::Partition {
            one_way: side != Side::Ring && self.rng.chance(ratio(1, 3)),
            for_ms: self.rng.between(1000, 5000),
            flap_ms: self.rng.between(20, 600),
            side,
        };
        self.push(at_ms, action);
    }

    /// Adds a partition that lasts without a break.
    pub fn cut_off(&mut self, at_ms: u64, side: Side, one_way: bool, for_ms: u64) {
        let action = Action::Partition {
            side,
            one_way,
            for_ms,
            flap_ms: 0,
        };
        self.push(at_ms, action);
    }

    /// Some of the members, but not all.
    pub(super) fn random_side(&mut self) -> Side {
        let mut nodes: Vec<NodeId> = (1..=self.nodes).map(NodeId).collect();
        self.rng.shuffle(&mut nodes);
        nodes.truncate(self.rng.between(1, self.nodes - 1) as usize);
        nodes.sort_unstable();
        Side::Nodes(nodes)
    }
}
