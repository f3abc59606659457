//! The simulator's entry point for the command line and the tests: runs one *plan* (settings and a
//! schedule of faults), and returns a report with the verdict.

use crate::member::Member;
use crate::plan::{NodeSetup, Plan};
use crate::protocol::Protocol;
use crate::report::RunReport;
pub use crate::run_options::{Detail, RunOptions, Safeguard};
pub use crate::scenario::{ENOUGH_SEEDS, SCENARIOS, Scenario, is_known};
pub use crate::watchdog::RUN_MAX as WATCHDOG;
use crate::{protocol, watchdog};

/// Makes this program test the members of another protocol instead of the engine. All names of
/// scenarios and planted bugs are then those of that protocol. Must be called before any of them is
/// used: see `afterimage::main_of`.
///
/// # Panics
///
/// If it is called twice.
pub fn set_protocol<M: Member>() {
    let is_first = protocol::CUSTOM.set(*Protocol::of::<M>()).is_ok();
    assert!(is_first, "a program is about one protocol");
}

/// Carries out `plan` on this thread. The run is reproducible only on a new thread, because std
/// seeds its hash maps once per thread: see [`run_fresh`].
pub fn run(plan: &Plan, options: &RunOptions) -> RunReport {
    run_with_nodes(plan, NodeSetup::default(), options)
}

pub(crate) fn run_with_nodes(plan: &Plan, node: NodeSetup, options: &RunOptions) -> RunReport {
    if let Some(custom) = protocol::custom() {
        crate::world::run_cluster(custom, plan, options, None, NodeSetup::default())
    } else if plan.is_for_a_store() {
        crate::single::run(plan, options)
    } else {
        crate::engine::run(plan, node, options)
    }
}

/// Carries out `plan` on a thread of its own.
pub fn run_fresh(plan: &Plan, options: RunOptions) -> RunReport {
    watchdog::run_fresh(run, plan, options)
}
