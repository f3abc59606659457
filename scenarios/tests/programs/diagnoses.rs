//! A report blames the right party, lists only real damage, and claims no more than was shown.

use afterimage_prerequisites::{program, require};
use serde_json::{Value, json};

use super::Shell;
use super::reports::{assert_has, failure};
use crate::machine::{ptrace, recorder};

const QUICK: &str = "--level 1 --profile ext4";

/// Both outputs, with each note on one line.
#[track_caller]
fn said(shell: &Shell, arguments: &str, status: i32) -> String {
    let output = shell.run_expecting(&format!("afterimage {arguments}"), status);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn a_copy_of_the_files_of_sqlite_is_not_fixed_by_a_setting() {
    require!(recorder());
    require!(program("sqlite3"));
    let shell = Shell::new();
    let files = "sqlite3 live 'pragma journal_mode=wal; create table t(k)'; cp live spare
        cp live newer; sqlite3 newer 'insert into t values(1)'
        sqlite3 live '.dbconfig no_ckpt_on_close on' 'insert into t values(1)'";
    shell.run_expecting(files, 0);
    let update = "sqlite3 spare \"pragma synchronous=extra; pragma user_version=1\"";
    for script in [
        "cp live-wal spare-wal",
        "dd if=live-wal of=spare-wal bs=4096 status=none",
        &format!("{update}; dd if=newer of=spare bs=4096 conv=notrunc status=none"),
    ] {
        let observe = "--observe 'sqlite3 spare \"select * from t\"'";
        let options = format!("{QUICK} --copy live-wal --copy newer --copy spare {observe}");
        let (text, _) = failure(&shell, &format!("{options} -- sh -c '{script}; echo 1'"));
        assert_has(&text, &["= fix: fsync spare", "!PRAGMA"]);
    }
}

#[test]
fn a_write_that_is_lost_with_another_is_not_shown_as_kept() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("exists", "#!/bin/sh\n[ ! -s $2 ] || [ -e $1/log ]\n");
    for (profile, sync, remark) in [
        ("ext4", ":", "<- lost too"),
        ("posix-worst", "sync", "<- lost with its file"),
    ] {
        let program = format!("sh -c 'echo one > log; {sync} log; echo saved'");
        let options = format!("--level 1 --profile {profile} --check ./exists");
        let (text, _) = failure(&shell, &format!("{options} -- {program}"));
        let write = text.lines().find(|line| line.contains("write    log"));
        assert!(write.is_some_and(|line| line.ends_with(remark)), "{text}");
    }
}

#[test]
fn a_complete_file_that_differs_in_each_run_is_no_damage() {
    require!(recorder());
    let shell = Shell::new();
    // The keys have another length in each run. The program ignores the error.
    let program = "#!/bin/sh
echo >> $0.runs
echo \"$(cat $0.runs; echo end)\" > early.key
dd if=/dev/zero of=data bs=9 count=1 status=none
echo \"$(cat $0.runs; echo end)\" > late.key
";
    shell.script("keys", program);
    let check = "--check '[ ! -e \"$1/late.key\" ] || [ -s \"$1/data\" ] #'";
    let options = format!("--level 1 --profile ext4-journal {check} --faults eio@write2");
    let report = shell.test(&format!("{options} --allow-write ."), "./keys", 1);
    let lost = &report["io_faults"]["findings"][0]["lost"];
    assert_eq!(*lost, json!(["data has 0 bytes instead of 9"]), "{report}");
}

#[test]
fn a_program_at_its_time_limit_may_only_be_slow() {
    require!(recorder());
    let options = format!("{QUICK} --check true --faults eio@mkdir1 --check-limit 1s");
    let arguments = format!("test {options} -- sh -c 'mkdir lock || exec tail -f /dev/null'");
    let parts = [
        "does not end in time",
        "raise --check-limit",
        "!program hangs",
    ];
    assert_has(&said(&Shell::new(), &arguments, 1), &parts);
}

#[test]
fn a_program_that_fails_after_a_refused_call_is_told_of_the_refusal() {
    require!(ptrace());
    let shell = Shell::new();
    for (program, refusal) in [
        ("mknod null c 1 3", "refused: a device file"),
        (
            "touch \"$(printf '\\377')\"",
            "refused: a name that is not UTF-8",
        ),
    ] {
        let text = said(&shell, &format!("test --recorder ptrace -- {program}"), 2);
        assert_has(&text, &[refusal, "!by itself"]);
    }
}

#[test]
fn a_setup_that_fails_after_a_refused_call_is_told_of_the_refusal() {
    require!(crate::machine::fuse());
    let arguments = "test --recorder fuse --setup 'touch \"$(printf \"\\377\")\"' -- true";
    assert_has(
        &said(&Shell::new(), arguments, 2),
        &["refused: a name that is not UTF-8"],
    );
}

/// The sync that the rewrite lacks would also commit the directory, through the journal of ext4.
#[test]
fn a_loss_behind_another_finding_is_not_posix_only() {
    require!(recorder());
    let program = "sh -c 'mkdir d; for n in 1 2; do echo $n > d/f; echo saved; done'";
    let shell = Shell::new();
    let options = "--verbose --junit junit --observe 'cat d/f'";
    let (text, report) = failure(&shell, &format!("{options} -- {program}"));
    assert_has(
        &text,
        &[
            "\n2 findings on",
            "= fix: fsync the directory \".\"",
            "!POSIX",
        ],
    );
    assert_eq!(report["posix_only"], json!([]), "{text}");
    let causes = report["causes"].as_array().expect("a list");
    let hidden = causes.iter().find(|cause| cause["missing"]["sync"] == ".");
    let word = |value: &Value| value.as_str().expect("a text").to_owned();
    let crash = word(&hidden.expect("a cause on ext4")["crash"]);
    assert!(!crash.contains('@'), "{crash}");
    let file = word(&report["recording_file"]);
    let replay = format!("afterimage replay {file} --crash {crash} --into left");
    shell.run_expecting(&format!("{replay} && [ -s left.acks -a ! -e left/d ]"), 0);
    shell.run_expecting("grep -q '<skipped' junit", 1);
}

#[test]
fn a_loss_that_ext4_prevents_stays_posix_only_beside_another_finding() {
    require!(recorder());
    let program = "sh -c 'mkdir d; echo 1 > d/f; sync d/f d; echo saved'";
    let (text, report) = failure(&Shell::new(), &format!("--observe 'cat d/f' -- {program}"));
    assert_has(
        &text,
        &["\n1 finding on", "1 finding that only POSIX permits"],
    );
    assert_eq!(report["posix_only"][0]["missing"]["sync"], ".", "{text}");
}

#[test]
fn a_known_text_that_matches_nothing_is_named_unless_another_shard_has_a_match() {
    require!(recorder());
    let shell = Shell::new();
    let options = format!("{QUICK} --check ./check --known 'is empty' --known typo");
    let (text, mut report) = failure(&shell, &format!("{options} --shard 0/1 -- ./save : :"));
    assert_has(
        &text,
        &["Note: --known \"typo\" matches no", "!\"is empty\""],
    );
    assert_eq!(report["unmatched_known"], json!(["typo"]));
    for (number, unmatched) in [json!(["typo"]), json!(["is empty", "typo"])]
        .into_iter()
        .enumerate()
    {
        report["shard"] = json!({"number": number, "of": 2});
        report["unmatched_known"] = unmatched;
        shell.script(&format!("{number}.json"), &report.to_string());
    }
    let merged = shell.json("afterimage merge 1.json 0.json --json -", 1);
    assert_eq!(merged["unmatched_known"], json!(["typo"]));
}

#[test]
fn a_known_text_may_match_only_after_a_fault() {
    require!(recorder());
    let options = format!("{QUICK} --check ./check --known 'is empty' --faults eio@write1");
    let report = Shell::new().test(&options, "./save sync sync", 0);
    assert_ne!(report["set_aside"], 0);
    assert_eq!(report["unmatched_known"], Value::Null);
}

#[test]
fn a_verification_says_so_if_known_failures_remain() {
    require!(recorder());
    let shell = Shell::new();
    let text = |known| {
        let arguments = format!("test {QUICK} --check ./check --known '{known}' -- ./save : :");
        said(&shell, &arguments, 1)
    };
    let parts = ["only the suppressed known failures remain", "!states pass"];
    assert_has(&text("is gone"), &parts);
    assert_has(&text("typo"), &["states pass", "!suppressed"]);
}
