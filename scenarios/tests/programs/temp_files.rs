//! The locks and temporary files that a kill leaves. Each wrong program has a correct twin.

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

/// Each accepts a stale lock, and none saves.
const WITHOUT_OBSERVER: [&str; 3] = [
    "--check 'f() { [ $(grep -ac . $1/log) -gt $(wc -l < $2) ]; }; f'",
    "--server 'while read d a; do [ $(grep -ac . $d/log) -gt $(wc -l < $a) ] && echo ok || echo lost; done #'",
    "--old-or-new",
];

#[test]
fn each_kind_of_check_has_the_program_restarted_beside_a_lock() {
    require!(recorder());
    for options in WITHOUT_OBSERVER {
        for (place, name) in [("", "$TMPDIR/app"), ("lock=busy;", "busy")] {
            for (refusal, says) in [
                (RUNNING, "already running"),
                ("exit 0", "does not save log"),
            ] {
                let begin = format!("{place} {MKDIR} || {refusal}");
                let blind =
                    test(options, &begin, "rmdir $lock", 3)["coverage"]["blind"].to_string();
                assert!(blind.contains(name) && blind.contains(says), "{blind}");
            }
            test(
                options,
                &format!("{place} mkdir -p $lock"),
                "rmdir $lock",
                0,
            );
        }
    }
}

#[test]
fn a_lock_is_tried_with_its_holder_and_after_any_number_of_other_leftovers() {
    require!(recorder());
    let others = "for other in a b c d e; do touch $other; rm $other; done";
    for begin in [
        "[ -s busy ] && exit 0; echo me > busy",
        "[ -s busy/owner ] && exit 0; mkdir -p busy; echo me > busy/owner",
    ] {
        test(
            "--old-or-new",
            &format!("{others}; {begin}"),
            "rm -r busy",
            3,
        );
    }
}

#[test]
fn a_stale_lock_passes_only_if_the_user_says_so() {
    require!(recorder());
    let begin = format!("lock=app.lock; {MKDIR} || {RUNNING}");
    for excuse in ["--known 'already running'", "--no-later-saves"] {
        test(&format!("--old-or-new {excuse}"), &begin, "rmdir $lock", 0);
    }
    // It runs only once, so nothing shows what its lock does.
    let once = |lock: &str| format!("mkdir once || exit; lock={lock}; {MKDIR}");
    let report = test("--old-or-new", &once("app.lock"), "rmdir $lock", 3);
    assert!(
        report["coverage"]["blind"]
            .to_string()
            .contains("can't be run again"),
        "{report}"
    );
    let report = test("--old-or-new", &once("scratch"), "rmdir $lock", 0);
    assert!(
        report["notes"].to_string().contains("keep the old files"),
        "{report}"
    );
    test(WITHOUT_OBSERVER[0], &once("scratch"), "rmdir $lock", 3);
    test(WITHOUT_OBSERVER[0], &once("app.lock"), "rmdir $lock", 3);
    let empties = once("scratch").replace("|| exit", "|| { : > log; exit 1; }");
    test("--old-or-new", &empties, "rmdir $lock", 3);
}

#[test]
fn an_editor_must_not_save_what_its_stale_draft_holds() {
    require!(recorder());
    let editor = |write: &str| format!("{write} draft; sync draft; mv draft log; sync .; exit");
    let report = test("--old-or-new", &editor("echo new >>"), "", 3);
    assert!(
        report["coverage"]["blind"]
            .to_string()
            .contains("other bytes in log"),
        "{report}"
    );
    for write in ["echo new >", "date +%N >"] {
        test("--old-or-new", &editor(write), "", 0);
    }
}

#[test]
fn an_editor_may_refuse_its_own_draft_but_not_skip_the_save() {
    require!(recorder());
    let begin = |refusal: &str| format!("mkdir draft || {refusal}");
    let end = "mv draft new.$$";
    let report = test("--old-or-new", &begin(RUNNING), end, 0);
    assert!(
        report["notes"]
            .to_string()
            .contains("a kill can leave draft"),
        "{report}"
    );
    test("--old-or-new", &begin("exit 0"), end, 3);
    test("--old-or-new", &begin("{ : > log; exit 1; }"), end, 3);
    let report = test(
        "--old-or-new",
        &begin("{ : > log; mv draft new.$$; exit 0; }"),
        end,
        3,
    );
    assert!(
        report["coverage"]["blind"]
            .to_string()
            .contains("empty or missing"),
        "{report}"
    );
    test(WITHOUT_OBSERVER[0], &begin(RUNNING), end, 3);
}

#[test]
fn a_file_of_each_save_is_left_in_the_first_save_and_after_it() {
    require!(recorder());
    for saves in [0, 1] {
        let refuses = format!("[ ! -e $lock ] || [ $(grep -c new log) != {saves} ] || {RUNNING}");
        let draft = "echo draft > $lock; : > mark; rm $lock mark";
        let begin = format!("{refuses}; {draft}; {REPLACE}; echo saved; {draft}");
        assert_no_restart(&test(OBSERVE, &begin, ":", 1), "$TMPDIR/app");
    }
}

#[test]
fn a_temporary_file_with_contents_is_put_back_or_named() {
    require!(recorder());
    let publish = "echo step > $lock.$$; mv $lock.$$ $lock";
    let resumes = format!("grep -qs step $lock && {RUNNING}; {publish}");
    assert_no_restart(&test(OBSERVE, &resumes, "rm $lock", 1), "$TMPDIR/app");
    let private = format!("umask 077; {resumes}");
    assert_no_restart(&test(OBSERVE, &private, "rm $lock", 1), "$TMPDIR/app");
    let binary = format!("umask 077; [ ! -s $lock ] || {RUNNING}; printf \\\\377 > $lock");
    assert_no_restart(&test(OBSERVE, &binary, "rm $lock", 1), "$TMPDIR/app");
    // A large file is put back as it was created.
    let large = "printf %300000s > $lock";
    let exclusive = format!("(set -C; {large}) || {RUNNING}");
    assert_no_restart(&test(OBSERVE, &exclusive, "rm $lock", 1), "$TMPDIR/app");
    for (name, status) in [("app", 3), ("app-v2", 3), ("app$(date +%N)", 0)] {
        let named = format!("lock=$TMPDIR/{name}; {large}");
        let report = test(OBSERVE, &named, "rm $lock", status);
        let left_out = report["coverage"]["left_out"].to_string();
        assert!(left_out.contains("$TMPDIR/"), "{report}");
    }
    let named = format!("lock=$TMPDIR/app-v2; {large}");
    test("--old-or-new", &named, "rm $lock", 3);
    let medium = "printf %5000s > $lock";
    test(OBSERVE, medium, "rm $lock", 0);
    let reads_it = format!("lock=$TMPDIR/app3; [ ! -s $lock ] || {RUNNING}; {medium}");
    assert_no_restart(&test(OBSERVE, &reads_it, "rm $lock", 1), "$TMPDIR/app");
}
