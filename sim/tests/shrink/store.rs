//! Tests the shrinker on real failures: generated plans, run on a store with a planted bug.

use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_engine_sim::mutants;
use afterimage_sim::mutants::MutantInfo;
use afterimage_sim::plan::Plan;
use afterimage_sim::report::RunReport;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::shrink::{Shrunk, StopReason};
use afterimage_sim::verdict::Verdict;

use super::shrunk;

/// The number of candidate plans that the shrinker may try.
const BUDGET: u64 = 2000;

fn run(plan: &Plan, mutant: &'static MutantInfo) -> RunReport {
    afterimage_engine_sim::single::run_store(plan, &RunOptions::with_mutant(Some(mutant)))
}

/// The run of the first seed that fails with this bug.
fn first_failure(mutant: &'static MutantInfo) -> RunReport {
    (1..200)
        .map(|seed| {
            let mut plan = plan_of_seed("store", seed, false).unwrap();
            plan.node = Default::default();
            run(&plan, mutant)
        })
        .find(|report| matches!(report.verdict, Verdict::Fail(_)))
        .unwrap_or_else(|| panic!("{} is not found", mutant.name))
}

fn smallest(mutant: &'static MutantInfo) -> Shrunk {
    shrunk(first_failure(mutant), BUDGET, |candidate| {
        run(candidate, mutant)
    })
}

/// Some bugs that can be planted without the feature `mutants`, and that show within a few seeds.
fn bugs() -> impl Iterator<Item = &'static MutantInfo> {
    let names = [
        "segment-name-not-synced",
        "snapshot-name-not-synced",
        "hard-state-not-synced",
        "ack-before-sync",
        "segment-renamed-before-sync",
    ];
    names
        .into_iter()
        .map(|name| mutants::find(name).expect(name))
}

#[test]
fn a_found_bug_shrinks_to_at_most_ten_steps_that_are_all_needed() {
    for mutant in bugs() {
        let verdict = first_failure(mutant).verdict;
        let smallest = smallest(mutant);
        let plan = &smallest.report.resolved;
        let name = mutant.name;
        assert_eq!(smallest.end, StopReason::Minimum, "{name}");
        assert_eq!(smallest.report.verdict, verdict, "{name}");
        assert!(plan.steps.len() <= 10, "{name}: {plan}");

        let again = run(&plan.to_string().parse().unwrap(), mutant);
        assert_eq!(again.verdict, verdict, "{name}: {plan}");
        assert_eq!(again.resolved.to_string(), plan.to_string(), "{name}");
        for at in 0..plan.steps.len() {
            let mut fewer = plan.clone();
            let step = fewer.steps.remove(at);
            let without = run(&fewer, mutant);
            assert_ne!(without.verdict, verdict, "{name} does not need {step}");
        }
    }
}

#[test]
fn shrinking_gives_the_same_result_every_time() {
    for mutant in bugs() {
        let (one, two) = (smallest(mutant), smallest(mutant));
        assert_eq!(one.tried, two.tried, "{}", mutant.name);
        assert_eq!(
            one.report.resolved.to_string(),
            two.report.resolved.to_string()
        );
        assert_eq!(one.report.digest, two.report.digest);
    }
}

#[test]
fn the_smallest_plan_tells_the_story() {
    let mutant = mutants::find("ack-before-sync").unwrap();
    let plan = smallest(mutant).report.resolved;
    let options = RunOptions::with_mutant(Some(mutant)).traced(Detail::Story);
    let trace = afterimage_engine_sim::single::run_store(&plan, &options)
        .trace
        .unwrap();
    insta::assert_snapshot!(format!("{plan}\n{trace}"));
}
