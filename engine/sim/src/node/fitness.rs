//! Watches the lent state machine, which may have to read its entries from a disk that hangs. While
//! no write waits, the node itself can't tell that it has stopped serving. The server then looks for
//! a successor that is ready; this host only steps down.

use afterimage_engine::Result;
use afterimage_engine::node::Node;
use afterimage_sim::plan::{Cluster, NodeSetup};

use super::machine::{SNAPSHOT_COMMANDS, TimedKv};

/// The server's default `machine_timeout`, in election timeouts.
const STUCK_TIMEOUTS: u64 = 2;

pub(super) struct Fitness {
    /// For how long the loan's present step has lasted.
    step_ticks: u64,
    step_ticks_max: u64,
}

impl Fitness {
    /// Like an operator, it raises the timeout above the longest step of a healthy member.
    pub fn new(cluster: &Cluster, setup: &NodeSetup) -> Self {
        let healthy_us = SNAPSHOT_COMMANDS * setup.apply_us + setup.lag_us_max;
        // Twice that, because the member's clock may run fast.
        let healthy_ticks = (2 * healthy_us).div_ceil(1000 * u64::from(cluster.tick_ms));
        Fitness {
            step_ticks: 0,
            step_ticks_max: STUCK_TIMEOUTS * u64::from(cluster.election_ticks) + healthy_ticks,
        }
    }

    pub fn step_begins(&mut self) {
        self.step_ticks = 0;
    }

    /// Called at each tick while the state machine is lent.
    pub fn tick(&mut self, node: &mut Node<TimedKv>) -> Result<()> {
        self.step_ticks += 1;
        // The engine hands over for a stalled log.
        if self.step_ticks > self.step_ticks_max
            && !node.is_disk_stalled()
            && node.membership().voters.len() > 1
            && node.is_leader()
        {
            node.step_down()?;
        }
        Ok(())
    }
}
