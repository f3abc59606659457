//! The released functions that carry out one plan.

use super::plan::Plan;
use super::report::RunReport;
use crate::execute::Runner;
use crate::model::member::Member;
use crate::model::protocol::Protocol;
use crate::model::run_options::RunOptions;

/// Carries out `plan` on this thread. The run is reproducible only on a new thread, because std
/// seeds its hash maps once per thread: see [`run_fresh`].
pub fn run(plan: &Plan, options: &RunOptions) -> RunReport {
    let runner = Runner::new(None);
    runner.run_here(&plan.clone().into(), options).into()
}

/// Carries out `plan` on a thread of its own.
pub fn run_fresh(plan: &Plan, options: RunOptions) -> RunReport {
    let runner = Runner::new(None);
    runner.run_with(&plan.clone().into(), options).into()
}

/// Carries out a plan for one store.
pub fn run_store(plan: &Plan, options: &RunOptions) -> RunReport {
    crate::execute::single::run_store(&plan.clone().into(), options).into()
}

/// Carries out `plan` with members of this kind, on this thread.
pub fn run_members<M: Member>(plan: &Plan, options: &RunOptions) -> RunReport {
    let runner = Runner::of(Protocol::of::<M>(), None, None);
    runner.run_here(&plan.clone().into(), options).into()
}
