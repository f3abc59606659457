//! The one runner behind [`Campaign`](crate::Campaign) and the command line: it runs seeds on
//! several threads, repeats some to check determinism, shrinks a failure and explains it.

mod explained;
pub mod page;
pub mod pool;
pub(crate) mod seeds;
mod smallest;

pub use self::explained::Explained;
pub use self::seeds::{Difference, SeedRun, fingerprint};

use std::sync::PoisonError;

use crate::mutants::MutantInfo;
use crate::plan::{FullPlan, NodeSetup, Plan};
use crate::protocol::Protocol;
use crate::report::RunReport;
use crate::run_options::{Detail, RunOptions};
use crate::search::states::{Reached, Sink, Watch};
use crate::watchdog::run_fresh;
use crate::{protocol, run, world};

/// Runs plans with the members of one protocol, and one seeded bug or none.
#[derive(Debug, Clone, Copy)]
pub struct Runner {
    /// `None`: the protocol of this program.
    protocol: Option<&'static Protocol>,
    node: NodeSetup,
    /// Within which a healthy majority of a user's members must answer.
    deadline_us: Option<u64>,
    is_engine: bool,
    mutant: Option<&'static MutantInfo>,
    jobs: usize,
    is_interrupted: fn() -> bool,
}

impl Runner {
    /// For the protocol of this program: the engine, unless [`run::set_protocol`] was called.
    pub fn new(mutant: Option<&'static MutantInfo>) -> Self {
        Runner {
            protocol: None,
            node: NodeSetup::default(),
            deadline_us: None,
            is_engine: protocol::custom().is_none(),
            mutant,
            jobs: 1,
            is_interrupted: || false,
        }
    }

    pub(crate) fn of(
        protocol: &'static Protocol,
        mutant: Option<&'static MutantInfo>,
        deadline_us: Option<u64>,
    ) -> Self {
        Runner {
            protocol: Some(protocol),
            deadline_us,
            is_engine: false,
            ..Runner::new(mutant)
        }
    }

    /// The number of threads. No result depends on it.
    pub fn jobs(mut self, jobs: usize) -> Self {
        self.jobs = jobs.max(1);
        self
    }

    /// No further run is started once this returns true.
    pub fn until(mut self, is_interrupted: fn() -> bool) -> Self {
        self.is_interrupted = is_interrupted;
        self
    }

    fn options(&self) -> RunOptions {
        RunOptions::with_mutant(self.mutant)
    }

    /// Takes over what `plan` has beyond its base. Each [`Plan`] is then run, shrunk and explained
    /// together with that.
    pub fn for_plan(mut self, plan: &FullPlan) -> Self {
        let FullPlan { base: _, node } = plan;
        self.node = *node;
        self
    }

    /// Keeps the nodes that its seeded bug has, also in a run without the bug.
    pub(crate) fn on_nodes_of_bug(mut self, scenario: &str) -> Self {
        self.node = self.node.for_run(scenario, self.mutant);
        self
    }

    /// The whole plan that this runner carries out for `base`.
    pub fn full_plan(&self, base: &Plan) -> FullPlan {
        let (base, node) = (base.clone(), self.node);
        FullPlan { base, node }
    }

    /// Carries out a plan on a thread of its own. `options` says which bug is seeded.
    pub fn run_with(&self, plan: &Plan, options: RunOptions) -> RunReport {
        let runner = *self;
        let run = move |plan: &Plan, options: &RunOptions| runner.run_here(plan, options);
        run_fresh(run, plan, options)
    }

    /// Also returns the abstract states that the run has reached.
    fn watched(&self, plan: &Plan) -> (RunReport, Reached) {
        let (runner, sink) = (*self, Sink::default());
        let own_sink = sink.clone();
        let run = move |plan: &Plan, options: &RunOptions| {
            Watch::request(own_sink);
            runner.run_here(plan, options)
        };
        let report = run_fresh(run, plan, self.options());
        let mut reached = sink.lock().unwrap_or_else(PoisonError::into_inner);
        (report, std::mem::take(&mut reached))
    }

    fn run_here(&self, plan: &Plan, options: &RunOptions) -> RunReport {
        match self.protocol {
            Some(protocol) => world::run_cluster(
                protocol,
                plan,
                options,
                self.deadline_us,
                NodeSetup::default(),
            ),
            None => run::run_with_nodes(plan, self.node, options),
        }
    }

    fn run(&self, plan: &Plan) -> RunReport {
        self.run_with(plan, self.options())
    }

    fn traced(&self, plan: &Plan, detail: Detail) -> RunReport {
        self.run_with(plan, self.options().traced(detail))
    }
}
