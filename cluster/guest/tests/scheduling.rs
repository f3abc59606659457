//! A stall or a preemption holds one thread, and each endless loop is counted and named.

use std::collections::BTreeSet;

use afterimage_guest::GuestError;
use afterimage_prerequisites::require;

use crate::support::{Node, compiled, program, shell};

const SECOND_US: u64 = 1_000_000;

fn started(case: &str) -> Result<Node, String> {
    let executable = compiled("scheduling")?;
    let mut node = Node::new(1, 1);
    node.start(&program(&executable, &[case])).unwrap();
    Ok(node)
}

#[test]
fn a_stall_holds_one_busy_thread_of_any_process_and_names_it_once_it_is_late() {
    let mut held = BTreeSet::new();
    for choice in 0..4 {
        let mut node = require!(started("tickers"));
        node.run_until_ms(3500);
        node.stdout.clear();
        node.machine
            .stall_thread(node.now_us, choice, 3 * SECOND_US);
        node.run_until_ms(3900);
        assert_eq!(node.machine.take_stalled(), None);
        node.run_until_ms(4100);
        let thread = node.machine.take_stalled().unwrap();
        let [late, other] = match thread.split_once(" (").unwrap().1 {
            "child)" => ["child", "sibling"],
            _ => ["sibling", "child"],
        };
        node.run_until_ms(6600);
        assert_eq!(node.stdout, [other, other, other, late]);
        assert_eq!(node.machine.take_stalled(), None);
        held.insert(late);
    }
    assert_eq!(held.len(), 2);
}

#[test]
fn a_stall_that_delays_nothing_is_not_reported() {
    let mut node = require!(started("tickers"));
    node.run_until_ms(3500);
    node.machine.stall_thread(node.now_us, 0, SECOND_US / 10);
    node.run_until_ms(5000);
    assert_eq!(node.machine.take_stalled(), None);
}

#[test]
fn a_thread_may_spin_on_a_held_one_until_the_stalls_end() {
    let mut node = require!(started("spinner"));
    node.run_until_ms(100);
    node.machine.stall_thread(node.now_us, 1, u64::MAX);
    node.run_until_ms(1500);
    assert!(node.exit.is_none() && node.machine.take_stalled().is_some());
    node.machine.end_stalls();
    node.run_until_ms(2000);
    assert!(node.exit.unwrap().success());
}

#[test]
fn a_new_program_does_not_inherit_the_stall_of_the_thread_that_it_replaces() {
    let mut node = require!(started("replaced"));
    node.run_until_ms(100);
    node.machine.stall_thread(node.now_us, 0, 9 * SECOND_US);
    node.run_until_ms(2000);
    assert_eq!(node.stdout, ["replaced"]);
}

/// Runs the case to its end. The atomic instructions count from 60 ms on.
fn preempted(case: &str, place: Option<u64>) -> Result<Node, String> {
    let mut node = started(case)?;
    node.run_until_ms(60);
    if let Some(place) = place {
        node.machine.arm_preemption(place, SECOND_US / 5);
        node.machine.count_atomics(true);
    }
    node.run_until_ms(2000);
    assert!(node.exit.unwrap().success(), "{:?}", node.stderr);
    Ok(node)
}

#[test]
fn a_preemption_opens_a_race_between_two_calls_and_repeats_exactly() {
    let mut results = Vec::new();
    for place in 0..16 {
        let mut node = require!(preempted("deposits", Some(place)));
        let again = require!(preempted("deposits", Some(place)));
        assert_eq!(node.machine.digest(), again.machine.digest());
        assert!(node.machine.take_stalled().unwrap().contains(") at 0x"));
        results.push(node.stdout[0].clone());
    }
    // The window lasts from the end of the first unlock to the beginning of the second lock. The C
    // library decides how many places come before it.
    let from_window = results.iter().skip_while(|result| *result == "6 6");
    let window = from_window.take_while(|result| *result != "6 6");
    assert_eq!(window.count(), 4, "{results:?}");
    assert!(results.iter().all(|result| result.ends_with(" 6")));
}

#[test]
fn counting_atomic_instructions_changes_nothing() {
    for (case, output) in [
        ("deposits", &["6 6"][..]),
        ("atomics_everywhere", &["7", "8", "fault"]),
    ] {
        let mut counted = require!(preempted(case, Some(100_000)));
        let plain = require!(preempted(case, None));
        assert_eq!(counted.stdout, output);
        assert_eq!(counted.machine.digest(), plain.machine.digest());
        assert_eq!(counted.machine.take_stalled(), None);
    }
}

#[test]
fn a_program_that_replaces_another_has_its_own_places() {
    let mut node = require!(preempted("deposits_after_exec", Some(8)));
    assert!(node.machine.take_stalled().is_some());
}

#[test]
fn the_end_of_a_span_brings_a_far_place_near_and_none_passes_between_spans() {
    let mut node = require!(started("deposits"));
    node.run_until_ms(60);
    node.machine.arm_preemption(100_001, SECOND_US);
    node.machine.count_atomics(true);
    node.run_until_ms(120);
    node.machine.count_atomics(false);
    node.run_until_ms(160);
    assert_eq!(node.machine.take_stalled(), None);
    node.machine.count_atomics(true);
    node.run_until_ms(2000);
    assert!(node.machine.take_stalled().is_some());
}

#[test]
fn a_parent_gets_no_turn_until_its_child_ends() {
    let mut node = require!(started("awaits_child"));
    node.run_until_ms(900);
    let before = node.machine.calls();
    node.run_until_ms(1900);
    // The end of the first sleep is a turn too.
    assert_eq!(node.machine.calls() - before, 301);
    node.run_until_ms(3000);
    assert!(node.exit.unwrap().success());
}

#[test]
fn each_kind_of_endless_loop_is_counted_and_named() {
    for (case, repeated) in [
        ("writes", "write"),
        ("reads_clock", "clock_gettime"),
        ("faults", "a loop without system calls"),
        ("alarms", "SIGALRM"),
    ] {
        let mut node = require!(started(case));
        for _ in 0..2000 {
            if node.machine.calls() < 1500 {
                let now_us = node.machine.next_wake_us(false).unwrap();
                node.step(now_us).unwrap();
            }
        }
        assert!(node.machine.calls() >= 1500, "{case}");
        let text = node.machine.describe_loop();
        assert!(text.contains(" (first) repeats "), "{text}");
        assert!(text.contains(repeated), "{text}");
        node.machine.cut_power(node.now_us).unwrap();
        assert!(node.machine.calls() >= 1500, "{case}");
    }
}

#[test]
fn a_loop_over_calls_that_never_stop_is_given_up() {
    let maps = program(&require!(compiled("scheduling")), &["maps_pages"]);
    let error = Node::new(1, 1).run(&maps).unwrap_err().to_string();
    assert!(
        error.starts_with("a thread (first) has computed"),
        "{error}"
    );
}

#[test]
fn an_interruption_does_not_wait_for_a_thread_that_computes() {
    require!(compiled("scheduling"));
    let mut node = Node::new(1, 1);
    node.machine.stop_when(|| true);
    let ended = node.run(&shell("while :; do : $((i += 1)); done"));
    assert!(matches!(ended, Err(GuestError::Interrupted)), "{ended:?}");
}
