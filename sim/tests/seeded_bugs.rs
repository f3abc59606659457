//! Tests the seeds that the table of seeded bugs lists.

use afterimage_sim::execute::{Runner, is_caught};
use afterimage_sim::generate::plan_of_seed;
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
            !is_caught(bug, &runner.run_with(&plan, options))
        })
        .map(|bug| bug.name)
        .collect();
    assert!(missed.is_empty(), "run `just renew` for {missed:?}");
}

#[test]
fn a_failure_is_no_catch_with_another_rule_or_without_the_bug() {
    let bug = |name| afterimage_sim::mutants::find(name).unwrap();
    let unsynced = bug("hard-state-not-synced");
    let plan = plan_of_seed(unsynced.scenario, unsynced.seeds, false).unwrap();
    let mut run = Runner::new(None).run_with(&plan, RunOptions::with_mutant(Some(unsynced)));
    assert!(is_caught(unsynced, &run));
    assert!(!is_caught(bug("identity-reused"), &run));
    // No cluster converges in a millisecond.
    run.resolved = "plan 4\nscenario raft-3\ncluster duration_ms=10 converge_ms=1"
        .parse()
        .unwrap();
    let control = Runner::new(None).run_with(&run.resolved, RunOptions::default());
    assert!(matches!(control.verdict, Verdict::Fail(_)));
    assert!(!is_caught(unsynced, &run));
}
