//! Linux AIO has the kernel's results, and its requests overtake each other as the seed chooses.

use std::collections::BTreeSet;
use std::path::Path;

use afterimage_disk::disk::{FailTrigger, FaultKind};
use afterimage_prerequisites::require;

use crate::support::{Node, assert_as_on_linux, compiled, ext4, program};

fn after(binary: &Path, case: &str, seed: u64) -> Node {
    let mut node = Node::new(1, seed);
    node.output(&program(binary, &["/data", case]));
    node
}

#[test]
fn requests_have_the_results_of_the_real_kernel() {
    require!(ext4());
    assert_as_on_linux(&require!(compiled("aio")), "arguments");
}

#[test]
fn the_seed_chooses_the_order_of_effects_and_of_completions() {
    let binary = require!(compiled("aio"));
    let runs = Vec::from_iter((0..12).map(|seed| after(&binary, "race", seed)));
    let distinct =
        |line: usize| BTreeSet::from_iter(runs.iter().map(|node| &node.stdout[line])).len();
    assert!(distinct(0) > 4 && distinct(1) > 2);
    let completes_winner_last = |node: &Node| node.stdout[0].ends_with(&node.stdout[1]);
    assert!(!runs.iter().all(completes_winner_last));
    assert_eq!(
        after(&binary, "race", 0).machine.digest(),
        runs[0].machine.digest()
    );
}

#[test]
fn a_sync_covers_only_the_writes_that_have_completed_before_it() {
    let binary = require!(compiled("aio"));
    for (case, seeds, expected) in [
        ("unsynced", 2, &[false][..]),
        ("synced_by_flag", 4, &[true]),
        ("synced_after_completion", 4, &[true]),
        ("synced_too_early", 16, &[false, true]),
    ] {
        let is_durable = |seed| after(&binary, case, seed).disk.durable_files()["file"][0] == b'a';
        let outcomes = BTreeSet::from_iter((0..seeds).map(is_durable));
        assert_eq!(Vec::from_iter(outcomes), expected, "{case}");
    }
}

#[test]
fn a_write_in_flight_outlives_its_process() {
    let node = after(&require!(compiled("aio")), "abandoned", 1);
    assert_eq!(node.disk.cached_files()["file"][0], b'a');
}

#[test]
fn a_fault_comes_as_a_completion() {
    let failed = program(&require!(compiled("aio")), &["/data", "failed"]);
    for operation in ["write", "sync"] {
        let mut node = Node::new(1, 1);
        node.disk.arm_fail(FailTrigger {
            pattern: operation.parse().unwrap(),
            nth: 2,
            fault: FaultKind::Eio,
        });
        node.output(&failed);
    }
}
