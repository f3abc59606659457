//! The engine's store against a plain list of entries.
//!
//! Random batches, truncations, snapshots and installs, whose tasks take their
//! steps in a random order; power cuts, kills and failing operations in any of
//! them; power cuts in the recovery, and in the recovery after that. The model
//! knows nothing of segments, files or events: only what was submitted, and
//! which tickets the store said were durable.

mod contents;
mod expect;
mod ops;
mod rig;

use proptest::collection::vec;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};

use ops::Op;
use rig::Rig;

/// Runs cases until one fails; what broke, and the shortest case that does.
fn run(cases: u32, shrink: u32) -> Result<(), String> {
    let config = Config {
        cases,
        max_shrink_iters: shrink,
        failure_persistence: None,
        ..Config::default()
    };
    // The same cases each time: a failure of the gate is one that can be repeated.
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(config, rng);
    let strategy = (ops::setup(), vec(ops::op(), 1..50));
    let result = runner.run(&strategy, |(setup, ops)| {
        let mut rig = Rig::new(setup.seed, setup.options());
        rig.run(&ops)
            .map_err(|what| TestCaseError::fail(format!("{what}\n{}", rig.story())))
    });
    match result {
        Ok(()) => Ok(()),
        Err(TestError::Fail(why, (setup, ops))) => Err(format!("{why}\n{setup:?}\n{}", list(&ops))),
        Err(TestError::Abort(why)) => Err(format!("aborted: {why}")),
    }
}

fn list(ops: &[Op]) -> String {
    ops.iter().map(|op| format!("{op:?}\n")).collect()
}

#[test]
fn the_store_does_what_a_list_would() {
    if let Err(why) = run(10_000, 2000) {
        panic!("{why}");
    }
}

#[cfg(feature = "mutants")]
mod planted {
    use afterimage_engine::rule::Rule;

    use super::*;

    /// Tests the model itself: with this rule of the engine broken, one of so many cases must fail.
    #[track_caller]
    fn check(rule: Rule, cases: u32) {
        let _broken = rule.broken();
        let found = run(cases, 0);
        assert!(found.is_err(), "{rule:?}: nothing seen in {cases} cases");
    }

    #[test]
    fn bugs_are_seen() {
        check(Rule::UnprovenRecordsAreWrittenAgain, 500);
        check(Rule::NothingIsAppendedAfterACut, 500);
        check(Rule::OnlyWhatIsCoveredIsCleaned, 500);
        check(Rule::InstallsKillOldSegments, 2000);
        check(Rule::SnapshotsNeverGoBack, 2000);
        check(Rule::FailedSyncsAreFinal, 2000);
        check(Rule::CleaningWaitsForTheSnapshot, 4000);
    }
}
