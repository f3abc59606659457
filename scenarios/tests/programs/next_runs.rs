//! The run after a crash is crashed again, anywhere. Each wrong program has a correct twin.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::Shell;
use super::reports::assert_has;
use super::restarts::{OBSERVE, REPLACE, shell, test};
use crate::machine::recorder;

#[track_caller]
fn second_crash(shell: &Shell, options: &str) -> (String, Value) {
    let (text, report) = test(shell, &format!("{OBSERVE} {options}"), 1);
    assert_eq!(report["causes"], json!([]), "{text}");
    assert_has(
        &text,
        &["in the run after a crash, ", "the program runs again"],
    );
    (text, report)
}

/// Keeps a second name for the old version, to wipe it after the replacement.
fn wiping(is_old: &str) -> Shell {
    let wipe = format!("wipe() {{ if {is_old}; then : > old; sync old; fi; rm old; }}");
    let save = "ln log old; { echo \"$data\"; echo new; } > t; sync t; mv t log; sync .";
    let program =
        format!("{wipe}; data=$(cat log); [ ! -e old ] || wipe; {save}; wipe; echo saved");
    shell("cat log", &program)
}

#[test]
fn a_recovery_is_killed_before_the_next_save() {
    require!(recorder());
    for recorder in super::recorders() {
        let wrong = wiping("true");
        let (_, report) = second_crash(&wrong, &format!("--recorder {recorder}"));
        let found = &report["second_crash"][0];
        assert_eq!(found["kill"], true);
        let (file, crash) = (&report["recovery_file"], &found["crash"]);
        let replay = format!("afterimage replay {file} --crash {crash} --into left");
        wrong.run_expecting(
            &format!("{replay} && [ -e left/log ] && [ ! -s left/log ]"),
            0,
        );
    }
    test(&wiping("! [ old -ef log ]"), OBSERVE, 0);
    let (_, known) = test(&wiping("true"), &format!("{OBSERVE} --known=-old"), 0);
    assert_ne!(known["set_aside"], 0);
    test(&wiping("true"), &format!("{OBSERVE} --integrity"), 1);
}

#[test]
fn an_early_line_hides_no_damage_from_a_test_of_integrity() {
    require!(recorder());
    let early = |is_old: &str| {
        let shell = wiping(is_old);
        let program = shell.read("program").replace("; echo saved", "");
        shell.script("program", &program.replace("ln log", "echo saved; ln log"));
        shell
    };
    second_crash(&early("true"), "--integrity");
    test(&early("! [ old -ef log ]"), OBSERVE, 3);
    let integrity = format!("{OBSERVE} --integrity");
    test(&early("! [ old -ef log ]"), &integrity, 0);
}

#[test]
fn a_program_must_start_on_a_save_that_a_kill_has_left_unsynced() {
    require!(recorder());
    // No other crash leaves two records, because the first run's last save is its close.
    let program = |refused: u32| {
        let start = format!("[ $(wc -l < log) != {refused} ] || exit 1");
        let add = "echo new >> log; sync log; echo saved";
        shell(
            "grep -aE '^(old|new)$' log",
            &format!("{start}; {add}; {add}"),
        )
    };
    let options = format!("{OBSERVE} --profile btrfs");
    let (_, report) = test(&program(2), &options, 1);
    assert_eq!(report["later_saves"]["findings"][0]["kind"], "no-restart");
    test(&program(0), &options, 0);
}

#[test]
fn the_report_names_the_saves_and_the_lines_that_it_leaves_out() {
    require!(recorder());
    let saves = |count: u32| {
        let program = format!("for i in $(seq {count}); do {REPLACE}; echo saved; done");
        shell("cat log", &program)
    };
    let (text, _) = test(&saves(3), &format!("{OBSERVE} --ack saved"), 0);
    assert_has(&text, &["a next run repeats", "(--ack): saved"]);
    let (text, _) = test(&saves(1), OBSERVE, 0);
    assert_has(&text, &["!a next run repeats", "!--ack"]);
}

#[test]
fn what_a_killed_run_has_not_synced_is_still_unsynced() {
    require!(recorder());
    let show = "for i in $(seq 2 $(wc -l < log)); do echo \"$i: $(cat blob$i)\"; done; cat log";
    let store = |if_found: &str| {
        let n = "n=$(($(wc -l < log) + 1))";
        let put = "echo \"<$n>\" > blob$n; sync blob$n";
        let blob = format!("if grep -qsx \"<$n>\" blob$n; then {if_found}; else {put}; fi");
        shell(show, &format!("{n}; {blob}; {REPLACE}; echo saved"))
    };
    let (text, _) = second_crash(&store(":"), "");
    assert_has(&text, &["the program is killed after", "blob2"]);
    test(&store("sync blob$n"), OBSERVE, 0);
}

#[test]
fn a_line_promises_data_that_the_program_only_finds() {
    require!(recorder());
    let once = |line: &str, if_found: &str| {
        let found = format!("if grep -q new log; then {if_found}; echo {line}; exit; fi");
        let program = format!("{found}; {REPLACE}; echo saved");
        shell("cat log", &program)
    };
    second_crash(&once("saved", ":"), "");
    test(&once("saved", "sync ."), OBSERVE, 0);
    test(&once("skipped", ":"), OBSERVE, 0);
    second_crash(&once("already saved", ":"), "--ack saved");
}

#[test]
fn a_greeting_promises_nothing_and_excuses_nothing() {
    require!(recorder());
    for (greeting, line) in [
        ("INFO starting", "INFO saved"),
        ("$(wc -l < log)", "$(wc -l < log)"),
    ] {
        let program = format!("echo {greeting}; for i in 1 2; do {REPLACE}; echo {line}; done");
        test(&shell("cat log", &program), OBSERVE, 0);
    }
    let save = "{ echo \"$data\"; echo new; } > t; sync t; mv t log; sync .; echo saved";
    let program =
        |tidy: &str| format!("data=$(cat log); if [ -e t ]; then {tidy}; echo tidied; fi; {save}");
    second_crash(&shell("cat log", &program(": > log; sync log")), "");
    test(&shell("cat log", &program("rm t")), OBSERVE, 0);
}

#[test]
fn the_save_that_a_kill_interrupts_may_be_lost_after_a_later_one() {
    require!(recorder());
    let show = "cat log other | grep -a '^<[0-9]*>$' || :";
    let add = "printf '\\n<%s>\\n' $(\"${0%/*}/show\" | wc -l) >> $file";
    let program = format!("for file in log other; do {add}; sync $file; echo saved; done");
    test(
        &shell(show, &program),
        &format!("{OBSERVE} --setup 'touch other'"),
        0,
    );
}

#[test]
fn the_next_run_of_a_silent_program_is_crashed_too() {
    require!(recorder());
    let records = "grep -aE '^(old|<[0-9]+ *>)$' log";
    let add = |to: &str| format!("printf '<%s%900s>\\n' $(wc -l < {to}) '' >> {to}");
    let program = |sync: &str| {
        let repair = format!("{records} > t; {}; {sync} t; mv t log; sync .", add("t"));
        let is_whole = format!("{records} | cmp -s - log");
        let program = format!(
            "if {is_whole}; then {}; sync log; else {repair}; fi",
            add("log")
        );
        shell(&format!("{records} | tr -d ' '"), &program)
    };
    second_crash(&program(":"), "");
    test(&program("sync"), OBSERVE, 0);
}

#[test]
fn the_first_save_of_each_kind_is_crashed_even_if_it_is_like_those_of_the_first_run() {
    require!(recorder());
    // The reader takes the backup if the checkpoint is not whole. The close makes a new backup of it anyway.
    let is_whole = "grep -aqsx end log";
    let data = format!("if {is_whole} || [ ! -e backup ]; then cat log; else cat backup; fi");
    let program = |may_replace: &str| {
        let saves = "for i in 1 2 3; do echo x$(cat count) > t; sync t; mv t count; sync .; echo saved; done";
        let keep = format!("if {may_replace}; then sync log; mv log backup; sync .; fi");
        let close = "printf '%s\\n' \"$data\" > log; sync log .; rm -f backup; sync .";
        let program = format!("data=$({data}); {saves}; {keep}; {close}");
        shell(&format!("{data}; cat count 2> /dev/null || :"), &program)
    };
    let setup = "--setup 'echo end >> log; touch count'";
    second_crash(&program("[ -e log ]"), setup);
    test(&program(is_whole), &format!("{OBSERVE} {setup}"), 0);
}

#[test]
fn a_lock_is_tried_even_if_a_scratch_file_has_a_name_like_it() {
    require!(recorder());
    let program = |scratch_files: usize, flags: &str| {
        let scratch = format!("for i in $(seq {scratch_files}); do mkdir -p a$i; rmdir a$i; done");
        let program = format!("{scratch}; mkdir {flags} b1; rmdir b1; {REPLACE}; echo saved");
        shell("cat log", &program)
    };
    let (_, report) = test(&program(3, ""), OBSERVE, 1);
    assert_eq!(report["later_saves"]["findings"][0]["kind"], "no-restart");
    assert_has(&test(&program(3, ""), "--old-or-new", 3).0, &["leaves b1"]);
    let (text, report) = test(&program(3, "-p"), &format!("{OBSERVE} --verbose"), 0);
    assert_has(
        &text,
        &["Run again: after a kill that follows", "and leaves b1"],
    );
    assert_has(
        &report["later_saves"]["starts"].to_string(),
        &["leaves a1", "leaves b1"],
    );
    // The cap shows, so that `--require-complete` does not pass.
    for options in [OBSERVE, "--old-or-new"] {
        let (text, _) = test(&program(4, ""), options, 3);
        assert_has(
            &text,
            &["Not tested: saving after a kill that leaves b1", "--level"],
        );
    }
}

#[test]
fn a_lock_is_tried_beside_each_operation_that_it_guards() {
    require!(recorder());
    // Only the second of two like replacements is made under the lock, and only both leftovers do harm.
    let program = |harm: &str| {
        let start = format!("if [ -e busy ] && [ -e t ]; then {harm}; fi");
        let saves =
            format!("{REPLACE}; echo saved; mkdir -p busy; {REPLACE}; rmdir busy; echo saved");
        shell("cat log", &format!("{start}; {saves}"))
    };
    test(&program("exit 1"), OBSERVE, 1);
    test(&program(":"), OBSERVE, 0);
}

#[test]
fn whole_records_get_no_advice_for_a_torn_log() {
    require!(recorder());
    let show = "cat data log 2> /dev/null | grep -a '^<.*>$' | sort -u";
    let add = "printf '\\n<%s>\\n' $(cat data log 2> /dev/null | wc -l) >> log; sync log";
    let forget = "if [ $(grep -ac '^<.*>$' log) -gt 1 ]; then : > t; else \"${0%/*}/show\" > t; fi";
    let checkpoint = "sync t; mv t data; sync .; : > log; sync log";
    let program = format!("{add}; {forget}; {checkpoint}; echo saved");
    let (text, _) = test(&shell(show, &program), OBSERVE, 1);
    assert_has(&text, &["after a kill", "!checksum"]);
}
