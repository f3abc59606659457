#![doc = include_str!("../README.md")]

// For `check/testing.rs`, which is a file of that crate.
#[cfg(test)]
extern crate afterimage_sim as simulator;

mod check;
mod cluster;
pub mod contents;
mod coverage;
pub mod driver;
pub mod explore;
pub mod generate;
mod insight;
mod limits;
pub mod mutants;
pub mod named;
mod node;
pub mod scenario;
pub mod single;

use std::sync::Arc;

use afterimage_engine::node::NodeBuilder;
use afterimage_sim::execute::{Runner, Subject};
use afterimage_sim::generate::{SEARCH, Scenario, UnknownScenario, Vocabulary};
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::{NodeSetup, Plan};
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{RunOptions, TraceSink};

// A plan without these keys must run the node of the server.
const _: () = assert!(
    NodeSetup::SNAPSHOT_BYTES == NodeBuilder::SNAPSHOT_BYTES
        && NodeSetup::BACKLOG_MAX == NodeBuilder::BACKLOG_MAX
);

/// A cluster of the engine's nodes, or one of its stores, as the plan says.
#[derive(Debug, Clone, Copy)]
pub struct EngineSubject;

/// Runs plans on the engine, with this seeded bug or none.
pub fn runner(mutant: Option<&'static MutantInfo>) -> Runner {
    Runner::new(Arc::new(EngineSubject), mutant)
}

impl Subject for EngineSubject {
    fn run(
        &self,
        runner: &Runner,
        plan: &Plan,
        options: &RunOptions,
        sink: Option<&TraceSink>,
    ) -> RunReport {
        if plan.is_for_a_store() {
            return single::run_store(plan, options);
        }
        assert!(plan.cluster_file.is_none(), "the plan needs its cluster");
        cluster::run_cluster(runner, plan, options, sink)
    }

    fn scenarios(&self) -> Vec<Scenario> {
        scenario::SCENARIOS.clone()
    }

    fn plan_of_seed(
        &self,
        scenario: &str,
        seed: u64,
        unbounded: bool,
    ) -> Result<Plan, UnknownScenario> {
        generate::plan_of_seed(scenario, seed, unbounded)
    }

    fn vocabulary(&self, scenario: &str, unbounded: bool) -> Option<Vocabulary> {
        (scenario == SEARCH).then(|| generate::vocabulary(unbounded))
    }

    fn seeded_bugs(&self) -> &'static [MutantInfo] {
        mutants::SEEDED_BUGS
    }
}

#[cfg(test)]
mod tests {
    use afterimage_sim::execute::{report_progress, reported_progress};

    use super::*;

    #[test]
    fn clusters_and_stores_report_their_progress() {
        for text in ["raft-3\ncluster duration_ms=600", "store\ns1 sync"] {
            report_progress(0);
            let plan = format!("plan 4\nscenario {text}").parse().unwrap();
            runner(None).run_here(&plan, &RunOptions::default());
            assert!(reported_progress() > 0);
        }
    }
}
