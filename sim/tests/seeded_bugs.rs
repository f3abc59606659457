//! Tests the seeds that the table of seeded bugs lists.

use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_engine_sim::mutants::SEEDED_BUGS;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;

/// Bugs that take long to find are left to `afterimage mutants`.
#[test]
fn each_bug_is_found_by_its_listed_seed() {
    let quick = SEEDED_BUGS
        .iter()
        .filter(|bug| (1..=40).contains(&bug.seeds));
    let missed: Vec<&str> = quick
        .filter(|bug| {
            let plan = plan_of_seed(bug.scenario, bug.seeds, false).unwrap();
            let options = RunOptions::with_mutant(Some(*bug));
            let runner = afterimage_engine_sim::runner(None);
            !afterimage_engine_sim::runner(None).is_caught(bug, &runner.run_with(&plan, options))
        })
        .map(|bug| bug.name)
        .collect();
    assert!(missed.is_empty(), "run `just renew` for {missed:?}");
}

#[test]
fn a_failure_is_no_catch_with_another_rule_or_without_the_bug() {
    let bug = |name| afterimage_engine_sim::mutants::find(name).unwrap();
    let unsynced = bug("hard-state-not-synced");
    let plan = plan_of_seed(unsynced.scenario, unsynced.seeds, false).unwrap();
    let mut run = afterimage_engine_sim::runner(None)
        .run_with(&plan, RunOptions::with_mutant(Some(unsynced)));
    assert!(afterimage_engine_sim::runner(None).is_caught(unsynced, &run));
    assert!(!afterimage_engine_sim::runner(None).is_caught(bug("identity-reused"), &run));
    // No cluster converges in a millisecond.
    run.resolved = "plan 4\nscenario raft-3\ncluster duration_ms=10 converge_ms=1"
        .parse()
        .unwrap();
    let control =
        afterimage_engine_sim::runner(None).run_with(&run.resolved, RunOptions::default());
    assert!(matches!(control.verdict, Verdict::Fail(_)));
    assert!(!afterimage_engine_sim::runner(None).is_caught(unsynced, &run));
}
