//! Adds the engine's checkers to the runs that the simulator's tests write down by hand.

#[path = "../../../../sim/src/check/testing.rs"]
mod stream;

use afterimage_engine::NodeId;
use afterimage_sim::check::Checkers;

pub use self::stream::*;
use super::repair::RepairCheck;
use super::{EngineCheckers, EngineFact};

impl Stream {
    /// Like [`Stream::observed`], with the checkers of snapshots and hints.
    #[track_caller]
    pub fn observed_by_engine(&self) -> Observed {
        let own = EngineCheckers {
            snapshot_state: Some(Box::default()),
            ..EngineCheckers::default()
        };
        Observed(self.observed().0.with_further(own))
    }
}

impl Observed {
    /// Three members that repair themselves.
    pub fn repairing() -> Self {
        Observed::repairing_among(&[1, 2, 3])
    }

    pub fn repairing_among(voters: &[u64]) -> Self {
        let checkers: Checkers = EngineCheckers::of_a_cluster(/* timeout_ticks */ 0, false);
        Observed(checkers).then(|_| founded(voters))
    }

    pub fn learns(&self, node: u64, fact: EngineFact) -> Self {
        let mut next = self.clone();
        EngineCheckers::tell(&mut next.0, NodeId(node), fact, 0);
        next
    }

    pub fn repair(&self) -> &RepairCheck {
        self.0.further::<EngineCheckers>().repair()
    }
}
