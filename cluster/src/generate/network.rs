//! The episodes that cut, delay or reset connections.

use afterimage_sim::generate::script::OUTAGE_MS_MAX;
use afterimage_sim::plan::{Action, Handling, MessageKind, Milestone, Side, Target};

use super::episodes::Episodes;

impl Episodes {
    /// The clients still reach the leader, while the others may replace it.
    pub(super) fn isolate_leader(&mut self) -> u64 {
        self.wait_for(Milestone::Commits, 1, 1000);
        let side = if self.one_in(5) {
            Side::LeaderMinority
        } else {
            Side::Leader
        };
        let low_ms = *self.rng.pick(&[400, 3000]);
        let for_ms = self.spread(low_ms, OUTAGE_MS_MAX);
        self.partition(side, for_ms, 0)
    }

    pub(super) fn split(&mut self) -> u64 {
        let nodes = self.cluster.nodes();
        let count = self.rng.between(1, (nodes / 2).into()) as u32;
        let side = match self.rng.below(4) {
            0 if nodes > 2 => Side::Bridge(self.some_nodes(1)[0]),
            1 if nodes > 3 => Side::Ring,
            _ => Side::Nodes(self.some_nodes(count)),
        };
        let for_ms = self.spread(400, OUTAGE_MS_MAX);
        let flap_ms = if self.one_in(4) { for_ms / 5 } else { 0 };
        self.partition(side, for_ms, flap_ms)
    }

    pub(super) fn hold(&mut self) -> u64 {
        let (from, to) = match self.rng.below(3) {
            0 => (Side::Leader, None),
            1 => (Side::Nodes(self.some_nodes(1)), None),
            _ => (Side::Nodes(self.some_nodes(u32::MAX)), Some(Side::Leader)),
        };
        let for_ms = self.spread(200, 8000);
        self.push(Action::Filter {
            from,
            to,
            kind: MessageKind::ANY,
            handling: Handling::Hold,
            for_ms,
        });
        for_ms
    }

    /// A request that has lost its connection may be repeated, and take effect twice.
    pub(super) fn reset(&mut self) -> u64 {
        for _ in 0..self.rng.between(1, 3) {
            self.wait_for(Milestone::Receives(MessageKind::new("request")), 1, 1000);
            self.at_ms += self.rng.below(3);
            let target = if self.one_in(3) {
                self.target()
            } else {
                Target::Any
            };
            self.push(Action::Reset { target });
            self.at_ms += self.spread(20, 300);
        }
        0
    }
}
