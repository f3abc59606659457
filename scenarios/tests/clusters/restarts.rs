//! The restart policy, and the command for a node's first start.

use afterimage_prerequisites::require;

use super::images::{file, node, with_base_image};
use super::{CUT, KILL, REPLAY, cluster_file, toy};

const EXCUSED: &str = "which its `restart` policy allows";

/// A server that runs `script` at each start but the first, with the number of the start in `$start`.
fn server(policy: &str, bug: &str, script: &str) -> String {
    let command = format!(
        "echo >>/data/starts; sync; start=$(wc -l </data/starts); [ $start = 1 ] || {{ {script}; }}; exec ./toy server"
    );
    let keys = format!("restart = '{policy}'\ncommand = {command:?}");
    cluster_file("register", 1, bug).replace(r#"command = ["./toy", "server"]"#, &keys)
}

#[test]
fn an_exit_that_the_policy_repairs_is_excused_and_shown() {
    let shell = require!(toy());
    let twice = |end: &str| format!("[ $start -gt 3 ] || {{ echo no peer; {end}; }}");
    for (policy, end) in [
        ("on-failure", "exit 1"),
        ("on-failure:2", "exit 1"),
        ("always", "echo no peer: java.net.ConnectException; exit 0"),
    ] {
        let text = shell.replays(
            &server(policy, "", &twice(end)),
            KILL,
            0,
            &[EXCUSED, "no peer"],
        );
        assert!(text.contains("  excused"), "{text}");
    }
    for (policy, end) in [
        ("no", "exit 1"),
        ("on-failure", "exit 0"),
        ("on-failure:1", "exit 1"),
        ("always", "kill -SEGV $$"),
        ("always", "kill -ABRT $$"),
        (
            "always",
            "echo panic: no peer; seq 3000; echo FATAL: gone; exit 2",
        ),
    ] {
        shell.replays(
            &server(policy, "", &twice(end)),
            KILL,
            1,
            &["fail(node-restarts)"],
        );
    }
    shell.put_cluster(&server("sometimes", "", "true"), "");
    shell.refuses(REPLAY, "`restart` is \"no\", \"on-failure\"");
}

#[test]
fn the_policy_excuses_no_loop_no_corrupt_memory_and_no_lost_data() {
    let shell = require!(toy());
    let in_loop = "in a loop of restarts";
    for (script, expected) in [
        (
            "echo bad log; exit 1",
            &["fail(node-restarts)", in_loop, "bad log"][..],
        ),
        ("./toy server & sleep 0.3; exit 1", &["recovered", in_loop]),
        (
            "[ $start != 2 ] || { echo 'free(): double free detected in tcache 2'; exit 1; }",
            &["fail(node-restarts)", "double free"],
        ),
        (
            "[ $start != 2 ] || { find /data -type f ! -name starts -delete; exit 1; }",
            &["fail(linearizable)"],
        ),
    ] {
        shell.replays(&server("always", "", script), CUT, 1, expected);
    }
}

#[test]
fn the_policy_of_a_helper_is_shown_and_covers_no_crash() {
    let shell = require!(toy());
    for (end, status, expected) in [
        ("exit 1", 0, EXCUSED),
        ("kill -SEGV $$", 3, "has ended"),
        (
            "echo free\\(\\): double free detected in tcache 2; exit 1",
            3,
            "has ended",
        ),
    ] {
        // Without its data, it would exit in a loop.
        let script = format!("[ ! -e /data/old ] || exec sleep 1000; touch /data/old; {end}");
        let helper = format!("[[helper]]\nrestart = 'always'\ncommand = {script:?}\n");
        let file = format!("{}\n{helper}", cluster_file("register", 1, ""));
        shell.replays(&file, KILL, status, &[expected]);
    }
}

#[test]
fn a_slow_loop_is_found_although_no_fault_has_begun_it() {
    let shell = require!(with_base_image());
    let table = node(
        "base",
        "[ ! -e /data/old ] || { sleep 3; exit 1; }; touch /data/old; (sleep 0.5; kill $$) &\n:",
    );
    let tables = file(&(table + "restart = 'always'"));
    shell.replays(&tables, "", 1, &["in a loop of restarts"]);
}

#[test]
fn a_node_or_a_helper_may_exit_until_its_peer_is_up_but_must_start_in_the_end() {
    let shell = require!(with_base_image());
    let waits = |header: &str, peer: &str| {
        let late = node("base", "(sleep 1; nc -ll -p 80 -e true) & :");
        let early = node(
            "base",
            &format!("nc {peer} 80 </dev/null || exit 1; echo '>' joined; touch /up"),
        );
        let early = early
            .replace("[[node]]", header)
            .replace("['true']", "'test -e /up'");
        file(&format!("{late}{early}restart = 'on-failure'"))
    };
    for header in ["[[node]]", "[[helper]]"] {
        assert_eq!(shell.printed(&waits(header, "n1"), ""), ["joined"]);
    }
    shell.replays(
        &waits("[[node]]", "127.0.0.1"),
        "",
        3,
        &["n2 does not start (exit status: 1)"],
    );
    shell.replays(
        &waits("[[helper]]", "127.0.0.1"),
        "",
        3,
        &["the helper h1 has ended"],
    );
}

#[test]
fn the_first_command_runs_only_once() {
    let shell = require!(with_base_image());
    let table = node("base", "echo '>' joins")
        + "first_command = 'echo \">\" founds {name}; exec sleep 9999'";
    assert_eq!(shell.printed(&file(&table), KILL), ["founds n1", "joins"]);
}
