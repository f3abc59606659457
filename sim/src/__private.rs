//! What the command line needs from this crate. It is not part of the API.

pub use crate::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};
use crate::mutants::MutantInfo;
pub use crate::mutants::masked::why_masked;
use crate::plan::FullPlan;

/// The plan with the nodes that it has with `bug`, to be run without the bug. They differ from its
/// own only before version 3 of the text.
pub fn on_nodes_of(plan: &FullPlan, bug: &MutantInfo) -> FullPlan {
    let mut plan = plan.clone();
    plan.node = plan.node.for_run(&plan.base.scenario, Some(bug));
    plan
}
