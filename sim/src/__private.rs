//! What the command line needs from this crate. It is not part of the API.

use std::ops::ControlFlow;
use std::time::Duration;

pub use crate::idle_steps::{IdleStep, idle_steps, is_hand_written, require_effects};
use crate::mutants::MutantInfo;
pub use crate::mutants::masked::why_masked;
use crate::plan::{FullPlan, Plan, seed_file};
pub use crate::runner::seeds::Source;
use crate::runner::{Difference, Runner, SeedRun};
pub use crate::scenario::SHARES;
pub use crate::search::{CorpusError, Progress as SearchProgress, SEARCH, Search, near};

/// The plan with the nodes that it has with `bug`, to be run without the bug. They differ from its
/// own only before version 3 of the text.
pub fn on_nodes_of(plan: &FullPlan, bug: &MutantInfo) -> FullPlan {
    let mut plan = plan.clone();
    plan.node = plan.node.for_run(&plan.base.scenario, Some(bug));
    plan
}

/// The text of a seed file with another plan.
pub fn with_plan(text: &str, plan: &FullPlan) -> Result<String, String> {
    seed_file::with_plan(text, plan).map_err(|error| error.to_string())
}

/// Like [`Runner::campaign_of_full_plans`], but a plan may come from one of the `searches`.
pub fn campaign_with_searches<'a, E: Send>(
    runner: &Runner,
    searches: &[&'a Search],
    runs: Option<u64>,
    time: Option<Duration>,
    source_of: impl Fn(u64) -> Result<(&'static str, Source<'a>), E> + Sync,
    repeat: impl Fn(&Plan, &SeedRun) -> Result<Option<Difference>, E> + Sync,
    take: impl FnMut(SeedRun) -> Result<ControlFlow<()>, E>,
) -> Result<(), E> {
    runner.campaign_with_searches(searches, runs, time, source_of, repeat, take)
}
