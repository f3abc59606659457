//! What a kill leaves outside of the tested directory. Each wrong program has a correct twin.

use afterimage_prerequisites::{program, require};
use serde_json::Value;

use super::restarts::REPLACE;
use super::{Shell, recorders};
use crate::machine::recorder;

const OBSERVE: &str = "--observe 'cat log'";
const MKDIR: &str = "mkdir $lock";
const RUNNING: &str = "{ echo already running >&2; exit 1; }";

/// The program saves once, between `begin` and `end`.
#[track_caller]
fn test(options: &str, begin: &str, end: &str, status: i32) -> Value {
    let shell = Shell::new();
    shell.run_expecting("mkdir tmp", 0);
    let script = format!("lock=$TMPDIR/app; {begin}\n{REPLACE}; echo saved\n{end}");
    shell.script("program", &format!("#!/bin/sh\n{script}\n"));
    let quick = "--setup 'echo old > log' --jobs 1 --level 1 --profile ext4-ordered --json -";
    let line = format!("TMPDIR=$PWD/tmp afterimage test {quick} {options} -- ./program");
    let report = shell.json(&line, status);
    shell.run_expecting("rmdir tmp", 0);
    report
}

#[track_caller]
fn assert_no_restart(report: &Value, left: &str) {
    let finding = &report["later_saves"]["findings"][0];
    assert_eq!(finding["kind"], "no-restart", "{report}");
    assert!(finding["diagnostic"].to_string().contains(left), "{report}");
}

#[test]
fn the_run_after_a_kill_finds_a_lock_in_tmpdir() {
    require!(recorder());
    let is_taken = format!("[ ! -e $lock ] || {RUNNING}; echo $$ > $lock");
    for (recorder, begin) in Vec::from_iter(recorders()).into_iter().cycle().zip([
        format!("(set -C; : > $lock) || {RUNNING}"),
        format!("{MKDIR} || {RUNNING}"),
        format!("ln -s $$ $lock || {RUNNING}"),
        is_taken,
    ]) {
        let options = format!("{OBSERVE} --recorder {recorder}");
        assert_no_restart(&test(&options, &begin, "rm -r $lock", 1), "$TMPDIR/app");
    }
}

#[test]
fn scratch_files_and_locks_that_end_with_their_holder_pass() {
    require!(recorder());
    require!(program("flock"));
    let is_alive = "[ -e $lock ] && { [ ! -s $lock ] || kill -0 $(cat $lock); }";
    for begin in [
        "lock=$(mktemp -d); echo my-secret > $lock/a".to_owned(),
        // No kill leaves this file empty.
        "[ ! -e $lock ] || grep -q step $lock || exit 1; echo step > $lock.$$; mv $lock.$$ $lock"
            .to_owned(),
        format!("exec 9> $lock; flock -n 9 || {RUNNING}"),
        format!("{is_alive} && {RUNNING}; echo $$ > $lock"),
    ] {
        let report = test(OBSERVE, &begin, "rm -r $lock", 0);
        assert!(!report.to_string().contains("temporary file"), "{report}");
    }
}

#[test]
fn a_lock_with_a_fixed_path_is_found_and_removed_again() {
    require!(recorder());
    let unique = require!(tempfile::tempdir_in("/dev/shm"));
    let lock = unique.path().with_extension("app");
    let begin = format!("lock={}; {MKDIR} || {RUNNING}", lock.display());
    let report = test(OBSERVE, &begin, "rmdir $lock", 1);
    assert_no_restart(&report, &lock.display().to_string());
    assert!(!lock.exists());
}

#[test]
fn a_lock_is_found_if_tmpdir_is_on_the_tested_disk() {
    require!(recorder());
    let end = "t=$(mktemp); mv $t other; rmdir $lock";
    for recorder in recorders() {
        let options = format!("{OBSERVE} --recorder {recorder}");
        let report = test(&options, &format!("{MKDIR} || {RUNNING}"), end, 1);
        assert_no_restart(&report, "$TMPDIR/app");
        test(&options, "mkdir -p $lock", end, 0);
    }
}

#[test]
fn a_restart_that_a_lock_stops_in_another_way_is_no_pass() {
    require!(recorder());
    let blind = |report: Value| report["coverage"]["blind"].to_string();
    let report = test(
        "--integrity",
        &format!("{MKDIR} || {RUNNING}"),
        "rmdir $lock",
        3,
    );
    assert!(blind(report).contains("$TMPDIR/app"));
    test("--integrity", "mkdir -p $lock", "rmdir $lock", 0);
    let report = test(OBSERVE, &format!("{MKDIR} || exit 0"), "rmdir $lock", 3);
    assert!(blind(report).contains("$TMPDIR/app"));
}
