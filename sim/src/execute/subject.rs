//! What a runner tests, and how many runs it can afford for that.

use std::any::Any;
use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use serde_json::Value;

use super::Runner;
use crate::model::memory::TraceSink;
use crate::model::protocol::Protocol;
use crate::model::run::RunOptions;
use crate::model::story::{Account, Story};
use crate::model::{Plan, RunReport};

#[derive(Debug, Clone)]
pub(crate) enum Subject {
    /// The engine, or a user's protocol.
    Protocol(&'static Protocol),
    External(Arc<dyn ExternalSubject>),
}

/// Members that another crate implements, on a [`World`](super::world::World) of their own. They run
/// outside of this process, so a panic or a hang of their run is no verdict on them.

pub trait ExternalSubject: Any + Debug + Send + Sync + RefUnwindSafe {
    /// Carries out the plan on this thread. With a sink, the trace keeps only its latest events.
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> RunReport;
    fn budgets(&self) -> &'static Budgets;
    /// Whether a campaign repeats its run with this number to check for determinism.
    fn is_sample(&self, number: u64) -> bool;
    /// The runner that repeats a failed run of `runner`.
    fn repeating_failure(&self, runner: &Runner) -> Runner;
    /// `None` if the run has not failed, or has no trace.
    fn explain(&self, runner: &Runner, failed: &RunReport) -> Option<Account>;
    /// Adds to the two parts of the document that `docs/internals/events.md` describes.
    fn complete_document(
        &self,
        outcome: &RunReport,
        story: Option<&Story>,
        run: &mut Value,
        events: &mut Vec<Value>,
    );
}

/// The numbers of further runs that a failure gets. They are counts and not times, so that a report
/// is the same every time.
#[derive(Debug)]
pub struct Budgets {
    /// For shrinking the first failure of each kind in a campaign.
    pub shrink_first: u64,
    /// For shrinking each later failure of that kind.
    pub shrink_later: u64,
    /// For a command whose only job is to shrink.
    pub shrink_alone: u64,
    /// For finding a plan that meets the expectations of a seed file again.
    pub renew: u64,
    /// For shrinking that plan.
    pub shrink_renewed: u64,
    /// A cause is named only if the plan passes without its hazard with this many seeds.
    pub timings: u64,
    pub strategies: Strategies,
}

/// Which ways to make a plan smaller are worth their runs.
#[derive(Debug, Clone, Copy)]
pub enum Strategies {
    All,
    /// Only the ways that remove much at once, for runs that take seconds. The subject's own come first.
    Coarse(&'static [CoarseWay]),
}

/// The smaller plans that follow from a failed run.
pub type CoarseWay = fn(&RunReport) -> Vec<Plan>;

/// A run of a protocol takes milliseconds.
const OF_PROTOCOLS: Budgets = Budgets {
    shrink_first: 200,
    shrink_later: 40,
    shrink_alone: 2000,
    renew: 5000,
    shrink_renewed: 500,
    timings: 8,
    strategies: Strategies::All,
};

/// This many runs at the start of a campaign of a user's protocol are repeated.
const REPEATED_RUNS: u64 = 2;

impl Subject {
    pub fn budgets(&self) -> &'static Budgets {
        match self {
            Subject::Protocol(_) => &OF_PROTOCOLS,
            Subject::External(subject) => subject.budgets(),
        }
    }

    /// Whether a campaign repeats its run with this number to check for determinism.
    pub fn is_sample(&self, number: u64) -> bool {
        match self {
            Subject::Protocol(protocol) => protocol.is_foreign && number < REPEATED_RUNS,
            Subject::External(subject) => subject.is_sample(number),
        }
    }
}
