//! `--faults`: shell scripts that handle I/O errors well or badly. Most replace the file `data`,
//! which says `old`, by one that says `new`.

use afterimage_prerequisites::{program, require};
use afterimage_recorder::{Test, TestOutcome};
use serde_json::{Value, json};

use super::Shell;
use super::shell::recorders;
use crate::machine::{ptrace, recorder};

const OLD_OR_NEW: &str = r#"#!/bin/sh
case $(tr -d ' ' < "$1/data") in
    new) ;;
    old) [ ! -s "$2" ] || { echo 'the new data is gone'; exit 1; } ;;
    *) echo 'the data is broken'; exit 1 ;;
esac
"#;
const REPLACES: &str = "--setup 'echo old > data; printf %9000s > junk' --check ./old-or-new";
/// Three pages in one call.
const WRITE: &str = "printf %9000s new | dd of=t bs=9000 iflag=fullblock status=none";
const PUBLISH: &str = "sync t; mv t data; sync .; echo saved";

/// The log must have no hole, up to the length that was printed last.
const NO_HOLE: &str = r#"#!/bin/sh
len=$(tail -n 1 "$2")
[ -n "$len" ] || exit 0
[ "$(head -c "$len" "$1/log" | tr -d '\0' | wc -c)" = "$len" ] || { echo 'a hole'; exit 1; }
"#;
const APPENDS: &str = "--setup ': > log' --check ./no-hole";

fn shell(program: &str) -> Shell {
    let shell = Shell::new();
    shell.script("old-or-new", OLD_OR_NEW);
    shell.script("no-hole", NO_HOLE);
    shell.script("program", &format!("#!/bin/sh\n{program}\n"));
    shell
}

#[track_caller]
fn test(program: &str, options: &str, status: i32) -> Value {
    let options = format!("--level 1 --profile ext4-ordered {options}");
    shell(program).test(&options, "./program", status)
}

/// Each finding as `KIND: CALL PATH`.
fn findings(report: &Value) -> Vec<String> {
    let all = report["io_faults"]["findings"].as_array().expect("a list");
    let word = |one: &Value, key| one[key].as_str().expect("a text").to_owned();
    let text = |one| {
        format!(
            "{}: {} {}",
            word(one, "kind"),
            word(one, "call"),
            word(one, "path")
        )
    };
    all.iter().map(text).collect()
}

fn left_out(report: &Value) -> String {
    report["coverage"]["left_out"].to_string()
}

#[test]
fn a_program_that_stops_at_each_error_passes() {
    require!(recorder());
    let shell = shell(&format!("set -e; {WRITE}; {PUBLISH}"));
    let report = shell.test(
        &format!("{REPLACES} --faults all --require-complete"),
        "./program",
        0,
    );
    // EIO from the create, the write, two syncs and the rename, and a full disk at the write.
    assert_eq!(report["io_faults"]["targets"], 6);
    assert_eq!(report["io_faults"]["tried"], 6);
    assert_eq!(report["io_faults"]["suppressed"], 0);
    let plain = shell.run_expecting(&format!("afterimage test {REPLACES} -- ./program"), 0);
    assert!(String::from_utf8_lossy(&plain.stdout).contains("a full disk (--faults all)"));
}

#[test]
fn an_ignored_short_write_is_reported_and_can_be_repeated() {
    require!(recorder());
    let shell = shell(&format!("{WRITE}; {PUBLISH}"));
    let run = |faults: &str| {
        let options = format!("{REPLACES} --faults {faults} --json r.json --html r.html");
        let output = shell.run_expecting(&format!("afterimage test {options} -- ./program"), 1);
        let report = std::fs::read(shell.path().join("r.json")).expect("a report");
        let report: Value = serde_json::from_slice(&report).expect("JSON");
        (String::from_utf8_lossy(&output.stdout).into_owned(), report)
    };
    let (text, report) = run("full");
    assert_eq!(findings(&report), ["wrong-result: write t"]);
    let finding = &report["io_faults"]["findings"][0];
    let field = |key: &str| finding[key].as_str().expect("a text");
    for expected in [
        "write t is short: the disk is full at byte 4,096",
        "rename t -> data\n",
        "print \"saved\"\n",
        "data has 4,096 bytes instead of 9,000",
        "result: the data is broken",
        "fix: stop at the error, and skip the rename to data",
        &format!("repeat with: --faults {}\n", field("fault")),
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let (_, again) = run(field("fault"));
    assert_eq!(again["io_faults"]["tried"], 1);
    assert_eq!(again["io_faults"]["findings"][0]["what"], finding["what"]);
    let (file, crash) = (field("recording_file"), field("crash"));
    shell.run_expecting(
        &format!("afterimage replay {file} --crash {crash} --into left"),
        0,
    );
    shell.run_expecting("./old-or-new left left.acks", 1);
}

#[test]
fn an_append_that_fits_into_its_block_is_cut_short_too() {
    require!(recorder());
    let options = "--setup 'echo a > log' --check ./no-hole --no-later-saves --faults full --require-complete";
    let append = "echo second >> log";
    let report = test(&format!("{append}; sync log; echo 9"), options, 1);
    assert_eq!(findings(&report), ["wrong-result: write log"]);
    let what =
        "write log is short: the disk is full at byte 5 of the file, as if a block ended there";
    let found = report["io_faults"]["findings"][0]["what"].to_string();
    assert!(found.contains(what), "{found}");
    let careful = format!("set -e; {append}; sync log; wc -c < log");
    assert_eq!(test(&careful, options, 0)["io_faults"]["tried"], 1);
    // A record of two bytes at an even offset never crosses the end of a block.
    let report = test("echo b >> log; sync log; echo 4", options, 1);
    let found = &report["io_faults"]["findings"][0]["what"];
    assert_eq!(found, "write log fails with ENOSPC");
}

#[test]
fn faults_without_a_call_to_fail_do_not_pass() {
    require!(recorder());
    let overwrites = "echo new | dd of=data conv=notrunc,fsync status=none";
    let report = test(overwrites, &format!("{REPLACES} --faults full"), 3);
    assert!(left_out(&report).contains("a full disk, because no call"));
    let report = test(overwrites, &format!("{REPLACES} --faults full,fsync"), 0);
    assert!(
        report["notes"]
            .to_string()
            .contains("not tested: a full disk")
    );
}

#[test]
fn freeing_space_helps_and_waiting_for_it_is_no_hang() {
    require!(recorder());
    let options = format!("{REPLACES} --faults full");
    let retry = |between| format!("{WRITE} || {{ {between}; {WRITE}; }}; {PUBLISH}");
    assert_eq!(
        test(&retry("rm junk"), &options, 0)["io_faults"]["tried"],
        1
    );
    assert_eq!(
        findings(&test(&retry(":"), &options, 1)),
        ["wrong-result: write t"]
    );
    let waits = format!("until echo new > t; do sleep 0.01; done; {PUBLISH}");
    assert_eq!(
        test(&waits, &options, 0)["io_faults"]["waited_for_space"],
        1
    );
}

#[test]
fn a_file_that_is_rewritten_in_place_is_lost_on_a_full_disk() {
    require!(recorder());
    let report = test("echo new > data", &format!("{REPLACES} --faults full"), 1);
    assert_eq!(findings(&report), ["damaged: write data"]);
    let finding = &report["io_faults"]["findings"][0];
    assert_eq!(finding["lost"], json!(["data has 0 bytes instead of 4"]));
    let ending = finding["then"][0].as_str().expect("a step");
    assert!(ending.starts_with("it exits with status 1: "), "{ending}");
}

#[test]
fn a_failed_read_is_not_the_end_of_the_file() {
    require!(recorder());
    let program = format!("sed s/old/new/ data > t; {PUBLISH}");
    let report = test(&program, &format!("{REPLACES} --faults eio@read1"), 1);
    assert_eq!(findings(&report), ["wrong-result: read data"]);
}

#[test]
fn failed_syncs_that_are_ignored_or_retried_lose_data() {
    require!(recorder());
    let program = "echo new > t; sync t || sync t; mv t data; sync .; echo saved";
    let report = test(program, &format!("{REPLACES} --faults fsync"), 1);
    let expected = ["power-cut: fsync t", "power-cut: fsync directory ."];
    assert_eq!(findings(&report), expected);
}

#[test]
fn a_restart_must_not_build_on_the_pages_of_a_failed_sync() {
    require!(recorder());
    let append = |len| format!("set -e; printf %{len}s >> log; sync log; wc -c < log");
    let options = format!("{APPENDS} --no-later-saves --faults fsync");
    let report = test(&append(5000), &options, 1);
    assert_eq!(findings(&report), ["power-cut: fsync log"]);
    let then = report["io_faults"]["findings"][0]["then"].to_string();
    assert!(
        then.contains("it is restarted") && then.contains("10000"),
        "{then}"
    );
    // The next record makes the whole page dirty again.
    assert_eq!(test(&append(1500), &options, 0)["complete"], true);
    // There, the next process does not find the pages in the cache.
    for profile in ["btrfs", "ext4-journal"] {
        let options = format!("{options} --level 1 --profile {profile}");
        let report = shell(&append(5000)).test(&options, "./program", 0);
        assert_eq!(report["io_faults"]["tried"], 1);
    }
}

#[test]
fn what_fails_without_the_fault_is_not_reported_again() {
    require!(recorder());
    let options = format!("{REPLACES} --faults fsync");
    let report = test(
        "set -e; echo new > t; sync t; mv t data; echo saved",
        &options,
        1,
    );
    assert_eq!(report["causes"][0]["missing"]["sync"], ".");
    assert_eq!(
        (findings(&report).len(), &report["io_faults"]["tried"]),
        (0, &json!(1))
    );
    // This one breaks its file whenever it is run twice.
    let program = format!("set -e; sed 's/new/newer/; s/old/new/' data > t; {PUBLISH}");
    let report = test(&program, &options, 3);
    assert_eq!(report["io_faults"]["suppressed"], 1);
    assert!(
        left_out(&report).contains("restarted without a fault"),
        "{report}"
    );
}

#[test]
fn a_restart_that_always_fails_is_not_tested() {
    require!(recorder());
    let program = format!("set -e; grep -q old data; echo new > t; {PUBLISH}");
    let report = test(&program, &format!("{REPLACES} --faults fsync"), 3);
    assert!(left_out(&report).contains("some restarts"), "{report}");
}

#[test]
fn an_observer_claims_nothing_after_a_skipped_line() {
    require!(recorder());
    for line in ["saved $f", "saved"] {
        let save = format!("echo 1 > .t && sync .t && mv .t $f && sync . && echo {line}");
        let program = format!("for f in a b; do {save}; done; true");
        let report = test(&program, "--observe 'grep . * || true' --faults fsync", 3);
        assert!(left_out(&report).contains("skips a line"), "{report}");
    }
}

#[test]
fn a_full_disk_cuts_a_copy_short_under_ptrace() {
    require!(ptrace());
    require!(program("python3"));
    for copy in [
        "os.sendfile(t, os.open(sys.argv[0] + '.new', 0), 0, 1 << 20)",
        "r, w = os.pipe(); os.write(w, b' ' * 9000 + b'new'); os.splice(r, t, 1 << 20)",
    ] {
        let shell = shell(&format!("set -e; python3 \"$0.py\"; {PUBLISH}"));
        let open = "import os, sys\nt = os.open('t', os.O_WRONLY | os.O_CREAT)";
        shell.script("program.py", &format!("{open}\n{copy}\n"));
        shell.script("program.py.new", &format!("{:>9000}", "new"));
        let options = format!("{REPLACES} --level 1 --recorder ptrace --faults full");
        let report = shell.test(&options, "./program", 1);
        assert_eq!(findings(&report), ["wrong-result: write t"]);
    }
}

#[test]
fn an_error_path_may_hang_or_stop_the_next_start_or_be_unsafe() {
    require!(recorder());
    let on_error = |handler| {
        let program = format!(
            "set -e; [ ! -e broken ]; echo new > t; sync t; mv t data || {handler}; sync .; echo saved"
        );
        let limit = if handler == "sleep 1000" { "1s" } else { "20s" };
        let options = format!("{REPLACES} --faults eio@rename1 --check-limit {limit}");
        findings(&test(&program, &options, 1))
    };
    assert_eq!(on_error("sleep 1000"), ["hang: rename t"]);
    assert_eq!(
        on_error("{ : > broken; exit 1; }"),
        ["no-restart: rename t"]
    );
    assert_eq!(
        on_error("{ cat t > data; sync data; }"),
        ["error-handling: rename t"]
    );
}

#[test]
fn faults_that_were_not_tried_do_not_pass() {
    require!(recorder());
    let program = format!("set -e; echo new > t; {PUBLISH}");
    let report = test(&program, &format!("{REPLACES} --faults eio@rename2"), 3);
    assert!(left_out(&report).contains("1 of 1 I/O fault: the program did not make that call"));
    let report = test(&program, &format!("{REPLACES} --faults all --time 1ms"), 3);
    assert!(left_out(&report).contains("all I/O faults: the search was stopped"));
    let options = format!("{REPLACES} --faults eio@rename1,eio@rename2");
    test(&program, &options, 0);
    test(&program, &format!("{options} --require-complete"), 3);
    // Only the first run gets what comes through a pipe.
    let shell = shell(&format!("set -e; read word; echo $word > t; {PUBLISH}"));
    let line = format!("afterimage test {REPLACES} --faults fsync --json - -- ./program");
    let report = shell.json(&format!("echo new | {line}"), 3);
    assert!(left_out(&report).contains("run again without one, it exits with status 1"));
    shell.json(&format!("echo new > input; {line} < input"), 0);
    shell.refuses("test --faults rot -- true", 2, "--help");
}

#[test]
fn shards_divide_the_faults_of_a_recording() {
    require!(recorder());
    let shell = shell(&format!("echo new > t; {PUBLISH}"));
    shell.run_expecting(
        "afterimage record --setup 'echo old > data' -o r.rec -- ./program",
        0,
    );
    let explore = "explore r.rec --check ./old-or-new --level 1 --faults all";
    let whole = shell.json(&format!("afterimage {explore} --json -"), 1);
    for shard in 0..2 {
        shell.run(&format!(
            "afterimage {explore} --shard {shard}/2 --json {shard}.json"
        ));
    }
    let merged = shell.json("afterimage merge 0.json 1.json --json -", 1);
    let sorted = |report| std::collections::BTreeSet::from_iter(findings(report));
    assert_eq!(sorted(&merged), sorted(&whole));
    assert_eq!(merged["io_faults"]["tried"], whole["io_faults"]["tried"]);
    assert_eq!(merged["complete"], whole["complete"]);
    // The faults run the stored command, even if there is a check.
    shell.run_expecting("rm -r state", 0);
    shell.refuses(explore, 2, "--trust-recording");
}

#[test]
fn the_library_injects_faults_too() {
    require!(recorder());
    let test = Test::new(["sh", "-c", "echo new > t; sync t; mv t data; sync ."])
        .setup("echo old > data")
        .check(|dir, _| match std::fs::read(dir.join("data")).as_deref() {
            Ok(b"old\n" | b"new\n") => Ok(()),
            _ => Err("the data is broken".to_owned()),
        });
    let (report, text) = test.faults("full".parse().unwrap()).report().unwrap();
    assert_eq!(
        report.outcome(/* require_complete */ false),
        TestOutcome::Failed
    );
    assert!(
        text.starts_with("error handling: after a failed write"),
        "{text}"
    );
    assert_eq!(
        report.io_faults.unwrap().findings[0].what,
        "write t fails with ENOSPC"
    );
}

#[test]
fn a_sync_after_a_failed_one_saves_only_the_mapped_pages_that_are_stored_again() {
    require!(recorder());
    require!(program("python3"));
    let saving = |on_error| {
        format!(
            "exec python3 -c \"
import mmap, os
map = mmap.mmap(os.open('data', os.O_RDWR), 0)
def store(at, text): map[at:at + len(text)] = text; map.flush()
try: store(0, b'new')
except OSError: {on_error}
print('saved')\""
        )
    };
    let two_pages = "--setup 'printf %-8192s old > data' --check ./old-or-new --faults fsync";
    for recorder in recorders() {
        // The status with FUSE, which sees each store, and with ptrace.
        for (on_error, statuses) in [
            ("store(0, b'new')", [0, 3]),
            ("store(4096, b' ')", [1, 3]),
            ("map.flush()", [1, 3]),
            ("pass", [1, 1]),
            (
                "os.write(os.open('data', os.O_RDWR), b'new'); map.flush()",
                [0, 0],
            ),
        ] {
            let status = statuses[usize::from(recorder == "ptrace")];
            let options = format!("{two_pages} --recorder {recorder}");
            let report = test(&saving(on_error), &options, status);
            match status {
                1 => assert_eq!(findings(&report), ["power-cut: fsync data"]),
                3 => assert!(left_out(&report).contains("mapped pages"), "{report}"),
                _ => (),
            }
        }
    }
}
