//! What is left of a failure, and what is said about it.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use afterimage_madsim::{Crash, DiskConfig, Error, Test, fs, step};

use crate::seeded_bugs::scenario;
use crate::service::Bug;
use crate::{Node, failure};

#[test]
fn the_lost_operation_is_marked_with_its_line_among_all_faults() {
    for (bug, call) in [
        (Bug::NoDirSync, "fs::rename("),
        (Bug::NoFileSync, "write_all("),
    ] {
        let mut source = include_str!("../service/mod.rs").lines();
        let line = source.position(|line| line.contains(call)).unwrap() + 1;
        let place = format!("service/mod.rs:{line}");
        let mut failures = 0;
        for seed in 0..10 {
            let test = Test::new()
                .disks(DiskConfig::faulty())
                .first_seed(seed)
                .seeds(1);
            let Err(Error::Failed(failure)) = test.try_run(|| scenario(Some(bug))) else {
                continue;
            };
            println!("{failure}");
            failures += 1;
            let shrunk = failure.shrunk.as_ref().unwrap();
            assert!(shrunk.is_minimal, "{failure}");
            let mut places = shrunk.causes.iter().flat_map(|cause| &cause.place);
            assert!(places.any(|it| it.contains(&place)), "{failure}");
        }
        assert!(failures >= 5);
    }
}

#[test]
fn steps_of_the_test_are_shrunk_with_the_losses() {
    let line = AtomicU32::new(0);
    let failure = failure(Test::new().try_run(|| async {
        let (node, mut is_written) = (Node::new(), false);
        for n in 0..30 {
            if step("put", n) {
                line.store(line!() + 1, SeqCst);
                let put = async move { fs::write(n.to_string(), "").await };
                node.run(put).await.unwrap();
                is_written |= n == 17;
                // The operation is then one of an earlier process.
                node.disk.kill(Crash::Process);
                node.restart();
                node.run(fs::try_exists("other")).await.unwrap();
            }
            if n % 10 == 9 && step("kill", "") {
                node.kill();
                node.restart();
            }
        }
        assert_eq!(node.disk.files().contains_key("17"), is_written);
    }));
    let shrunk = failure.shrunk.as_ref().unwrap();
    let steps = shrunk
        .events
        .iter()
        .filter_map(|line| line.split_once("test    "));
    let steps: Vec<_> = steps.map(|(_, step)| step).collect();
    assert!(steps.contains(&"put 17") && steps.len() <= 3, "{failure}");
    let [cause] = &shrunk.causes[..] else {
        panic!("{failure}")
    };
    assert!(cause.lost.ends_with("create        17"), "{failure}");
    let place = format!("shrinking.rs:{}", line.into_inner());
    assert!(cause.place.as_ref().unwrap().contains(&place), "{failure}");
}

#[test]
fn shrinking_does_not_slip_to_another_failure() {
    let failure = failure(Test::new().try_run(|| async {
        let taken: Vec<u32> = (0..20).filter(|n| step("n", n)).collect();
        let has_both = taken.contains(&3) && taken.contains(&11);
        panic!("{} {taken:?}", if has_both { "both" } else { "other" });
    }));
    let shrunk = failure.shrunk.unwrap();
    assert!(shrunk.message.ends_with("both [3, 11]"), "{shrunk:?}");
    assert_eq!((shrunk.faults_before, shrunk.faults), (20, 2));
}

#[test]
fn a_loss_is_no_cause_if_the_run_fails_without_it_too() {
    let mut with_loss = 0;
    for seed in 0..10 {
        let failure = failure(Test::new().first_seed(seed).try_run(|| async {
            let node = Node::new();
            node.run(fs::write("file", "")).await.unwrap();
            node.kill();
            assert!(node.disk.files().contains_key("file"));
            panic!("anyway");
        }));
        with_loss += failure.stats.lost_changes;
        assert_eq!(failure.shrunk.unwrap().causes, []);
    }
    assert!(with_loss > 0);
}

#[test]
fn a_failure_that_does_not_repeat_is_reported_as_such() {
    for (shrink_runs, is_flaky) in [(0, false), (10, true)] {
        let runs = AtomicU32::new(0);
        let body = || async { assert!(runs.fetch_add(1, SeqCst) > 0) };
        let failure = failure(Test::new().shrink_runs(shrink_runs).try_run(body));
        assert_eq!((failure.is_flaky, failure.shrunk), (is_flaky, None));
        assert_eq!(runs.into_inner() > 1, is_flaky);
    }
}
