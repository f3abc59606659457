//! Tests the seeds that the table of seeded bugs lists.

use afterimage_sim::__private::{Runner, plan_of_seed};
use afterimage_sim::mutants::catalogue;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;

/// Bugs that take long to find are left to `afterimage mutants`.
#[test]
fn each_bug_is_found_by_its_listed_seed() {
    let quick = catalogue().filter(|bug| (1..=40).contains(&bug.seeds));
    let missed: Vec<&str> = quick
        .filter(|bug| {
            let plan = plan_of_seed(bug.scenario, bug.seeds, false).unwrap();
            let options = RunOptions::with_mutant(Some(*bug));
            let runner = Runner::new(None);
            !matches!(runner.run_with(&plan, options).verdict, Verdict::Fail(_))
        })
        .map(|bug| bug.name)
        .collect();
    assert!(missed.is_empty(), "run `just renew` for {missed:?}");
}
