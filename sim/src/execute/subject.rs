//! What a runner tests, and how many runs it can afford for that.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;

use serde_json::Value;

use super::Runner;
use crate::generate::{Scenario, UnknownScenario, Vocabulary};
use crate::model::memory::TraceSink;
use crate::model::mutants::MutantInfo;
use crate::model::run::RunOptions;
use crate::model::story::{Account, Story};
use crate::model::{Plan, RunReport};

/// What a [`Runner`] tests: a [user's protocol](super::protocol::UserProtocol), or members that another
/// crate implements. Only [`Subject::run`] is required.
#[allow(unused_variables, reason = "the names document the arguments")]
pub trait Subject: Debug + Send + Sync + RefUnwindSafe + 'static {
    /// Carries out the plan on this thread. With a sink, the trace keeps only its latest events.
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> RunReport;

    /// Whether its members run outside of this process. A panic or a hang of the run is then no verdict
    /// on them, a signal ends the run, and the subject [explains](Subject::explain) its failures itself.
    fn is_external(&self) -> bool {
        false
    }

    /// If not, the thread of a run can't change real files.
    fn allows_real_io(&self) -> bool {
        true
    }

    /// What reports must say is not tested.
    fn untested(&self) -> Option<&'static str> {
        None
    }

    fn budgets(&self) -> &'static Budgets {
        &OF_PROTOCOLS
    }

    /// Whether a campaign repeats its run with this number to check for determinism.
    fn is_sample(&self, number: u64) -> bool {
        false
    }

    /// The runner that repeats a failed run of `runner`.
    fn repeating_failure(&self, runner: &Runner) -> Runner {
        runner.clone()
    }

    /// `None` if the run has not failed, or has no trace.
    fn explain(&self, runner: &Runner, failed: &RunReport) -> Option<Account> {
        None
    }

    /// Adds to the two parts of the document that `docs/internals/events.md` describes.
    fn complete_document(
        &self,
        report: &RunReport,
        story: Option<&Story>,
        run: &mut Value,
        events: &mut Vec<Value>,
    ) {
    }

    /// The name of a user's protocol, for [`Plan::read`].
    fn protocol_name(&self) -> Option<&'static str> {
        None
    }

    /// The scenarios that can be run by name. The first replays a seed if none is named.
    fn scenarios(&self) -> Vec<Scenario> {
        Vec::new()
    }

    /// Whether it can run a plan that names this scenario.
    fn runs_plans_of(&self, scenario: &str) -> bool {
        self.scenarios().iter().any(|known| known.name == scenario)
    }

    /// The plan of `seed`, which has at least one step. With `unbounded`, any number of disks may go
    /// bad, and only safety is tested.
    fn plan_of_seed(
        &self,
        scenario: &str,
        seed: u64,
        unbounded: bool,
    ) -> Result<Plan, UnknownScenario> {
        Err(UnknownScenario {
            name: scenario.to_owned(),
            known: "none".to_owned(),
        })
    }

    /// What the plans of this scenario may contain, if it is a search.
    fn vocabulary(&self, scenario: &str, unbounded: bool) -> Option<Vocabulary> {
        None
    }

    fn seeded_bugs(&self) -> &'static [MutantInfo] {
        &[]
    }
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
