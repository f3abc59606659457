//! Each boot has its own clocks and IDs, and waits follow the clock that they name.

use std::collections::BTreeSet;

use afterimage_prerequisites::require;

use crate::descriptors::real;
use crate::support::{Node, compiled, program};

#[test]
fn a_power_cut_begins_a_new_boot_and_a_kill_does_not() {
    let identity = program(&require!(compiled("clocks")), &["identity"]);
    let number = |line: &String| line.parse::<u64>().unwrap();
    let mut uptimes = BTreeSet::new();
    let mut repeats = BTreeSet::new();
    for seed in 0..10 {
        let mut node = Node::new(1, seed);
        let first = node.output(&identity);
        uptimes.insert(first[0].clone());
        uptimes.insert(Node::new(2, seed).output(&identity)[0].clone());

        node.now_us += 500_000_000;
        let restarted = node.output(&identity);
        assert!((500..=501).contains(&(number(&restarted[0]) - number(&first[0]))));
        assert_eq!(restarted[1], first[1]);
        // The program's child had the next ID.
        assert!(number(&restarted[2]) > number(&first[2]) + 1);

        node.machine.cut_power(node.now_us).unwrap();
        node.now_us += 500_000_000;
        let rebooted = node.output(&identity);
        assert!(number(&rebooted[0]) <= 60);
        assert_ne!(rebooted[1], first[1]);
        repeats.insert(rebooted[2] == restarted[2]);
    }
    assert_eq!((uptimes.len(), repeats.len()), (20, 2));
}

#[test]
fn a_jump_of_the_wall_clock_moves_only_the_waits_for_a_date() {
    let executable = require!(compiled("clocks"));
    let after_jump = |way, clock, jump_s: i64| {
        let mut node = Node::new(1, 1);
        node.start(&program(&executable, &[way, clock])).unwrap();
        node.run_until_ms(10_000);
        node.clock_ahead_ms = jump_s * 1000;
        node.step(node.now_us).unwrap();
        node.run_until_ms(1_000_000);
        node.stdout
    };
    for (jump_s, waited_s) in [(30, "70"), (-30, "130"), (500, "10")] {
        for way in ["sleep", "futex", "timer"] {
            assert_eq!(after_jump(way, "wall", jump_s), [waited_s], "{way}");
            assert_eq!(after_jump(way, "monotonic", jump_s), ["100"], "{way}");
        }
    }
    for way in ["relative-sleep", "relative-timer"] {
        assert_eq!(after_jump(way, "wall", 30), ["100"], "{way}");
    }
    let cancelled = after_jump("cancelled-timer", "wall", 30);
    assert_eq!(cancelled, ["Operation canceled at 10", "70"]);
    assert_eq!(after_jump("cancelled-timer", "monotonic", 30), ["100"]);
}

#[test]
fn the_seed_chooses_whom_a_futex_wakes_and_whether_it_needs_a_cause() {
    let choices = program(&require!(compiled("clocks")), &["choices"]);
    let mut seen = BTreeSet::new();
    for seed in 0..24 {
        let lines = Node::new(1, seed).output(&choices);
        seen.extend([lines.first(), lines.last()].map(|line| line.unwrap().clone()));
    }
    assert_eq!(
        Vec::from_iter(seen),
        ["exact", "newer", "older", "spurious"]
    );
}

#[test]
fn bad_clocks_and_flags_get_the_errors_of_the_real_kernel() {
    let executable = require!(compiled("clocks"));
    assert_eq!(real(&executable, &["arguments"]), ["ok"]);
    let arguments = program(&executable, &["arguments"]);
    assert_eq!(Node::new(1, 1).output(&arguments), ["ok"]);
}
