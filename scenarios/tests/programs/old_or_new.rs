//! `--copy` and `--old-or-new`.

use std::fs;

use afterimage_prerequisites::{program, require};
use afterimage_recorder::{Test, TestOutcome};
use serde_json::Value;

use super::Shell;
use crate::machine::recorder;

/// Tests a script on `a`, on `twin` with the same bytes, and on `b`. The originals must stay.
#[track_caller]
fn test(script: &str, status: i32) -> Value {
    test_with("", script, status)
}

#[track_caller]
fn test_with(more: &str, script: &str, status: i32) -> Value {
    let shell = Shell::new();
    let files = [("a", "one\n"), ("twin", "one\n"), ("b", "two\n")];
    for (name, text) in files {
        shell.script(name, text);
    }
    let options =
        "--jobs 1 --profile ext4 --max-findings 1 --copy a --copy twin --copy b --old-or-new";
    let report = shell.test(
        &format!("{options} {more}"),
        &format!("sh -c '{script}'"),
        status,
    );
    for (name, text) in files {
        assert_eq!(fs::read_to_string(shell.path().join(name)).unwrap(), text);
    }
    assert_eq!(report["comparison"], "old-or-new");
    report
}

#[test]
fn a_file_that_can_be_lost_is_found() {
    require!(recorder());
    for (script, kind, says) in [
        // Its twin is no stand-in.
        ("sed -i s/o/x/ a", "missing-sync", "the old a is lost"),
        ("echo {} > b", "in-place", "the new one has 0 of"),
        // A line is no sign that the file is complete.
        (
            "exec 3> b; echo saving; echo 2 >&3",
            "in-place",
            "b is lost",
        ),
        ("rm b; echo 2 > n; sync n; mv n b", "logic", "is missing"),
        ("rm b; echo 2 > b.new; sync", "logic", "b.new is missing"),
        ("tr o x < b > b.z; rm b", "missing-sync", "and b.z has"),
        ("cat a b > all; rm a b", "missing-sync", "and all has"),
        ("cp b log; : > b", "missing-sync", "the old b is lost"),
        // A backup is no journal.
        (
            "cp b c; echo 123456 1<> b; rm c",
            "missing-sync",
            "b has its old bytes and 3 more bytes",
        ),
    ] {
        let report = test_with("--allow-backups", script, 1);
        let cause = &report["causes"][0];
        assert_eq!(cause["kind"], kind, "{script}: {report}");
        assert!(cause["says"].as_str().unwrap().contains(says), "{report}");
    }
}

#[test]
fn safe_replacements_pass() {
    require!(recorder());
    for script in [
        "for v in 1 2 3; do echo $v > n; sync n; mv n a; done",
        "mkdir d; mv a b d",
        "echo 1 > n; sync n; ln a a~; mv n a",
        "mv b c; echo 2 > n; sync n; mv n c",
        "for f in a b; do tr o x < $f > $f.z; sync $f.z .; rm $f; done",
    ] {
        assert_eq!(test(script, 0)["complete"], true, "{script}");
    }
}

#[test]
fn a_backup_excuses_a_missing_or_incomplete_file_only_on_request() {
    require!(recorder());
    for (script, says) in [
        ("mv a a~; echo 1 > a", "a is missing"),
        ("mv b c; mv twin b; mv a twin", "b is missing"),
        ("echo 2 > n; sync n .; rm b; mv n b", "b is missing"),
        ("cp b c; sync c .; echo 2 > b; sync b; rm c", "b has 0 of 2"),
    ] {
        let report = test(script, 1);
        let said = report["causes"][0]["says"].as_str().expect("a finding");
        assert!(said.starts_with(says), "{script}: {said}");
        assert_eq!(test_with("--allow-backups", script, 0)["complete"], true);
    }
}

#[test]
fn an_earlier_save_is_complete() {
    require!(recorder());
    let shell = Shell::new();
    let script = "sh -c 'for v in 1 2; do echo $v > f; sync f; echo $v; done'";
    let report = shell.test("--setup 'echo 0 > f' --old-or-new", script, 1);
    let causes = report["causes"].as_array().expect("a list");
    assert!(causes.iter().all(|it| it["kind"] == "in-place"), "{report}");
}

#[test]
fn caches_are_ignored_unless_the_list_is_replaced() {
    require!(recorder());
    let setup = "--setup 'mkdir __pycache__; echo 0 > __pycache__/m'";
    let script = "echo 1 > __pycache__/m; echo 1 > n; sync n; mv n a";
    let report = test_with(setup, script, 0);
    assert!(report["notes"].to_string().contains("__pycache__/m"));
    test_with(&format!("{setup} --caches ''"), script, 1);
    test_with(&format!("{setup} --caches x,m"), script, 0);
}

#[test]
fn a_synced_checksum_replaces_no_file() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("a.txt", "one\n");
    let script = "tr o x < a.txt > a.z; cksum a.txt > a.txt.sum; sync a.txt.sum; rm a.txt";
    let options = "--copy a.txt --profile ext4 --max-findings 1";
    let report = shell.test(options, &format!("sh -c '{script}'"), 1);
    assert_eq!(report["causes"][0]["missing"]["sync"], "a.z");
}

#[test]
fn gzip_needs_its_option() {
    require!(recorder());
    require!(program("gzip"));
    assert_eq!(test("gzip b", 1)["causes"][0]["missing"]["sync"], "b.gz");
    assert_eq!(test("gzip --synchronous a b", 0)["complete"], true);
}

#[test]
fn what_cannot_be_compared_neither_passes_nor_fails() {
    require!(recorder());
    let left_out = |script, status| test(script, status)["coverage"]["left_out"].to_string();
    for (script, why) in [
        ("cp a new", "changes no file that was there"),
        ("rm b", "b: deleted or emptied"),
        ("echo 2 > t; sync t .; echo hi > LOG; rm b", "b: deleted"),
        ("echo 3 >> b; echo 4 >> b", "b: only appended"),
        ("echo 3 >> b; sync b; mv b b.1", "b: only appended"),
        (
            "tr o x < b > b.1; sync b.1 .; rm b; tr x y < b.1 > b.2; sync b.2 .; rm b.1",
            "b: deleted",
        ),
        ("echo undo > j; sync j .; echo 2 > b; rm j", "a recovery"),
        ("printf x 1<> b; sync b; printf yy 1<> b", "a recovery"),
    ] {
        let text = left_out(script, 3);
        assert!(text.contains(why) && text.contains("--observe"), "{text}");
    }
    let both = "echo 3 >> b; echo 1 > n; sync n; mv n a";
    assert!(left_out(both, 3).contains("b: only appended"));
    let ignoring_b = "--setup 'echo 0 > a; echo 0 > b' --old-or-new --caches b";
    Shell::new().test(ignoring_b, &format!("sh -c '{both}'"), 0);
    let empty = "--setup ': > log' --old-or-new";
    Shell::new().test(empty, "sh -c 'echo 1 >> log; echo 2 >> log'", 3);
}

#[test]
fn sqlite_has_a_recovery_of_its_own() {
    require!(recorder());
    require!(program("sqlite3"));
    let shell = Shell::new();
    for mode in ["delete", "persist", "wal"] {
        let sql = |sql| format!("sqlite3 {mode}/db \"pragma journal_mode={mode}; {sql}\"");
        shell.run_expecting(&format!("mkdir {mode}; {}", sql("create table t(k)")), 0);
        let report = shell.test(
            &format!("--copy {mode}"),
            &sql("insert into t values(1)"),
            3,
        );
        assert!(report["coverage"].to_string().contains("--observe"));
    }
}

#[test]
fn a_recording_is_explored_in_shards_without_running_its_command() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting(
        "afterimage record -o a.rec --copy save -- sed -i s/v/w/ save",
        0,
    );
    fs::remove_dir_all(shell.path().join("state")).unwrap();
    for shard in 0..2 {
        let options = format!("--old-or-new --depth 2 --shard {shard}/2 --json {shard}.json");
        shell.run(&format!("afterimage explore a.rec {options}"));
    }
    let merged = shell.json("afterimage merge 0.json 1.json --json -", 1);
    assert_eq!(merged["causes"][0]["kind"], "missing-sync");
    assert_eq!(merged["depth"], 1, "there is no recovery to interrupt");
}

#[test]
fn a_copy_is_faithful_and_does_not_lead_back_to_the_originals() {
    require!(recorder());
    let shell = Shell::new();
    let make = r#"mkdir -p 'my files/ro' && cd 'my files' && printf '\357\273\277é\r\n' > ' ü.txt'
        echo 1 > ./-n; ln ./-n hard; ln -s ./-n soft; ln -s "$PWD/hard" full; ln -s ../check out
        ln -s gone dangling; mkfifo fifo; truncate -s 1M sparse; echo end >> sparse; : > ro/.empty
        chmod 640 hard; touch -d 2001-02-03 hard ro fifo; chmod 555 ro"#;
    shell.run_expecting(make, 0);
    let list = r#"cd 'my files'; stat -c '%n %F %a %Y' ./-n ro ro/.empty fifo
        stat -c %h hard; readlink soft dangling; cksum ' ü.txt' sparse full out"#;
    let write = "for f in full out soft; do echo changed > $f; done; cat hard";
    shell.script(
        "program",
        &format!("#!/bin/sh\nexec >&2\n{list}\n{write}\n"),
    );
    let before = shell.run_expecting(list, 0).stdout;
    let line = "afterimage record -o a.rec --copy './my files/' --copy 'my files/ro' -- ./program";
    let printed = shell.run_expecting(line, 0).stderr;
    let expected = String::from_utf8_lossy(&before) + "changed\n";
    let printed = String::from_utf8_lossy(&printed);
    assert!(printed.starts_with(&*expected), "{printed}\n{expected}");
    assert_eq!(shell.run_expecting(list, 0).stdout, before);
    shell.run_expecting("chmod 755 'my files/ro'", 0);
}

#[test]
fn a_line_break_in_a_name_does_not_cut_the_message() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("a\nb", "1\n");
    let report = shell.test("--copy a?b --max-findings 1", "sh -c 'echo 2 | tee a?b'", 1);
    let says = report["causes"][0]["says"].as_str().expect("a finding");
    assert!(says.starts_with(r"the old a\nb is lost"), "{says}");
}

#[test]
fn data_that_looks_like_a_script_is_not_the_original() {
    require!(recorder());
    require!(program("perl"));
    let shell = Shell::new();
    shell.script("notes", "1\n");
    shell.run_expecting(
        "afterimage record -o a.rec --copy notes -- perl -i -pes/1/2/ notes",
        0,
    );
    // That runs the stored command again.
    let report = shell.json("afterimage explore a.rec --faults full --json -", 1);
    assert_eq!(report["comparison"], "old-or-new");
    assert_ne!(report["io_faults"]["tried"], 0);
    assert_eq!(fs::read(shell.path().join("notes")).unwrap(), b"1\n");
}

#[test]
fn a_script_that_has_a_copy_runs_as_that_copy() {
    require!(recorder());
    let shell = Shell::new();
    fs::create_dir(shell.path().join("app")).unwrap();
    shell.script("app/data", "1\n");
    shell.script("app/save", "#!/bin/sh\necho 2 > \"${0%/*}/data\"; echo 2\n");
    shell.script("app/show", "#!/bin/sh\ncat \"${0%/*}/data\"\n");
    for observer in ["./app/show", "sh app/show"] {
        let options = format!("--copy app --observe '{observer}' --max-findings 1");
        shell.test(&options, "app/save", 1);
        assert_eq!(fs::read(shell.path().join("app/data")).unwrap(), b"1\n");
    }
}

#[test]
fn what_cannot_be_copied_is_named() {
    require!(recorder());
    let shell = Shell::new();
    let make = r#"mkdir d e f g; touch d/save "e/$(printf 'caf\351')"; ln -s ../d f/l; ln -s ../../no-such-target g/l"#;
    shell.run_expecting(make, 0);
    for (arguments, why) in [
        ("--copy gone -- true", "cannot copy gone: No such file"),
        (
            "--copy save --copy $PWD/d/save -- true",
            "would be copied to save",
        ),
        ("--copy e -- true", "is not UTF-8"),
        ("--copy f -- true", "a directory that is not copied"),
        ("--copy g -- true", "outside of the copy"),
        ("--copy save -- rm $PWD/save", "a change of your own files"),
        (
            "--copy d --setup \"rm $PWD/d/save\" -- true",
            "a change of your own files",
        ),
    ] {
        shell.refuses(&format!("test {arguments}"), 2, why);
    }
    shell.run_expecting("ls save d/save", 0);
}

#[test]
fn a_test_with_a_copy_needs_no_check() {
    require!(recorder());
    let shell = Shell::new();
    let sed = || Test::new(["sed", "-i", "s/v/w/", "save"]);
    let outcome = |test: Test| test.report().expect("it runs").0.outcome(true);
    let file = shell.path().join("save");
    assert_eq!(outcome(sed().copy(&file)), TestOutcome::Failed);
    assert_eq!(
        outcome(sed().setup("echo v > save").old_or_new()),
        TestOutcome::Failed
    );
    // A check takes the place of the default, in either order.
    let exists = |dir: &std::path::Path, _: &[String]| {
        let read = std::fs::read(dir.join("save"));
        read.map(drop).map_err(|error| error.to_string())
    };
    let sed = || sed().integrity();
    assert_eq!(
        outcome(sed().copy(&file).check(exists)),
        TestOutcome::Passed
    );
    assert_eq!(
        outcome(sed().check(exists).copy(&file)),
        TestOutcome::Passed
    );
}

#[test]
fn a_formatter_that_truncates_its_file_on_a_full_disk_is_found() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("f", "1\n");
    let test = |script: &str, status| {
        let options = "--jobs 1 --profile ext4-ordered --level 1 --copy f --faults full";
        shell.test(options, &format!("sh -c '{script}'"), status)
    };
    // The file grows, or else its own blocks would be enough.
    let report = test("text=$(cat f); printf %9000s $text > f", 1);
    let finding = &report["io_faults"]["findings"][0];
    let says = finding["says"].as_str().expect("a finding");
    assert!(says.starts_with("the old f is lost"), "{report}");
    // Each run would add to the file, so a restart must not be blamed for a third content.
    let safe = "set -e; cat f f > n; sync n; mv n f";
    let report = test(safe, 0);
    assert_eq!(report["complete"], true, "{report}");
    assert_ne!(report["io_faults"]["tried"], 0);
    test(&safe.replace("set -e; ", ""), 1);
    let varies = test("set -e; date +%N > n; sync n; mv n f", 3);
    assert!(
        varies["coverage"]
            .to_string()
            .contains("it leaves other data")
    );
}
