//! The open form of a plan. [`Plan`] is released and exhaustive, so what plans have gained since
//! then is in [`FullPlan`], of which a `Plan` is a view.

use super::Plan;
use super::fields::{Line, Visit};
use super::words::HOUR_MS;

/// All that a plan's text can say. Give it to [`Runner::for_plan`](crate::runner::Runner::for_plan).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FullPlan {
    /// All but the section `node`.
    pub base: Plan,
    pub node: NodeSetup,
}

impl From<Plan> for FullPlan {
    fn from(base: Plan) -> Self {
        let node = NodeSetup::default();
        FullPlan { base, node }
    }
}

/// The section `node`: the settings of the engine's `NodeBuilder`, and of its state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeSetup {
    /// The nodes lack `keep_serving`, `follow_space` and `repair_itself`, and need not serve during
    /// the faults.
    pub plain: bool,
    /// For `follow_space`.
    pub snapshot_bytes: u64,
    /// Unless it is 0, the state machine runs beside the node, as in the server, with this backlog.
    pub backlog_max: u64,
    /// The time that the state machine takes for a command.
    pub apply_us: u64,
    /// The commands are padded with zeros, which look like unwritten space.
    pub zeros: bool,
}

impl Default for NodeSetup {
    fn default() -> Self {
        NodeSetup {
            plain: false,
            snapshot_bytes: 256 << 20,
            backlog_max: 0,
            apply_us: 0,
            zeros: false,
        }
    }
}

impl Line for NodeSetup {
    fn visit(&mut self, v: &mut impl Visit) {
        v.flag("plain", &mut self.plain);
        v.number("snapshot_bytes", &mut self.snapshot_bytes, 1..=1 << 40);
        v.number("backlog_max", &mut self.backlog_max, 0..=1 << 30);
        v.number("apply_us", &mut self.apply_us, 0..=1000 * HOUR_MS);
        v.flag("zeros", &mut self.zeros);
    }
}
