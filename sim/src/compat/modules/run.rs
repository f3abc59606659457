//! The simulator's entry point for the command line and the tests: runs one *plan* (settings and a
//! schedule of faults), and returns a report with the verdict.

pub use crate::campaign::scenario::{ENOUGH_SEEDS, SCENARIOS, Scenario, is_known};
pub use crate::compat::run::{run, run_fresh};
pub use crate::execute::watchdog::RUN_MAX as WATCHDOG;
use crate::model::member::Member;
use crate::model::protocol;
use crate::model::protocol::Protocol;
pub use crate::model::run_options::{Detail, RunOptions, Safeguard};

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
