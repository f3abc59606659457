//! Pipes, sockets, counters and the calls that wait for them answer as the real kernel does.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use afterimage_prerequisites::require;

use crate::support::{Node, compiled, program, shell};

pub fn real(executable: &Path, args: &[&str]) -> Vec<String> {
    let output = Command::new(executable).args(args).output().unwrap();
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout)
        .unwrap()
        .lines()
        .map(String::from)
        .collect()
}

fn simulated(executable: &Path, args: &[&str]) -> Vec<String> {
    Node::new(1, 1).output(&program(executable, args))
}

/// `DESCRIPTOR_SEEDS` sets the number of seeds, for a longer search.
#[test]
fn random_calls_have_the_results_of_the_real_kernel() {
    let executable = require!(compiled("descriptors"));
    let count = std::env::var("DESCRIPTOR_SEEDS").unwrap_or("300".into());
    let kernel = &real(&executable, &[])[0];
    assert_eq!(simulated(&executable, &[]), ["new"]);
    let expected = real(&executable, &["0", &count, "real", kernel]);
    let found = simulated(&executable, &["0", &count, "simulated", kernel]);
    let seeds = |lines| <[String]>::chunk_by(lines, |_, next| !next.starts_with("seed"));
    let differences = Vec::from_iter(seeds(&expected).zip(seeds(&found)).filter_map(
        |(expected, found)| {
            let at = expected.iter().zip(found).position(|(a, b)| a != b)?;
            Some(format!(
                "{}, line {at}: Linux has `{}`, not `{}`",
                expected[0], expected[at], found[at]
            ))
        },
    ));
    assert!(differences.is_empty(), "{differences:#?}");
    assert_eq!(found.len(), expected.len());
    for rare in ["SIGPIPE", "reset by peer", "refused", "Too many levels"] {
        assert!(found.iter().any(|line| line.contains(rare)), "{rare}");
    }
}

#[test]
fn a_socket_of_ipv6_reaches_its_loopback_and_ipv4() {
    require!(std::net::TcpListener::bind("[::1]:0").map_err(|_| "the address ::1"));
    holds_on_both_kernels("dual_stack");
}

#[test]
fn a_bound_socket_keeps_its_versions_of_ip() {
    require!(std::net::TcpListener::bind("[::1]:0").map_err(|_| "the address ::1"));
    holds_on_both_kernels("late_ipv6_only");
}

#[test]
fn a_unix_socket_has_the_credentials_of_its_peer() {
    holds_on_both_kernels("peer_credentials");
}

#[test]
fn a_subreaper_adopts_an_orphan_and_gets_its_signal() {
    holds_on_both_kernels("subreaper");
}

fn holds_on_both_kernels(case: &str) {
    let executable = require!(compiled("descriptor_cases"));
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(
        real(&executable, &[case, dir.path().to_str().unwrap()]),
        ["ok"]
    );
    assert_eq!(simulated(&executable, &[case, "/tmp"]), ["ok"]);
}

#[test]
fn full_and_empty_buffers_block_and_wake_each_kind_of_wait() {
    holds_on_both_kernels("blocking");
}

#[test]
fn ports_and_names_are_shared_only_on_request() {
    holds_on_both_kernels("names");
}

#[test]
fn only_the_end_that_closes_first_holds_its_port_in_time_wait() {
    holds_on_both_kernels("time_wait");
}

#[test]
fn small_buffers_shorten_a_send_and_still_carry_all_data() {
    holds_on_both_kernels("buffers");
}

#[test]
fn epoll_takes_turns_among_ready_descriptors() {
    holds_on_both_kernels("fairness");
}

#[test]
fn the_seed_chooses_the_order_of_the_events_of_one_wait() {
    let order = program(&require!(compiled("descriptor_cases")), &["order"]);
    let lines = BTreeSet::from_iter((0..16).flat_map(|seed| Node::new(1, seed).output(&order)));
    assert_eq!(
        Vec::from_iter(lines),
        ["012", "021", "102", "120", "201", "210", "ok"]
    );
}

#[test]
fn bad_arguments_get_the_errors_of_the_real_kernel() {
    holds_on_both_kernels("arguments");
    holds_on_both_kernels("socket_arguments");
}

#[test]
fn timers_timeouts_and_signals_end_a_wait() {
    let executable = require!(compiled("descriptor_cases"));
    assert_eq!(simulated(&executable, &["timeouts"]), ["ok"]);
}

#[test]
fn udp_signalfd_sendfile_and_shared_memory_work() {
    for case in ["datagrams", "signal_descriptor", "send_file", "segments"] {
        holds_on_both_kernels(case);
    }
}

#[test]
fn a_named_socket_has_a_file_that_outlasts_it() {
    let executable = require!(compiled("descriptor_cases"));
    holds_on_both_kernels("socket_files");
    let mut node = Node::new(1, 1);
    node.output(&program(&executable, &["socket_files", "/data"]));
    node.output(&shell("test -S /data/moved && rm /data/moved"));
}

#[test]
fn interfaces_are_listed_and_unknown_requests_are_named() {
    let executable = require!(compiled("descriptor_cases"));
    let mut node = Node::new(2, 1);
    assert_eq!(
        node.output(&program(&executable, &["questions"])),
        ["lo 127.0.0.1", "eth0 10.0.0.2", "ok"]
    );
    assert_eq!(
        node.refused,
        [
            "ioctl 0x1234",
            "fcntl command 999",
            "socket option 999 of level 1"
        ]
    );
}
