//! What the command line needs from this crate. It is not part of the API.

pub use crate::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};
use crate::mutants::MutantInfo;

/// What to run in place of `bug`, to get its nodes without the bug. `None`: those are the default.
pub fn without_bug(bug: &MutantInfo) -> Option<&'static MutantInfo> {
    let is_engine = crate::protocol::custom().is_none();
    bug.nodes().without_bug().filter(|_| is_engine)
}
