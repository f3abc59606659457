//! What a program saves when it is run again after a crash. Each wrong program has a correct twin.

use afterimage_prerequisites::require;
use afterimage_recorder::Test;
use serde_json::{Value, json};

use super::reports::assert_has;
use super::restarts::{ADD_JSON, JSONL, OBSERVE, REPLACE, TRIM, shell, test, twice};
use crate::machine::recorder;

fn finding(report: &Value) -> &Value {
    assert_eq!(report["causes"], json!([]));
    &report["later_saves"]["findings"][0]
}

#[test]
fn a_record_that_is_appended_to_a_torn_one_is_lost() {
    require!(recorder());
    let wrong = shell(JSONL, &twice(ADD_JSON));
    let (text, report) = test(&wrong, OBSERVE, 1);
    assert_has(&text, &["after a power cut, the later save is lost"]);
    assert_has(&text, &["append to log <- torn", "lacks \"{1x}\""]);
    let found = finding(&report);
    assert_eq!(
        (&found["kind"], &found["kill"]),
        (&json!("lost"), &json!(false))
    );
    // The crash ID gives the files on which the program loses the first of its two new records.
    let [file, crash] = [&report["recording_file"], &found["crash"]];
    wrong.run_expecting(
        &format!("afterimage replay {file} --crash {crash} --into left"),
        0,
    );
    let saved = wrong.run_expecting("cd left && ../program > /dev/null && ../show", 0);
    assert_eq!(saved.stdout, b"{1x}\n{2x}\n");
    let texts = "--known 'output lacks' --known misspelt";
    let (_, known) = test(&wrong, &format!("{OBSERVE} {texts}"), 0);
    assert_ne!(known["set_aside"], 0);
    assert_eq!(known["unmatched_known"], json!(["misspelt"]));

    let right = shell(JSONL, &format!("{TRIM}; {}", twice(ADD_JSON)));
    let (text, _) = test(&right, OBSERVE, 0);
    assert_has(&text, &["; saving after", "!Not tested: saving"]);
}

#[test]
fn a_lock_that_a_crash_has_left_is_backdated_and_other_files_keep_their_times() {
    require!(recorder());
    let guarded_by = |name: &str| {
        let save = format!("mkdir {name}; {REPLACE}; rmdir {name}; sync .; echo saved");
        let program = format!("touch began; sync began .; {save}");
        let is_fresh = format!("[ -e {name} ] && ! [ {name} -ot began ]");
        let show = format!("if {is_fresh}; then echo 'it is locked' >&2; exit 1; fi; cat log");
        shell(&show, &program)
    };
    let options = format!("{OBSERVE} --no-later-saves");
    test(&guarded_by("log.lock"), &format!("{options} --depth 2"), 0);
    let (text, _) = test(&guarded_by("blocks"), &options, 1);
    assert_has(&text, &["it is locked"]);
}

#[test]
fn a_fresh_lock_may_stop_the_next_save_but_not_skip_it() {
    require!(recorder());
    let is_fresh = "[ -n \"$(find . -name log.lock -newermt '40 seconds ago')\" ]";
    let guarded = |if_fresh: &str| {
        let save = format!("mkdir -p log.lock; {REPLACE}; rmdir log.lock; echo saved");
        let program = format!("if {is_fresh}; then {if_fresh}; fi; {save}");
        shell("cat log", &program)
    };
    let (text, report) = test(&guarded("echo saved; exit"), OBSERVE, 1);
    assert_eq!(finding(&report)["kind"], "lost");
    assert_has(&text, &["the restart follows the kill at once"]);
    test(&guarded("echo locked >&2; exit 1"), OBSERVE, 0);
}

#[test]
fn a_reader_that_forgives_only_a_torn_end_fails_after_the_next_save() {
    require!(recorder());
    let show = "head -n $(wc -l < log) log | tail -n +2 | tr '\\0' '?' | grep -v '?.*}$' > t || :
        [ $(grep -ac '[[:cntrl:]].*}.*}\\|{.*{' log) = 0 ] || { echo 'bad record' >&2; exit 1; }
        tr -d ' ' < t";
    let (text, report) = test(
        &shell(show, &twice(ADD_JSON)),
        &format!("{OBSERVE} --integrity"),
        1,
    );
    assert_eq!(finding(&report)["kind"], "unreadable");
    assert_has(&text, &["the later save is lost", "bad record"]);
}

#[test]
fn a_save_that_fails_on_a_torn_record_is_tried_again() {
    require!(recorder());
    // The reader forgives only the last line, and the program reads back what it has appended.
    let show = format!("! sed '1d;$d' log | grep -aqvE '^[{{][0-9]* *x[}}]$' && {JSONL}");
    let program =
        format!("{ADD_JSON}; sync log; tail -n 1 log | grep -aq '^{{[^{{[:cntrl:]]*$'; echo saved");
    let program = format!("i=$(wc -l < log); {program}");
    let (text, report) = test(&shell(&show, &program), OBSERVE, 1);
    assert_eq!(finding(&report)["kind"], "unreadable");
    assert_has(&text, &["it ends with status 1 | it runs once more"]);
}

#[test]
fn half_a_record_or_a_lock_that_a_kill_leaves_spoils_the_next_save() {
    require!(recorder());
    let halves = twice("printf '{' >> log; sync log; echo $i} >> log");
    let locks = format!("if mkdir lock; then {REPLACE}; rmdir lock; fi; echo saved");
    for (show, wrong, repair) in [(JSONL, halves, TRIM), ("cat log", locks, "rm -rf lock")] {
        let (text, report) = test(&shell(show, &wrong), OBSERVE, 1);
        assert_eq!(finding(&report)["kind"], "lost", "{text}");
        test(&shell(show, &format!("{repair}; {wrong}")), OBSERVE, 0);
    }
}

#[test]
fn a_program_may_refuse_neither_a_stale_lock_nor_a_torn_append() {
    require!(recorder());
    let locks = format!(
        "mkdir lock; {}; rmdir lock; sync .; echo saved",
        ADD_JSON.replace("log", "log; sync log")
    );
    let (_, report) = test(&shell(JSONL, &locks), OBSERVE, 1);
    let found = finding(&report);
    assert_eq!(
        (&found["kind"], &found["kill"]),
        (&json!("no-restart"), &json!(true))
    );
    let strict = format!(
        "[ $(tr -cd '\\0' < log | wc -c) = 0 ]; {TRIM}; {}",
        twice(ADD_JSON)
    );
    let (_, report) = test(&shell(JSONL, &strict), OBSERVE, 1);
    assert_eq!(finding(&report)["kind"], "no-restart");
}

#[test]
fn times_and_a_record_of_the_recovery_are_no_loss() {
    require!(recorder());
    let timed = twice(&format!("i=$(date +%N); {ADD_JSON}"));
    test(&shell(JSONL, &timed), OBSERVE, 1);
    test(&shell(JSONL, &format!("{TRIM}; {timed}")), OBSERVE, 0);
    let seal = "[ $(tr -cd '\\0' < log | wc -c) = 0 ] && [ -z \"$(tail -c 1 log)\" ] ||
        printf '\\n{recovered}\\n' >> log";
    test(
        &shell(JSONL, &format!("{seal}; {}", twice(ADD_JSON))),
        OBSERVE,
        0,
    );
    // A count that stays the same at the first save shows the loss.
    let count = format!("{JSONL} | wc -l");
    test(&shell(&count, &twice(ADD_JSON)), OBSERVE, 1);
    // A count that differs in another way proves nothing, and must not pass either.
    let seal = seal.replace("{recovered}", "{a}\\n{b}\\n{c}");
    let sealing = shell(&count, &format!("{seal}; {}", twice(ADD_JSON)));
    let (text, _) = test(&sealing, OBSERVE, 3);
    assert_has(
        &text,
        &["Not tested (blind): saving after some interrupted appends"],
    );
}

#[test]
fn the_report_says_so_if_the_options_leave_out_later_saves() {
    require!(recorder());
    let appends = shell(JSONL, &twice(ADD_JSON));
    let warning = "Not tested: saving after a crash tears the end of log";
    for options in [
        "--check ./count --no-later-saves",
        "--observe ./show --no-later-saves",
    ] {
        assert_has(&test(&appends, options, 0).0, &[warning]);
        let replaces = shell("cat log", &twice(REPLACE));
        let (text, report) = test(&replaces, options, 0);
        assert_has(&text, &["Not tested: saving after a crash", "!tears"]);
        assert_eq!(
            report["later_saves"]["not_tested"]
                .as_array()
                .unwrap()
                .len(),
            1
        );
    }
    let replaces = shell("cat log", &twice(REPLACE));
    let (text, _) = test(&replaces, "--old-or-new", 0);
    assert_has(&text, &["Not tested: saving after a crash (--observe)"]);
    assert_has(&test(&replaces, OBSERVE, 0).0, &["!Not tested: saving"]);
    assert!(include_str!("../../../docs/io-errors.md").contains("# After a crash\n"));
}

#[test]
fn a_program_runs_again_only_if_it_is_trusted_and_changes_no_other_file() {
    require!(recorder());
    let counts = shell(
        JSONL,
        &format!("echo >> \"${{0%/*}}/runs\"; {}", twice(ADD_JSON)),
    );
    assert_has(&test(&counts, OBSERVE, 3).0, &["tried to change", "/runs"]);
    assert_eq!(std::fs::read(counts.path().join("runs")).unwrap(), b"\n");

    let shell = shell(JSONL, &twice(ADD_JSON));
    shell.run_expecting("afterimage record --copy log -o r.rec -- ./program", 0);
    let explore = format!("afterimage explore r.rec --level 1 {OBSERVE}");
    shell.run_expecting(&explore, 1);
    let foreign = format!("XDG_STATE_HOME=$PWD/other {explore}");
    shell.run_expecting(&foreign, 2);
    for shard in 0..2 {
        shell.run(&format!(
            "{foreign} --trust-recording --shard {shard}/2 --json {shard}.json"
        ));
    }
    let merged = shell.json("afterimage merge 0.json 1.json --json -", 1);
    assert_eq!(finding(&merged)["path"], "log");
}

#[test]
fn the_library_tests_later_saves_too() {
    require!(recorder());
    let test = Test::new(["sh", "-c", &twice(ADD_JSON)]).setup("echo {0} > log");
    let test = test.observe(JSONL);
    let (report, _) = test.report().unwrap();
    assert_eq!(report.later_saves.unwrap().findings[0].kind, "lost");
    assert!(test.no_later_saves().run().unwrap().0);
}

#[test]
fn a_program_that_cannot_save_again_is_blind_unless_the_user_opts_out() {
    require!(recorder());
    let save = format!("{REPLACE}; echo saved");
    for (first, why) in [
        ("mkdir once", "continue where it stopped"),
        ("[ -z \"$AFTERIMAGE_JOB\" ] || exit 0", "no run after one"),
    ] {
        let once = shell("cat log", &format!("{first}; {save}"));
        let (_, report) = test(&once, OBSERVE, 3);
        let blind = report["coverage"]["blind"].to_string();
        assert_has(&blind, &[why, "--no-later-saves"]);
        test(&once, &format!("{OBSERVE} --no-later-saves"), 0);
    }
    let again = shell("cat log", &format!("mkdir -p once; {save}"));
    test(&again, OBSERVE, 0);
}

#[test]
fn no_shard_is_blind_for_a_workload_that_has_nothing_to_save_at_its_end() {
    require!(recorder());
    let resumes = format!("while [ $(wc -l < log) -lt 3 ]; do {REPLACE}; wc -l < log; done");
    let shell = shell("cat log", &resumes);
    shell.run_expecting("afterimage record --copy log -o r.rec -- ./program", 0);
    for shard in 0..6 {
        let explore = format!("afterimage explore r.rec --level 1 {OBSERVE} --shard {shard}/6");
        shell.run_expecting(&explore, 0);
    }
}

/// Each program stands for one with random data, whose first runs after a crash happen to differ
/// from those without one.
#[test]
fn random_data_is_no_loss() {
    require!(recorder());
    let options = format!("{OBSERVE} --allow-write runs");
    let save = format!("{}; echo saved", REPLACE.replace("new", "row $v"));
    let count = "$(echo >> ${0%/*}/runs/n; wc -l < ${0%/*}/runs/n)";
    for (usual, other, unlucky_runs, status) in [
        ("$(date +%N)", "-$(date +%N)", 1000, 0),
        // A race would look the same.
        ("heads", "tails", 7, 3),
        // No chance explains this.
        ("heads", "tails", 1000, 1),
    ] {
        let pick =
            format!("v={usual}; if [ -e t ] && [ {count} -le {unlucky_runs} ]; then v={other}; fi");
        let shell = shell("cat log", &format!("{pick}; {save}"));
        shell.run_expecting("mkdir runs", 0);
        test(&shell, &options, status);
    }
}

#[test]
fn a_leftover_is_tried_once_there_is_data_to_lose() {
    require!(recorder());
    let check = "for key in $(cat $2); do grep -qx $key $1/db || exit; done";
    let save = "key=id$(date +%N); { cat db || :; echo $key; } > t; sync t; mv t db; sync .";
    for (recovery, status) in [(": > db; sync db", 1), ("rm t", 0)] {
        let start = format!("if [ -e t ]; then {recovery}; fi");
        let program = format!("{start}; for i in 1 2; do {save}; echo $key; done");
        let shell = shell("cat db 2> /dev/null; true", &program);
        shell.script("check", &format!("#!/bin/sh\n{check}\n"));
        test(&shell, OBSERVE, status);
        test(&shell, "--check ./check", status);
    }
}

#[test]
fn each_leftover_is_tried_once_there_is_data_to_lose_even_after_a_greeting() {
    require!(recorder());
    let check = "for key in $(grep id $2); do grep -qx $key $1/db || exit; done";
    let save = "key=id$(date +%N); { cat db || :; echo $key; } > t; sync t; mv t db; sync .";
    let others = "for name in a b c d e; do : > $name; rm $name; done";
    let outside = &*format!("${{TMPDIR:-/tmp}}/lock-{}", std::process::id());
    for (lock, before, options, wrong) in [
        (outside, ":", OBSERVE, true),
        (outside, ":", "--check ./check", true),
        (outside, ":", "--check ./check", false),
        ("lock", others, "--check ./check", true),
    ] {
        let start = format!("if {wrong} && [ -e {lock} ]; then : > db; sync db; fi; echo hello");
        let locked = format!("{before}; : > {lock}; {save}; rm {lock}; echo $key");
        let program = format!("{start}; for i in 1 2; do {locked}; done");
        let shell = shell("cat db 2> /dev/null; true", &program);
        shell.script("check", &format!("#!/bin/sh\n{check}\n"));
        test(&shell, options, wrong.into());
    }
}

/// The program stands for one whose recovery has a race.
#[test]
fn a_loss_that_comes_only_sometimes_is_no_pass() {
    require!(recorder());
    let options = format!("{OBSERVE} --allow-write runs");
    let count = "$(echo >> ${0%/*}/runs/n; wc -l < ${0%/*}/runs/n)";
    for (harm, status) in [(": > log; sync log", 3), ("echo saved; exit", 3), (":", 0)] {
        let race = format!("if [ -e t ] && [ {count} -le 2 ]; then {harm}; fi");
        let shell = shell("cat log", &format!("{race}; {REPLACE}; echo saved"));
        shell.run_expecting("mkdir runs", 0);
        let (text, _) = test(&shell, &options, status);
        assert_eq!(text.contains("but not each time"), status == 3, "{text}");
    }
}

#[test]
fn a_workload_that_deletes_a_random_record_does_not_excuse_the_loss_of_all() {
    require!(recorder());
    let recovery = "if [ -e t ]; then sync t; mv t log; sync .; fi";
    let delete = "all=$(grep -vx \"$(grep id log | shuf -n 1)\" log || :)";
    let add = "all=$(echo \"$all\"; echo new$(date +%N)); echo \"$all\" > t";
    let saves = format!("for i in 1 2; do {add}; sync t; mv t log; sync .; echo saved; done");
    let shell = shell("cat log", &format!("{recovery}; {delete}; {saves}"));
    shell.run_expecting("seq -f id%g 3 > log", 0);
    // The test is blind, or has a finding if each round happens to name the same record.
    let line = "afterimage test --copy log --jobs 1 --level 1 --observe ./show -- ./program 2>&1";
    let output = shell.run_expecting(&format!("{line}; [ $? != 0 ]"), 0);
    let text = String::from_utf8_lossy(&output.stdout);
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    assert_has(&text, &["before the restart, and lacks it afterwards"]);
}

#[test]
fn sqlite_passes_with_random_values() {
    require!(recorder());
    require!(afterimage_prerequisites::program("sqlite3"));
    let add = "sqlite3 db 'pragma synchronous=extra; insert into t values(random())'";
    let shell = shell("sqlite3 db .dump", &twice(add));
    let setup = "--setup \"sqlite3 db 'create table t(a)'\"";
    test(&shell, &format!("{setup} {OBSERVE}"), 0);
}

#[test]
fn a_lost_record_is_found_among_random_numbers() {
    require!(recorder());
    let random = twice(&format!(
        "i=$(od -An -N2 -td2 /dev/urandom | xargs); {ADD_JSON}"
    ));
    let (_, report) = test(&shell(JSONL, &random), OBSERVE, 1);
    assert_eq!(finding(&report)["kind"], "lost");
}

#[test]
fn a_record_that_is_stored_behind_half_of_another_in_a_map_is_lost() {
    require!(recorder());
    require!(afterimage_prerequisites::program("python3"));
    for (end, status) in [("map.find(bytes(1), 0)", 1), ("map.rfind(b';', 0) + 1", 0)] {
        let program = format!(
            "exec python3 -IS -c \"
import mmap, os
os.truncate('log', 4096)
map = mmap.mmap(os.open('log', os.O_RDWR), 0)
def store(at, text): map[at:at + len(text)] = text; map.flush()
for _ in range(2):
    at, number = max(4, {end}), map[:].count(b';')
    store(at, b'<%d' % number); store(at + 2, b'>;')
    print('saved', number, flush=True)\""
        );
        let show = "tail -c +5 log | tr ';' '\\n' | grep -ax '<[0-9]>'; true";
        test(&shell(show, &program), OBSERVE, status);
    }
}

#[test]
fn a_power_cut_tears_the_stores_that_one_sync_saves() {
    require!(recorder());
    require!(afterimage_prerequisites::program("python3"));
    for (end, status) in [
        ("len(map[:].rstrip(bytes(1)))", 1),
        ("4 + 1000 * number", 0),
    ] {
        let program = format!(
            "exec python3 -IS -c \"
import mmap, os, re
os.truncate('log', 8192)
map = mmap.mmap(os.open('log', os.O_RDWR), 0)
for _ in range(2):
    number = len(re.findall(b'<.{{997}}>', map[:].replace(bytes(1), b'')))
    at = {end}
    map[at:at + 1000] = b'<%-997d>' % number + bytes([10]); map.flush()
    print('saved', number, flush=True)\""
        );
        let show = "tr -d '\\0' < log | awk 'length == 999 { print $1 }'";
        test(&shell(show, &program), OBSERVE, status);
    }
}
