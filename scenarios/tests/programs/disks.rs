//! `--disk`: the directories `a` and `b` stand for two machines.

use afterimage_prerequisites::require;
use afterimage_recorder::{Limits, Test, TestOutcome};

use super::Shell;
use crate::machine::{ptrace, recorder};

const SETUP: &str = "--setup 'mkdir a b; echo 1 > a/vote; : > b/log'";
const HAS_VOTE: &str = "#!/bin/sh\n[ ! -s \"$2\" ] || grep -q 2 \"$1/a/vote\"\n";

/// `a` replaces its vote and does not sync the directory. `then` runs before the acknowledgement.
fn voter(then: &str) -> String {
    format!("sh -c 'echo 2 > a/t; sync a/t; mv a/t a/vote; echo 3 >> b/log; {then}; echo voted'")
}

fn shell() -> Shell {
    let shell = Shell::new();
    shell.script("has-vote", HAS_VOTE);
    shell
}

#[test]
fn the_sync_of_one_node_does_not_hide_the_missing_one_of_another() {
    require!(recorder());
    let shell = shell();
    let record = format!(
        "afterimage record -o r.rec {SETUP} -- {}",
        voter("sync b/log")
    );
    shell.run_expecting(&record, 0);
    let explore = "afterimage explore r.rec --profile ext4-ordered --check ./has-vote --json -";
    shell.run_expecting(explore, 0);
    let report = shell.json(&format!("{explore} --disk a --disk b"), 1);
    assert_eq!(report["causes"][0]["missing"]["sync"], "a");
    let crash = report["causes"][0]["crash"].as_str().expect("an ID");
    let saved = report["recording_file"].as_str().expect("a path");
    for (from, into) in [(saved, "one"), ("r.rec --disk b --disk a", "two")] {
        shell.run_expecting(
            &format!("afterimage replay {from} --crash {crash} --into {into}"),
            0,
        );
        shell.run_expecting(&format!("./has-vote {into} {into}.acks"), 1);
    }
}

#[test]
fn syncfs_covers_one_disk() {
    require!(recorder());
    let options = format!("--disk a --disk b {SETUP} --profile ext4-ordered --check ./has-vote");
    require!(ptrace());
    for recorder in ["auto", "ptrace"] {
        let options = format!("{options} --recorder {recorder}");
        shell().test(&options, &voter("sync -f b/log"), 1);
        shell().test(&options, &voter("sync -f a"), 0);
    }
}

#[test]
fn a_move_to_another_disk_and_a_wrong_name_are_refused() {
    require!(recorder());
    let program = voter("mv b/log a/log");
    shell().refuses(&format!("test --disk a {SETUP} -- {program}"), 2, "EXDEV");
    shell().refuses(
        &format!("test --disk c {SETUP} -- {program}"),
        2,
        "\"c\" does not exist",
    );
}

#[test]
fn a_test_has_disks_and_limits() {
    require!(recorder());
    let script = "echo 2 > a/t; sync a/t; mv a/t a/vote; echo 3 >> b/log; sync b/log; echo voted";
    let test = || {
        let test = Test::new(["sh", "-c", script])
            .observe("cat a/vote")
            .depth(2);
        test.setup("mkdir a b; echo 1 > a/vote; : > b/log")
    };
    let outcome = |test: Test| test.report().expect("it runs").0.outcome(true);
    assert_eq!(outcome(test()), TestOutcome::Passed);
    assert_eq!(outcome(test().disk("a").disk("b")), TestOutcome::Failed);
    let mut limits = Limits::default();
    limits.data = 1;
    let refused = test().limits(limits).run().expect_err("it writes more");
    assert!(refused.to_string().contains("--max-data"), "{refused}");
}
