//! Threads, processes, signals and clocks behave as in Linux, and repeat.

use std::os::unix::process::ExitStatusExt;

use afterimage_prerequisites::require;

use crate::support::{Node, compiled, program};

#[test]
fn each_input_of_a_program_follows_from_the_seed() {
    let inputs = program(&require!(compiled("threads")), &["inputs"]);
    let mut nodes = [1, 1, 2].map(|seed| Node::new(1, seed));
    let [first, again, other] = nodes.each_mut().map(|node| node.output(&inputs));
    assert_eq!(first, again);
    for line in 0..4 {
        assert_ne!(first[line], other[line]);
    }
    let [first, again, other] = nodes.map(|node| node.machine.digest());
    assert!(first == again && first != other);
}

#[test]
fn clocks_show_simulated_time_and_the_skew() {
    let clocks = program(&require!(compiled("threads")), &["clocks"]);
    let mut node = Node::new(1, 1);
    node.clock_ahead_ms = 5000;
    assert_eq!(node.output(&clocks), ["1893456005", "1893459705"]);
    assert_eq!(node.now_us / 1_000_000, 3700);
}

#[test]
fn signals_processes_shared_locks_and_spins_work_and_repeat() {
    let binary = require!(compiled("threads"));
    for case in ["signals", "processes", "sharing", "spin"] {
        for seed in 0..4 {
            let [first, again] = [(); 2].map(|()| {
                let mut node = Node::new(1, seed);
                node.output(&program(&binary, &[case]));
                node.machine.digest()
            });
            assert_eq!(first, again, "{case} {seed}");
        }
    }
}

#[test]
fn the_end_of_the_first_process_ends_the_machine() {
    let mut node = Node::new(1, 1);
    node.run(&program(&require!(compiled("threads")), &["aborts"]))
        .unwrap();
    assert_eq!(node.exit.unwrap().signal(), Some(libc::SIGABRT));
    assert_eq!(node.machine.next_wake_us(false), None);
}

#[test]
fn a_trapped_instruction_leaves_the_handler_of_faults_in_place() {
    Node::new(1, 1).output(&program(&require!(compiled("threads")), &["traps"]));
}

#[test]
fn random_instructions_are_hidden_if_the_processor_can_trap_cpuid() {
    let shown = Node::new(1, 1).output(&program(&require!(compiled("threads")), &["features"]));
    let host = std::fs::read_to_string("/proc/cpuinfo").unwrap();
    assert!(
        shown.is_empty() || !host.contains("cpuid_fault"),
        "{shown:?}"
    );
}
