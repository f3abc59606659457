//! Programs that lose data at every kill. The reference states of `--observe` are those of a killed
//! program, so only a comparison with a clean exit shows that. Each wrong program has a correct twin.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::Shell;
use super::reports::assert_has;
use super::restarts::{OBSERVE, REPLACE, TRIM, shell, test, twice};
use crate::machine::recorder;

/// Reads a store that has a checkpoint in `data`, and newer records in `log`.
const SHOW: &str = "cat data log 2> /dev/null | grep -aE '^<[0-9]+ *>$' | tr -d ' ' | sort -u";
/// Loads the store into `$memory`, and its size into `$n`.
const OPEN: &str = "memory=$(\"${0%/*}/show\"); n=$(echo $memory | wc -w)";
/// Adds record `$n` to the memory, and counts on.
const REMEMBER: &str = "memory=\"$memory <$n>\"; n=$((n + 1))";
const LOG: &str = "printf '<%s%900s>\\n' $n '' >> log; sync log";
const CHECKPOINT: &str =
    "printf '%s\\n' $memory > new; sync new; mv new data; sync .; : > log; sync log";
/// Removes a torn record, which may end with its line break.
const REPAIR: &str = "grep -aE '^<[0-9]+ *>$' log > new || :; sync new; mv new log; sync .";

/// `start` runs before the saves, and `end` after the checkpoint.
fn store(start: &str, end: &str) -> Shell {
    let saves = format!("for i in 1 2; do {LOG}; {REMEMBER}; echo saved; done");
    shell(
        SHOW,
        &format!("{OPEN}; {start}; {saves}; {CHECKPOINT}; {end}"),
    )
}

#[track_caller]
fn later_finding(shell: &Shell, options: &str) -> (String, Value) {
    let (text, report) = test(shell, &format!("{OBSERVE} {options}"), 1);
    assert_eq!(report["causes"], json!([]), "{text}");
    (text, report["later_saves"]["findings"][0].clone())
}

#[track_caller]
fn assert_quiet(shell: &Shell, options: &str) {
    let (text, _) = test(shell, &format!("{OBSERVE} {options}"), 0);
    assert_has(&text, &["!Not tested: saving", "!Note:"]);
}

#[test]
fn an_observer_must_work_at_each_acknowledgement() {
    require!(recorder());
    let show = "[ ! -e dirty ] || { echo 'not closed' >&2; exit 1; }; cat log";
    let program = format!("touch dirty; {}; rm dirty; sync .", twice(REPLACE));
    let options = format!("{OBSERVE} --no-later-saves");
    for options in [&options, &format!("{options} --in-between")] {
        let (text, _) = test(&shell(show, &program), options, 1);
        assert_has(&text, &["1 finding", "not closed"]);
    }
    // The error is the same as before the store exists.
    let unnamed = "echo 1 > t; sync t .; echo saved; mv t f; sync .";
    test(&shell("cat f", unnamed), &options, 1);
    // A line before the store exists acknowledges nothing.
    let greets = "echo 1 > t; echo hello; sync t; mv t f; sync .; echo saved";
    let (text, _) = test(&shell("cat f", greets), &options, 3);
    assert_has(&text, &["--ack", "!finding on"]);
    test(
        &shell("cat f", greets),
        &format!("{options} --ack saved"),
        0,
    );
    let twice = format!("{greets}; {}", greets.replace("1 > t; echo hello", "2 > t"));
    test(&shell("cat f", &twice), &options, 0);
}

#[test]
fn a_restart_must_work_after_a_kill_if_it_works_after_an_exit() {
    require!(recorder());
    let saves = format!("mkdir lock; {}; rmdir lock; sync .", twice(REPLACE));
    let (text, found) = later_finding(&shell("cat log", &saves), "");
    assert_eq!(found["kind"], "no-restart");
    assert_eq!(found["kill"], true);
    assert_has(&text, &["works after a clean exit", "flock"]);
    assert_quiet(&shell("cat log", &format!("rm -rf lock; {saves}")), "");
    // This program can never run twice.
    let once = shell("cat log", &format!("mkdir once; {}", twice(REPLACE)));
    let (text, _) = test(&once, OBSERVE, 3);
    assert_has(&text, &["Not tested (blind): saving after"]);
}

#[test]
fn a_restart_must_keep_what_the_observer_has_shown() {
    require!(recorder());
    let forgets = ": > log; sync log; memory=$(\"${0%/*}/show\")";
    let (text, found) = later_finding(&store(forgets, ":"), "");
    assert_eq!(found["kind"], "dropped");
    assert_has(&text, &["after a kill, the restart removes", "\"<0>\""]);
    // The next run saves the same records again, so only a second kill shows the loss.
    let (_, found) = later_finding(&store(&format!("{forgets}; n=0"), ":"), "");
    assert_eq!(found["kind"], "dropped");
    // This program replaces its data in each run.
    let counts = twice("echo x$(cat log) > t; sync t; mv t log; sync .");
    assert_quiet(&shell("cat log", &counts), "");
}

#[test]
fn a_save_that_shows_only_after_the_exit_is_a_gap_that_no_finding_hides() {
    require!(recorder());
    let program = |log: &str| {
        let saves = format!("{log}; {REMEMBER}; echo saved; {REMEMBER}; echo saved");
        shell(SHOW, &format!("{OPEN}; {REPAIR}; {saves}; {CHECKPOINT}"))
    };
    let remarks = ["after the last printed line", "nothing new at 1 of 2"];
    assert_has(&test(&program(LOG), OBSERVE, 3).0, &remarks);
    let unsynced = program(&LOG.replace("sync log", ":"));
    assert_has(&test(&unsynced, OBSERVE, 1).0, &remarks);
    // A later line does not hide it, but a save may be idle if nothing follows from it.
    let save = |line: &str| format!("{REPLACE}; echo {line}");
    let (first, third) = (save("saved 1"), save("saved 3"));
    for (rest, status) in [
        (save("closed"), 3),
        (REPLACE.replace("new", "a; echo b") + "; echo saved 3", 3),
        (third, 0),
    ] {
        let program = shell("cat log", &format!("{first}; echo saved 2; {rest}"));
        test(&program, &format!("{OBSERVE} --no-later-saves"), status);
    }
    // What only disappears at the exit is no save.
    let removes = format!("touch pid; {}; rm pid", twice(REPLACE));
    let show = "cat log; [ $(wc -l < log) = 1 ] || ls pid 2> /dev/null || :";
    test(
        &shell(show, &removes),
        &format!("{OBSERVE} --no-later-saves"),
        0,
    );
}

#[test]
fn a_checkpoint_at_the_exit_does_not_hide_a_lost_later_save() {
    require!(recorder());
    for recorder in ["auto", "ptrace"] {
        let options = format!("--recorder {recorder}");
        let (text, found) = later_finding(&store(":", "echo closed"), &options);
        assert_eq!(found["kind"], "lost");
        assert_has(&text, &["it is killed", "last complete record"]);
        assert_quiet(&store(REPAIR, ":"), &options);
    }
}

#[test]
fn a_later_save_must_survive_a_power_cut() {
    require!(recorder());
    // After a repair, this program forgets to sync.
    let program = |sync: &str| {
        let torn = "[ -n \"$(tail -c 1 log)\" ] || grep -aqP '\\x00' log";
        let repair = format!("sync=sync; if {torn}; then {REPAIR}; sync={sync}; fi");
        let save = LOG.replace("sync", "$sync");
        shell(SHOW, &format!("{OPEN}; {repair}; {save}; echo saved"))
    };
    let (text, _) = later_finding(&program(":"), "");
    assert_has(&text, &["in the run after a crash", "fix: fsync log"]);
    assert_quiet(&program("sync"), "");
    // A sync that each run lacks is one cause, which the first crash shows.
    let never_syncs = "for i in 1 2; do echo $i > t; mv t f; echo $i; done";
    let (_, report) = test(&shell("cat f", never_syncs), OBSERVE, 1);
    assert_eq!(report["later_saves"]["findings"], json!([]));
    assert_eq!(report["second_crash"], json!([]));
}

#[test]
fn a_new_log_may_be_left_with_only_zeros() {
    require!(recorder());
    // The reader stops at a zero. The writer removes a torn record, unless nothing of it is there.
    let show = "cat log; cat wal 2> /dev/null | tr '\\0' '?' | sed '/?/,$d' | grep -a '>$' || :";
    let program = |is_torn: &str| {
        let repair = REPAIR.replace("log", "wal");
        let save = "printf '<%s%900s>\\n' $(\"${0%/*}/show\" | wc -l) '' >> wal; sync wal .";
        format!("if {is_torn}; then {repair}; fi; {save}; echo saved")
    };
    let (text, _) = later_finding(&shell(show, &program("grep -aqs '[< >]' wal")), "");
    assert_has(&text, &["none of its bytes"]);
    assert_quiet(&shell(show, &program("[ -e wal ]")), "");
}

#[test]
fn a_workload_that_saves_the_same_records_again_is_a_gap() {
    require!(recorder());
    let (text, _) = test(&store(&format!("{REPAIR}; n=0"), ":"), OBSERVE, 3);
    assert_has(&text, &["saves the same data again"]);
}

/// The report of a test whose `$HOME` is the directory `home`, with the file `rescued` in it.
#[track_caller]
fn in_home(shell: &Shell, arguments: &str, status: i32) -> String {
    shell.run_expecting("mkdir -p home; echo precious > home/rescued", 0);
    let line = format!("HOME=$PWD/home afterimage test --level 1 {arguments}");
    let output = shell.run_expecting(&line, status);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn no_run_after_a_crash_changes_the_real_home() {
    require!(recorder());
    let rescue = "[ ! -e t ] || echo torn > ~/rescued";
    let program = format!("{REPLACE}; echo saved");
    let in_program = shell("cat log", &format!("{rescue}; {program}"));
    let in_observer = shell(&format!("{rescue}; cat log"), &program);
    let named = ["home/rescued", "--home"];
    for (shell, options) in [
        (&in_program, "--copy log --observe ./show"),
        (&in_program, "--copy log --observe ./show --recorder ptrace"),
        (&in_program, "--setup 'touch log' --integrity"),
        (&in_program, "--copy log --faults eio@rename1"),
        (&in_observer, "--copy log --observe ./show --no-later-saves"),
    ] {
        let text = in_home(shell, &format!("{options} -- ./program"), 3);
        assert_has(&text, &named);
        let kept = shell.run_expecting("cat home/rescued", 0);
        assert_eq!(kept.stdout, b"precious\n");
    }
    let own_home = "--copy log --home --observe ./show -- ./program";
    assert_has(&in_home(&in_program, own_home, 0), &["!rescued"]);
    // A refused change of an original makes the restart fail, which is not the program's fault.
    let copied = "--copy log --copy home/rescued --observe ./show -- ./program";
    let text = in_home(&in_program, copied, 3);
    assert_has(&text, &["tried to change", "home/rescued"]);
    let kept = in_program.run_expecting("cat home/rescued", 0);
    assert_eq!(kept.stdout, b"precious\n");
}

#[test]
fn a_refusal_names_the_option_only_for_a_file_in_the_home() {
    require!(recorder());
    let shell = shell("", "");
    let in_the_home = "--copy home/rescued -- sh -c 'echo > ~/rescued'";
    assert_has(&in_home(&shell, in_the_home, 2), &["refused", "--home"]);
    let elsewhere = "--copy log -- sh -c \"echo > $PWD/log\"";
    assert_has(&in_home(&shell, elsewhere, 2), &["refused", "!--home"]);
}

#[test]
fn a_time_in_an_error_message_does_not_count_but_another_number_does() {
    require!(recorder());
    let show = |detail: &str| {
        format!("[ -s f ] || {{ echo no store, {detail} >&2; exit 1; }}; cat f; rm -f t")
    };
    let options = format!("{OBSERVE} --no-later-saves");
    let safe = "echo 1 > t; sync t; mv t f; sync .; echo saved";
    let timed = show("at $(date +%T.%N) after $(date +%N) ns");
    test(&shell(&timed, safe), &options, 0);
    test(&shell(&timed, &safe.replace("sync .", ":")), &options, 1);
    let numbered = show("error $(ls | wc -l)");
    test(&shell(&numbered, safe), &options, 1);
}

#[test]
fn a_torn_log_and_a_torn_lock_file_get_a_concrete_fix() {
    require!(recorder());
    let options = format!("{OBSERVE} --no-later-saves");
    let appends = "printf '%900s\\n' x >> log; sync log; echo saved";
    let (text, _) = test(&shell("cat log", appends), &options, 1);
    assert_has(&text, &["unverified fix", "checksum", "!flock"]);
    let show = "[ ! -e db.pid ] || grep -q '^[0-9]' db.pid || exit 1; cat log";
    let locks = format!("echo 77 >> db.pid; sync db.pid; rm db.pid; sync .; {REPLACE}; echo saved");
    let (text, _) = test(&shell(show, &locks), &options, 1);
    assert_has(&text, &["fix", "db.pid", "flock", "!checksum"]);
    let repaired = format!("{TRIM}; {REPLACE}; echo saved");
    let (text, _) = test(&shell("ls; cat log", &repaired), &options, 1);
    assert_has(&text, &["!unverified fix"]);
}

#[test]
fn the_unsynced_files_of_a_new_directory_are_one_finding() {
    require!(recorder());
    let show =
        "cat log; for part in part-*; do [ ! -e $part ] || cat $part/a $part/b $part/c; done";
    let program = |syncs: &str| {
        let fill = "mkdir tmp-$i; echo a > tmp-$i/a; echo b > tmp-$i/b; echo c > tmp-$i/c";
        twice(&format!("{fill}; {syncs}; mv tmp-$i part-$i")).replace("sync log", "sync .")
    };
    let run = |syncs: &str, status| {
        let options = "--copy log --observe ./show --no-later-saves --jobs 1";
        let line = format!("afterimage test {options} -- ./program");
        let output = shell(show, &program(syncs)).run_expecting(&line, status);
        Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ")
    };
    let text = run(":", 1);
    assert_has(
        &text,
        &["1 finding on", "new directory tmp-1", "tmp-1/{a, b, c}"],
    );
    run("sync tmp-$i/*", 0);
    assert_has(&run("sync tmp-$i/[ab]", 1), &["!new directory"]);
}
