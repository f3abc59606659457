//! A pass claims only what was tested, and what a program or a recording contains is only data.

use std::fs;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::Recording;
use serde_json::{Value, json};

use super::Shell;
use crate::machine::recorder;

/// One acknowledged write, with and without its syncs.
const SAFE: &str = "sh -c 'echo 1 1<> a; sync a .; echo saved'";
const UNSAFE: &str = "sh -c 'echo 1 > a; echo saved'";
const HAS_A: &str = "#!/bin/sh\n[ ! -s \"$2\" ] || grep -qs 1 \"$1/a\"\n";

impl Shell {
    /// With the check `./has-a`.
    fn for_one_file() -> Self {
        let shell = Shell::new();
        shell.script("has-a", HAS_A);
        shell
    }

    #[track_caller]
    fn text(&self, line: &str, status: i32) -> String {
        String::from_utf8(self.run_expecting(line, status).stdout).expect("text")
    }

    #[allow(clippy::disallowed_methods)] // A real file.
    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path().join(name)).expect(name)
    }
}

#[test]
fn a_pass_says_what_was_tried_and_what_was_not() {
    require!(recorder());
    let shell = Shell::for_one_file();
    let options = "--require-complete --check ./has-a --json r.json --html r.html";
    let text = shell.text(&format!("afterimage test {options} -- {SAFE}"), 0);
    let headline = "NOTHING FOUND on ext4-ordered. 4 file operations, ";
    assert_eq!(text.lines().count(), 6, "{text}");
    assert!(text.contains("after 1 of 1 printed line"), "{text}");
    assert!(text.starts_with(headline), "{text}");
    assert!(text.contains("\nNot tested: I/O errors"), "{text}");
    assert!(
        text.contains("\nNot tested: saving after a crash"),
        "{text}"
    );
    assert!(shell.read("r.html").contains(headline));
    let report: Value = serde_json::from_str(&shell.read("r.json")).expect("JSON");
    assert_eq!(report["coverage"]["acknowledgements"], 1);
    assert_eq!(report["coverage"]["acknowledgements_tested"], 1);
    assert_eq!(report["coverage"]["left_out"], json!([]));
    assert_eq!(report["warnings"], json!([]));
}

#[test]
fn a_search_that_tested_nothing_does_not_pass() {
    require!(recorder());
    let shell = Shell::for_one_file();
    let options = "--time 1ns --check ./has-a --shard 0/1 --json 0.json";
    let test = format!("afterimage test {options} -- {UNSAFE}");
    for line in [&*test, "afterimage merge 0.json"] {
        let text = shell.text(line, 3);
        assert!(text.starts_with("NOTHING TESTED: "), "{text}");
    }
}

/// The check fails while it is recorded for the second crash, which leaves that recovery untested.
#[test]
fn a_recovery_that_cannot_be_recorded_is_a_blind_gap() {
    require!(recorder());
    let shell = Shell::for_one_file();
    let picky = "#!/bin/sh\ncase $LD_PRELOAD in */preload.so*) exit 1; esac\nexec ./has-a \"$@\"\n";
    shell.script("picky", picky);
    shell.run_expecting(&format!("afterimage record -o a.rec -- {SAFE}"), 0);
    let explore = "afterimage explore a.rec --depth 2 --check ./picky --shard 0/1 --json 0.json";
    for line in [explore, "afterimage merge 0.json"] {
        let text = shell.text(line, 3);
        assert!(text.starts_with("BLIND: "), "{text}");
        assert!(
            text.contains("\nNot tested (blind): the rest of some recov"),
            "{text}"
        );
    }
}

/// The only acknowledgement falls to one of the shards.
#[test]
fn merged_shards_cover_what_the_whole_search_covers() {
    require!(recorder());
    let shell = Shell::for_one_file();
    shell.run_expecting(&format!("afterimage record -o a.rec -- {SAFE}"), 0);
    for shard in 0..2 {
        let options = format!("--require-complete --shard {shard}/2 --json {shard}.json");
        shell.run_expecting(
            &format!("afterimage explore a.rec --check ./has-a {options}"),
            0,
        );
    }
    let merged = shell.json(
        "afterimage merge 0.json 1.json --require-complete --json -",
        0,
    );
    assert_eq!(merged["coverage"]["acknowledgements_tested"], 1, "{merged}");
    let half = shell.json("afterimage merge 1.json --json -", 3);
    assert!(half["coverage"]["left_out"].to_string().contains("0/2"));

    let mut earlier: Value = serde_json::from_str(&shell.read("0.json")).expect("JSON");
    earlier.as_object_mut().expect("fields").remove("coverage");
    shell.script("earlier.json", &earlier.to_string());
    for files in ["earlier.json 1.json", "1.json earlier.json"] {
        let text = shell.text(&format!("afterimage merge --require-complete {files}"), 3);
        assert!(text.starts_with("INCOMPLETE"), "{text}");
    }
}

#[test]
fn reports_without_coverage_are_merged_and_claim_none() {
    let shell = Shell::new();
    let write = |changes: Value| {
        let mut report = json!({
            "recording": "0x0000000000000001", "search": "check ./check, level 2, depth 1",
            "operations": 4, "crash_points": 9, "states": 20, "checks": 7, "complete": true,
            "profile": "ext4-ordered", "causes": [], "posix_only": [], "recoveries": 0,
            "second_crash": [], "set_aside": 0, "restarts": false, "notes": [], "wall_s": 0.5,
            "shard": {"number": 0, "of": 1},
        });
        for (name, value) in changes.as_object().expect("fields") {
            report[name] = value.clone();
        }
        shell.script("0.json", &report.to_string());
    };
    write(json!({}));
    let text = shell.text("afterimage merge 0.json", 0);
    assert!(text.contains("\nNot tested: unknown"), "{text}");
    let start = "NOTHING FOUND on ext4-ordered.";
    assert!(text.starts_with(start), "{text}");
    shell.run_expecting("afterimage merge 0.json --require-complete", 3);
    for (changes, status) in [
        (json!({"checks": 0, "complete": false}), 3),
        (json!({"wall_s": -1e300}), 2),
        (json!({"shard": {"number": 0, "of": u64::MAX}}), 2),
        (json!({"shard": {"number": 0, "of": 0}}), 2),
    ] {
        write(changes);
        shell.run_expecting("afterimage merge 0.json", status);
    }
}

#[test]
fn a_check_that_times_out_once_is_repeated_and_counted() {
    require!(recorder());
    let shell = Shell::for_one_file();
    let slow = "#!/bin/sh\necho >> calls\n[ $(wc -l < calls) -ne 6 ] || exec tail -f /dev/null\n\
                exec ./has-a \"$@\"\n";
    shell.script("slow", slow);
    let report = shell.test(
        "--jobs 1 --check-limit 500ms --allow-write . --check ./slow",
        SAFE,
        0,
    );
    assert!(report["slow_checks"].as_u64() > Some(0), "{report}");
    assert_eq!(report["complete"], true);
}

/// The first hang outlasts the time limit, so only its repeat may follow.
#[test]
fn no_check_starts_after_the_time_limit() {
    require!(recorder());
    let shell = Shell::new();
    let hang = "#!/bin/sh\n[ ! -s $1/b ] || exit 0\necho >> hangs\nexec tail -f /dev/null\n";
    shell.script("hang", hang);
    shell.script("hangs", "");
    let options = "--jobs 1 --time 300ms --check-limit 300ms --check ./hang";
    let program = "sh -c 'echo 1 > a; echo 2 >> a; echo 3 > b'";
    let output = shell.run(&format!("afterimage test {options} -- {program}"));
    assert!(!output.status.success(), "{output:?}");
    assert!(shell.read("hangs").len() <= 2, "{output:?}");
}

#[test]
fn a_check_that_ignores_the_directory_is_blind() {
    require!(recorder());
    let shell = Shell::for_one_file();
    let ignores = shell.test("--check './has-a && echo fine'", UNSAFE, 3);
    assert!(
        ignores["coverage"]["blind"]
            .to_string()
            .contains("never opened")
    );
    // These open no file: one uses `stat`, and the other lists the directory.
    for check in [r#"test -s "$1/a" #"#, r#"ls "$1" #"#] {
        let report = shell.test(
            &format!("--integrity --setup 'echo 0 > a' --check '{check}'"),
            "touch b",
            0,
        );
        assert_eq!(report["complete"], true, "{check}");
    }
}

#[test]
fn only_the_command_of_an_own_unchanged_recording_is_run() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("afterimage record -o own.rec -- sh -c 'echo data > a'", 0);
    // An edit of the file's text would only spoil its checksum.
    let save_edited = |name: &str, edit: &dyn Fn(&mut Recording)| {
        let mut recording = Recording::load(&shell.path().join("own.rec")).unwrap();
        edit(&mut recording);
        recording.save(&shell.path().join(name)).unwrap();
    };
    let touch = format!("touch {}/ran; ", shell.path().display());
    save_edited("command.rec", &|it| it.command[2].insert_str(0, &touch));
    save_edited("files.rec", &|it| it.data[0] = b'D');
    shell.run_expecting("cp own.rec copy.rec", 0);
    shell.run_expecting("afterimage explore copy.rec --integrity", 0);
    shell.refuses("explore command.rec", 2, "/ran; echo data > a'");
    shell.refuses("explore files.rec", 2, "--trust-recording");
    let other_user = "XDG_STATE_HOME=$PWD/other afterimage explore own.rec";
    shell.run_expecting(other_user, 2);
    shell.run_expecting(
        "afterimage explore command.rec --allow-write . --check ls --integrity --trust-recording --no-later-saves",
        0,
    );
    assert!(!shell.path().join("ran").exists());
    shell.run_expecting(
        "afterimage explore command.rec --allow-write . --integrity --trust-recording",
        0,
    );
    assert!(shell.path().join("ran").exists());
}

#[test]
fn the_recordings_of_different_programs_are_both_kept() {
    require!(recorder());
    let shell = Shell::for_one_file();
    let reports = [UNSAFE, "sh -c 'echo 11 > a; echo other'"]
        .map(|program| shell.test("--profile ext4-ordered --check ./has-a", program, 1));
    let file = reports[0]["recording_file"].as_str().expect("a path");
    let crash = reports[0]["causes"][0]["crash"].as_str().expect("an ID");
    shell.run_expecting(
        &format!("afterimage replay {file} --crash {crash} --into left"),
        0,
    );
    assert_eq!(shell.read("left.acks"), "saved\n");
}

#[test]
fn the_text_of_a_program_stays_text() {
    require!(recorder());
    let shell = Shell::new();
    let program = "#!/bin/sh\necho 1 > 'a\n::error::name'\necho '/*JS*/ <!--DATA--> ##[error]'\n";
    shell.script("program", program);
    // With so many words, the wrapped message has a line that begins with one of them.
    let message = "::error::x ".repeat(12) + "##vso[task.complete] \x1b[31m\x07";
    let check = format!("[ ! -s $2 ] || grep -qs 1 $1/* || {{ echo '{message}'; exit 1; }}");
    shell.script("check", &format!("#!/bin/sh\n{check}\n"));
    let options = "--check ./check --html r.html --shard 0/1 --json 0.json";
    let test = format!("afterimage test {options} -- ./program");
    for line in [&*test, "afterimage merge 0.json"] {
        let text = shell.text(line, 1);
        let is_command = |line: &str| {
            line.trim().starts_with("::") || line.contains("##[") || line.contains("##vso[")
        };
        assert!(text.contains("::error::x"), "{text}");
        assert!(!text.lines().any(is_command), "{text}");
        assert!(!text.contains("[31m") && !text.contains('\x07'), "{text}");
    }
    let page = shell.read("r.html");
    assert!(page.contains("<script>'use strict'") && page.contains("/*JS*/ &lt;!--DATA--&gt;"));
}

#[test]
fn the_largest_durations_are_no_limit() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "serve",
        "#!/bin/sh\nwhile read -r dir _; do ls $dir >&2; echo ok; done\n",
    );
    let limits = format!("--check-limit {0}s --time {0}s --depth 2", u64::MAX);
    for check in ["--check ls", "--server ./serve"] {
        shell.test(&format!("--integrity {limits} {check}"), "touch a", 0);
    }
}

#[test]
fn an_empty_history_or_litmus_file_does_not_pass() {
    let shell = Shell::new();
    shell.script("history", "");
    shell.script("litmus", r#"{"tests": []}"#);
    shell.refuses("check history --model kv", 3, "nothing was checked");
    shell.refuses("litmus litmus", 3, "nothing was compared");
}

#[test]
fn the_json_report_names_every_file_that_lacks_a_sync() {
    require!(recorder());
    let shell = Shell::new();
    let check = "#!/bin/sh\nfor n in $(cat $2); do grep -qs $n $1/f$n || exit 1; done\n";
    shell.script("check", check);
    let options = "--profile ext4-ordered --setup 'touch f1 f2' --check ./check";
    let program = "sh -c 'for n in 1 2; do echo $n >> f$n; echo $n; done'";
    let cause = &shell.test(options, program, 1)["causes"][0];
    assert_eq!(cause["missing"]["sync"], "f1");
    assert_eq!(cause["other_paths"], json!(["f2"]), "{cause}");
}
