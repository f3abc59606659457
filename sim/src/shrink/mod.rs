//! Reduces a failing plan to a locally minimal one that breaks the same invariant (delta debugging:
//! Zeller and Hildebrandt, TSE 2002).
//!
//! A `Way` is one strategy, such as deleting steps, and proposes *candidate* plans. A candidate
//! that still fails, and is smaller by `Size`, replaces the plan. The strategies take turns until
//! none of them finds a smaller plan. `Size` compares the number of steps first, then of nodes,
//! then of changed settings, and last a sum of the plan's numbers.
//!
//! The caller decides how a plan is run, and what counts as the same failure: see [`shrink`].
//! The result depends only on the plan and on the caller's answers.

pub(crate) mod candidate;
mod details;
mod fates;
mod log;
mod members;
pub(crate) mod reduce;
mod settings;
mod size;
mod smallest;
mod steps;
mod time;

#[cfg(test)]
mod tests;

pub use self::candidate::edited;
pub use self::reduce::{Shrunk, Tried, shrink};

/// Why the search ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// A local minimum: a last round tried everything again, and no single part can be left out.
    Minimum,
    /// The allowed number of candidates was tried.
    Budget,
    Stopped,
}
