//! A model-based test: the engine's store must behave like a plain list of entries.
//!
//! `ops.rs` draws batches, truncations, snapshots and installs, the order in which the store's
//! tasks run, and faults: kills, failing operations, and power cuts, also during recovery. `rig.rs`
//! runs them and compares the store with the model (`expect.rs`). The model knows only which
//! batches were submitted, and which of them the store reported as durable.

mod contents;
mod expect;
mod ops;
mod rig;

use proptest::collection::vec;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};

use ops::Op;
use rig::Rig;

/// Runs random cases until one fails. The error has the mismatch and the shrunk case.
fn run(cases: u32, max_shrink_iters: u32) -> Result<(), String> {
    let config = Config {
        cases,
        max_shrink_iters,
        failure_persistence: None,
        ..Config::default()
    };
    // The same cases each time, so that a failure in CI can be reproduced.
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

mod planted {
    use afterimage_engine::rule::Rule;

    use super::*;

    /// Tests the test: with this rule of the engine turned off, it must fail within `cases` cases.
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
