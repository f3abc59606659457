//! What a program saves when it is restarted after an I/O fault. Each wrong program has a correct twin.

use afterimage_prerequisites::{program, require};
use serde_json::Value;

use super::Shell;
use super::reports::assert_has;
use crate::machine::recorder;

pub const OBSERVE: &str = "--observe ./show";
const CHECK: &str = "--check ./count";
const OLD_OR_NEW: &str = "--old-or-new";
/// There is a record for each acknowledgement.
const COUNT: &str = "#!/bin/sh
show=$PWD/show; cd \"$1\"
[ $($show | tr -d '\\0' | grep -vc old) -ge $(grep -c saved \"$2\") ] || { echo 'a record is gone'; exit 1; }
";

pub const JSONL: &str = "grep -aE '^[{][^{}[:cntrl:]]*[}]$' log | tr -d ' '";
pub const ADD_JSON: &str = "printf '{%s%3000s}\\n' $i x >> log";
/// Removes what follows the last line break.
pub const TRIM: &str = "truncate -s $(head -n $(wc -l < log) log | wc -c) log";
pub const REPLACE: &str = "{ cat log; echo new; } > t; sync t; mv t log; sync .";

pub fn shell(show: &str, program: &str) -> Shell {
    let shell = Shell::new();
    shell.script("log", "old\n");
    shell.script("count", COUNT);
    shell.script("show", &format!("#!/bin/sh\n{show}\n"));
    shell.script("program", &format!("#!/bin/sh\nset -e\n{program}\n"));
    shell
}

pub fn twice(add: &str) -> String {
    format!("for i in 1 2; do {add}; sync log; echo saved; done")
}

/// The report as text without line breaks, and as JSON.
#[track_caller]
pub fn test(shell: &Shell, options: &str, status: i32) -> (String, Value) {
    let quick = "--copy log --jobs 1 --level 1 --require-complete --json -";
    // The leftovers of a crash would give the same findings, and hide a fault that was missed.
    let only_faults = if options.contains("--faults") {
        "--no-later-saves"
    } else {
        ""
    };
    let output = shell.run_expecting(
        &format!("afterimage test {quick} {only_faults} {options} -- ./program"),
        status,
    );
    let text = String::from_utf8_lossy(&output.stderr);
    let report = serde_json::from_slice(&output.stdout).expect("JSON");
    (Vec::from_iter(text.split_whitespace()).join(" "), report)
}

#[track_caller]
fn assert_twins(show: &str, wrong: &str, repair: &str, faults: &str, checks: &[&str]) {
    for check in checks {
        let options = format!("{check} --faults {faults}");
        let (text, report) = test(&shell(show, wrong), &options, 1);
        assert_eq!(report["causes"], serde_json::json!([]), "{text}");
        assert_has(&text, &["success is reported", "it is restarted"]);
        let (text, _) = test(&shell(show, &format!("{repair}; {wrong}")), &options, 0);
        assert_has(&text, &["!what a restart saves"]);
    }
}

#[test]
fn a_line_that_is_appended_to_half_a_line_is_lost() {
    require!(recorder());
    assert_twins(JSONL, &twice(ADD_JSON), TRIM, "full", &[OBSERVE, CHECK]);
    // This twin ends the torn line, and prints a line that no other run has.
    let seal = "[ -z \"$(tail -c 1 log)\" ] || { echo >> log; echo repaired; }";
    let count = format!("{JSONL} | wc -l");
    assert_twins(&count, &twice(ADD_JSON), seal, "full", &[OBSERVE]);
}

#[test]
fn a_row_that_is_glued_to_half_a_row_is_wrong() {
    require!(recorder());
    let add = twice("printf $i,name, >> log; sync log; echo end >> log");
    assert_twins("sed -n /end$/p log", &add, TRIM, "eio@write4", &[OBSERVE]);
}

#[test]
fn records_behind_a_length_without_its_bytes_are_lost() {
    require!(recorder());
    let show = "rest=$(tail -c +5 log)
        while [ \"${rest#3:abc}\" != \"$rest\" ]; do echo abc; rest=${rest#3:abc}; done";
    let add = twice("printf 3: >> log; printf abc >> log");
    let trim = "truncate -s $((4 + ($(wc -c < log) - 4) / 5 * 5)) log";
    assert_twins(show, &add, trim, "eio@write2,eio@write4", &[OBSERVE, CHECK]);
}

#[test]
fn a_stale_lock_or_temporary_file_must_not_spoil_later_saves() {
    require!(recorder());
    let all = [OBSERVE, CHECK, OLD_OR_NEW];
    let locks = format!("if mkdir lock; then {REPLACE}; rmdir lock; fi; echo saved");
    assert_twins("cat log", &locks, "rm -rf lock", "fsync", &all);
    let skips = format!("[ -e t ] || {{ {REPLACE}; }}; echo saved");
    assert_twins("cat log", &skips, "rm -f t", "full", &all);
    let appends = REPLACE.replace("> t", ">> t");
    assert_twins("", &appends, "rm -f t", "eio@rename1", &[OLD_OR_NEW]);
}

#[test]
fn a_lock_that_a_kill_leaves_too_excuses_nothing() {
    require!(recorder());
    let saves = twice(&format!("[ $busy ] || {{ {REPLACE}; }}"));
    let program = format!("mkdir lock || busy=1; {saves}; [ $busy ] || rmdir lock");
    let shell = shell("cat log", &program);
    let (text, _) = test(&shell, &format!("{OBSERVE} --faults eio@rename2"), 3);
    assert_has(&text, &["Not tested (blind): what some restarts"]);
    let first = format!("{OBSERVE} --faults eio@rename1");
    test(&shell, &first, 1);
    test(&shell, &format!("{first} --known 'output lacks'"), 0);
    test(&shell, &format!("{first} --integrity"), 0);
}

#[test]
fn programs_that_repeat_or_resume_or_add_to_their_work_pass() {
    require!(recorder());
    let publish = "sync t; mv t log; sync .";
    for program in [
        twice(&format!("echo $i > t; {publish}")),
        twice(REPLACE).replace("saved", "saved at $(date +%T.%N) by $$"),
        format!("while [ $(wc -l < log) -lt 3 ]; do {REPLACE}; wc -l < log; done"),
    ] {
        test(
            &shell("cat log", &program),
            &format!("{OBSERVE} --faults full,fsync"),
            0,
        );
    }
}

#[test]
fn a_line_that_only_the_restart_prints_acknowledges_its_save() {
    require!(recorder());
    let options = format!("{OBSERVE} --faults fsync");
    // This reader stops at the hole that a failed sync leaves.
    let show = "head -zn 1 log | grep -ac x || :";
    let appends = "printf '%5000s\\n' x >> log; sync log; wc -l < log";
    let (text, _) = test(&shell(show, appends), &options, 1);
    assert_has(&text, &["power cut loses data", "restart's last ack"]);
    // A line that follows no change acknowledges nothing.
    let counts = twice("echo x >> log").replace("echo saved", "wc -l < log");
    let program = format!("! grep -q x log || echo resuming; {counts}");
    test(&shell(show, &program), &options, 0);
}

#[test]
fn sqlite_saves_after_a_full_disk() {
    require!(recorder());
    require!(program("sqlite3"));
    let add = "sqlite3 db 'pragma synchronous=extra; insert into t values(zeroblob(5000))'";
    let shell = shell("sqlite3 db 'select rowid from t'", &twice(add));
    let setup = "--setup \"sqlite3 db 'create table t(a)'\"";
    test(&shell, &format!("{setup} {OBSERVE} --faults full"), 0);
}

#[test]
fn a_restart_that_only_differs_is_named_as_untested() {
    require!(recorder());
    let saving = |text| REPLACE.replace("new", text) + "; echo saved";
    for (program, fault, count) in [
        // The failed save uses up an ID.
        (
            format!("echo >> ids; {}", saving("$(wc -l < ids)")),
            "full@write2",
            "1 I/O fault",
        ),
        // The restart says that it saves nothing.
        (
            format!("[ ! -e t ] || exec echo busy; {}", saving("new")),
            "full",
            "2 I/O faults",
        ),
        // Only a second run saves random data.
        (
            saving("new$(grep -q new log && date +%N | tr 0-9 a-j)"),
            "eio@fsync-directory1",
            "1 I/O fault",
        ),
    ] {
        let shell = shell("cat log", &program);
        let (text, _) = test(&shell, &format!("{OBSERVE} --faults {fault}"), 3);
        assert_has(&text, &["Not tested (blind): what some restarts"]);
        // Only the restart that saves nothing leaves a version that this rule knows.
        let status = if program.contains("busy") { 0 } else { 3 };
        let (text, _) = test(&shell, &format!("--old-or-new --faults {fault}"), status);
        assert_has(
            &text,
            &[&format!("Not tested: what a restart saves after {count}")],
        );
    }
    let destroys = format!("[ ! -e t ] || {{ : > log; exit 1; }}; {REPLACE}");
    let (text, _) = test(&shell("", &destroys), "--old-or-new --faults full", 3);
    assert_has(&text, &["Not tested (blind): what some restarts"]);
    let (text, _) = test(&shell("", REPLACE), "--faults fsync --profile btrfs", 0);
    assert_has(
        &text,
        &["after 2 I/O faults: the program could not be restarted"],
    );
}

#[test]
fn saving_after_a_crash_is_also_tested_by_an_observer_that_saves() {
    require!(recorder());
    let wrong = twice(ADD_JSON);
    let saves = "--no-later-saves --observe \"$PWD/program > /dev/null && $PWD/show\"";
    for (program, status) in [(format!("{TRIM}; {wrong}"), 0), (wrong, 1)] {
        shell(JSONL, &program).test(&format!("--copy log {saves}"), "./program", status);
    }
}

#[test]
fn a_restart_may_give_up_at_a_leftover_but_not_destroy_the_data() {
    require!(recorder());
    // An observer has no reference for a restart that fails, so its search is incomplete.
    for (reaction, check, status) in [
        (": > log", CHECK, 1),
        (":", CHECK, 3),
        (": > log", OBSERVE, 3),
    ] {
        let program = format!(
            "[ ! -e t ] || {{ {reaction}; exit 1; }}; {}",
            twice(REPLACE)
        );
        test(
            &shell("cat log", &program),
            &format!("{check} --faults eio@rename2"),
            status,
        );
    }
}
