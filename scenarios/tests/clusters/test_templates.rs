//! Antithesis's test templates as the workload. `composer/tests.rs` checks the order of their commands.

use afterimage_prerequisites::require;

use super::REPLAY;
use super::images::{file, with_base_image};
use crate::shell::Shell;

const SETUP_COMPLETE: &str =
    r#"echo '{"antithesis_setup": {"status": "complete"}}' >>$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"#;

const ASK: &str = "until echo | timeout 1 nc n1 80 | grep -q '^'; do sleep 0.2; done";

/// A server that appends a line to its log and answers with the whole log, and a client with the commands.
fn harness(shell: &Shell, sync: &str, commands: &[(&str, &str)]) -> String {
    shell.sh("rm -rf test; mkdir -p test/main", 0);
    for (name, script) in commands {
        shell.put("script", &format!("#!/bin/sh\n{script}\n"));
        shell.sh(&format!("install script test/main/{name}"), 0);
    }
    shell.put(
        "serve.sh",
        &format!("read line; echo $line >>/data/log; {sync}\ncat /data/log"),
    );
    file(&format!(
        "[[node]]\nimage = 'base'\nmounts.'/serve.sh' = 'serve.sh'\ncommand = 'exec nc -ll -p 80 -e sh /serve.sh'\n\
         [[client]]\nimage = 'base'\nmounts.'/opt/antithesis/test/v1' = 'test'\n\
         command = '''sleep 2; touch /set-up; {SETUP_COMPLETE}; exec sleep 9999'''\n"
    ))
}

#[test]
fn a_template_finds_a_missing_sync_and_passes_the_correct_server() {
    let shell = require!(with_base_image());
    let commands = [
        ("first_touch", "test -e /set-up && touch /acked"),
        (
            "serial_driver_add",
            "echo $$ | timeout 1 nc n1 80 | grep -x $$ >>/acked; true",
        ),
        (
            "eventually_all_kept",
            "until echo end | timeout 1 nc n1 80 >/log; do sleep 0.2; done\n! grep -vxFf /log /acked",
        ),
        ("helper_unused", "false"),
    ];
    let campaign = "cluster toy.toml --seeds 2 --no-shrink --profile xfs";
    let with = |sync| {
        shell.put(
            "toy.toml",
            &format!(
                "faults = ['power-cut']\n{}",
                harness(&shell, sync, &commands)
            ),
        );
    };
    with("");
    shell.prints(
        campaign,
        1,
        &[
            "main/eventually_all_kept exits with 0",
            "has failed on c1 (exit status: 1)",
            "The power of n1 is cut",
        ],
    );
    with("sync");
    let text = shell.prints(
        &format!("{campaign} --twice"),
        0,
        &["2 passed", "reached 3 of the programs' 3 assertions"],
    );
    assert!(!super::has_gap(&text), "{text}");
}

#[test]
fn a_command_that_fails_hangs_or_cannot_run_is_never_a_silent_pass() {
    let shell = require!(with_base_image());
    let driver = ("parallel_driver_ask", "echo | timeout 1 nc n1 80; sleep 1");
    let replays = |commands: &[(&str, &str)], status, expected: &[&str]| {
        shell.replays(
            &harness(&shell, "", commands),
            super::KILL,
            status,
            expected,
        )
    };
    replays(
        &[driver, ("anytime_check", "echo why; exit 4")],
        1,
        &[
            "main/anytime_check has failed on c1 (exit status: 4)",
            "c1 | why",
        ],
    );
    replays(
        &[driver, ("first_try", "false")],
        3,
        &["before any fault, the test command main/first_try has failed"],
    );
    replays(
        &[driver, ("first_wait", "sleep 99")],
        3,
        &["main/first_wait has not ended within 5000 ms"],
    );
    let hangs_after_kill = (
        "eventually_wait",
        "until [ $(echo | nc n1 80 | wc -c) = 0 ]; do sleep 1; done",
    );
    replays(
        &[driver, hangs_after_kill],
        3,
        &["even without faults, the test command main/eventually_wait has not ended"],
    );
    let endless = [
        ("singleton_driver_all", "sleep 99"),
        ("finally_check", "true"),
    ];
    let hint = "even without faults, the test command main/singleton_driver_all has not ended";
    replays(&endless, 3, &[hint]);
    let hangs_at_kill =
        "while echo | nc n1 80; do sleep 0.01; [ $((i += 1)) = 99 ] && exit; done; sleep 99";
    replays(
        &[("singleton_driver_all", hangs_at_kill)],
        1,
        &["main/singleton_driver_all has not ended"],
    );
    replays(
        &[driver, ("final_check", "false")],
        3,
        &["final_check is no test command: its name has none of the prefixes"],
    );
    replays(
        &[("finally_check", "false")],
        3,
        &["the test template main has no driver"],
    );

    let failing = harness(&shell, "", &[("anytime_check", "false")]);
    shell.replays(
        &format!("templates = []\n{failing}"),
        "",
        3,
        &["no assertion was evaluated"],
    );
    let ending = failing.replace("[[client]]", "[[helper]]");
    let ending = ending.replace("exec sleep 9999", "true");
    shell.replays(&ending, "", 3, &["so its test commands can't run"]);
    shell.put_cluster(&format!("templates = ['mian']\n{failing}"), "");
    shell.refuses(REPLAY, "`templates` names mian");
}

#[test]
fn the_end_is_checked_after_anytime_commands_alone() {
    let shell = require!(with_base_image());
    let work = ("anytime_ask", "echo | timeout 1 nc n1 80; true");
    for name in ["finally_check", "eventually_check"] {
        for (script, status) in [("false", 1), (ASK, 0)] {
            let file = harness(&shell, "", &[work, (name, script)]);
            let text = shell.replays(&file, super::KILL, status, &[]);
            assert_eq!(
                text.contains(&format!("{name} has failed")),
                status == 1,
                "{text}"
            );
        }
    }
}

#[test]
fn a_final_command_that_a_kill_prevents_is_a_blind_gap() {
    let shell = require!(with_base_image());
    harness(
        &shell,
        "",
        &[("anytime_wait", "sleep 2"), ("finally_check", "true")],
    );
    let mount = "mounts.'/opt/antithesis/test/v1' = 'test'";
    let file = file(&(super::images::node("base", "true") + mount));
    let gap = "blind no `eventually_` or `finally_` command of the template main";
    shell.replays(&file, super::KILL, 3, &[gap]);
    shell.replays(&file, "s1 @300 pause n1 for=2500", 0, &["reached 2 of"]);
}

#[test]
fn the_stub_of_the_instrumentation_does_not_swallow_the_assertions() {
    let shell = require!(with_base_image());
    shell.add_layer(
        "base",
        "base",
        "mkdir -p usr/lib; echo stub >usr/lib/libvoidstar.so",
        "usr",
    );
    let script = "echo '>' $(ls /usr/lib) $(cat $LD_LIBRARY_PATH/libvoidstar.so)";
    assert_eq!(
        shell.printed(&file(&super::images::node("base", script)), ""),
        ["stub"]
    );
}

#[test]
fn a_template_must_ask_the_nodes_after_their_restart() {
    let shell = require!(with_base_image());
    for (check, status) in [("true", 3), (ASK, 0)] {
        let commands = [
            ("first_ask", ASK),
            ("singleton_driver_idle", "true"),
            ("eventually_check", check),
        ];
        let text = shell.replays(&harness(&shell, "", &commands), super::KILL, status, &[]);
        assert_eq!(
            text.contains("none was evaluated on the nodes' data"),
            status == 3,
            "{text}"
        );
    }
}
