//! Programs that rename files between `$TMPDIR` and their directory.

use std::os::unix::fs::MetadataExt;

use afterimage_prerequisites::{program, require};
use serde_json::Value;

use super::{Shell, recorders};
use crate::machine::recorder;

const SAFE: &str = "sh -ec 't=$(mktemp); echo new > $t; sync $t; mv $t f; sync .'";

fn shell() -> Shell {
    let shell = Shell::new();
    shell.run_expecting("mkdir tmp; echo old > f", 0);
    shell
}

/// `before`: what precedes the command in its line.
#[track_caller]
fn test(shell: &Shell, before: &str, arguments: &str, status: i32) -> Value {
    let test = "afterimage test --profile ext4 --json -";
    let line = format!("export TMPDIR=$PWD/tmp; {before} {test} {arguments}");
    shell.json(&line, status)
}

fn notes(report: &Value, text: &str) -> bool {
    report["notes"].to_string().contains(text)
}

#[test]
fn a_rename_from_tmpdir_is_atomic_and_needs_its_sync() {
    require!(recorder());
    let shell = shell();
    for recorder in recorders() {
        let safe = format!("--recorder {recorder} --copy f -- {SAFE}");
        let report = test(&shell, "", &format!("--require-complete {safe}"), 0);
        assert!(notes(&report, "$TMPDIR"), "{report}");
        let report = test(&shell, "", &safe.replace("sync $t;", ""), 1);
        assert_eq!(report["causes"][0]["kind"], "missing-sync", "{report}");
    }
}

#[test]
fn faults_are_injected_in_tmpdir() {
    require!(recorder());
    let shell = shell();
    for recorder in recorders() {
        let safe = format!("--recorder {recorder} --copy f --faults full -- {SAFE}");
        test(&shell, "", &safe, 0);
        let report = test(&shell, "", &safe.replace("> $t;", "> $t || :;"), 1);
        assert_eq!(report["io_faults"]["findings"][0]["call"], "write");
    }
}

#[test]
fn neither_the_program_nor_a_check_finds_tmpdir_among_the_files() {
    require!(recorder());
    let shell = shell();
    let program = SAFE.replace("sync .", "[ \"$(ls -A)\" = f ]");
    for recorder in recorders() {
        let options = format!("--recorder {recorder} --copy f --depth 2 --require-complete");
        let arguments = format!("{options} --observe 'find; cat f' -- {program}");
        test(&shell, "", &arguments, 0);
    }
}

#[test]
fn a_written_check_judges_the_run_that_finds_a_leftover_in_tmpdir() {
    require!(recorder());
    let shell = shell();
    let check = r#"for key in $(cat $2); do [ "$(cat $1/$key)" = $key ] || exit; done"#;
    shell.script("check", &format!("#!/bin/sh\n{check}\n"));
    for (into, status) in [(">>", 1), (">", 0)] {
        let draft = format!("key=id$(date +%N); t=${{TMPDIR:?}}/t; echo $key {into} $t; sync $t");
        let program = format!("sh -ec '{draft}; mv $t $key; sync $key .; echo $key'");
        test(&shell, "", &format!("--check ./check -- {program}"), status);
    }
}

#[test]
fn a_file_does_not_survive_in_tmpdir() {
    require!(recorder());
    let program = "sh -ec 't=$(mktemp); mv f $t; echo new > n; sync n; mv n f; sync .; rm $t'";
    let arguments = format!("--copy f --allow-backups -- {program}");
    assert!(notes(&test(&shell(), "", &arguments, 1), "$TMPDIR"));
}

#[test]
fn a_program_that_fails_on_exdev_is_recorded_and_restarted() {
    require!(recorder());
    require!(program("perl"));
    let program = "perl -MFile::Temp -e '$t = File::Temp->newdir; rename $t, q(d) or die $!'";
    for recorder in recorders() {
        let arguments =
            format!("--recorder {recorder} --require-complete --integrity -- {program}");
        for before in ["", "unset TMPDIR; AFTERIMAGE_NO_NAMESPACES=1"] {
            let report = test(&shell(), before, &arguments, 0);
            assert_eq!(report["warnings"], serde_json::json!([]));
        }
    }
}

#[test]
fn a_program_runs_again_only_with_the_same_input() {
    require!(recorder());
    let shell = shell();
    test(&shell, "echo unread |", &format!("--copy f -- {SAFE}"), 0);
    let needs_input = format!("--copy f -- {}", SAFE.replace("echo new", "grep sh"));
    test(&shell, "< save", &needs_input, 0);
    let takes_any = format!("--copy f -- {}", SAFE.replace("echo new", "cat"));
    assert!(notes(&test(&shell, "echo new |", &takes_any, 1), "EXDEV"));
}

#[test]
fn a_rename_that_fails_on_this_machine_fails_in_the_test() {
    require!(recorder());
    let shell = shell();
    let other = require!(tempfile::tempdir_in("/dev/shm"));
    let [ours, theirs] = [shell.path(), other.path()].map(|dir| dir.metadata().unwrap().dev());
    require!((ours != theirs).then_some(()).ok_or("a second filesystem"));
    let before = format!("TMPDIR={}", other.path().display());
    let report = test(&shell, &before, &format!("--copy f -- {SAFE}"), 1);
    assert!(notes(&report, "EXDEV"), "{report}");
}

/// Editors make no backup there.
#[test]
fn a_program_does_not_run_below_a_temporary_directory() {
    require!(recorder());
    require!(tempfile::tempdir_in("/var/tmp"));
    let shell = shell();
    let script = "case $(pwd -P) in /tmp/* | ${TMPDIR:-/tmp}/*) exit 1;; esac; touch g";
    for recorder in recorders() {
        let arguments = format!("--recorder {recorder} --integrity -- sh -c '{script}'");
        for before in ["", "unset TMPDIR;"] {
            test(&shell, before, &arguments, 0);
        }
        let chosen = format!("TMPDIR=$PWD AFTERIMAGE_WORKDIR=$PWD afterimage test {arguments}");
        shell.run_expecting(&chosen, 2);
    }
}

#[test]
fn the_second_run_and_its_setup_change_no_real_file() {
    require!(recorder());
    let logs = SAFE.replace("t=$", "echo ran >> $0; t=$") + " $PWD/log";
    for recorder in recorders() {
        for rest in [
            format!("-- {logs}"),
            format!("--setup \"echo ran >> $PWD/log\" -- {SAFE}"),
        ] {
            let (shell, arguments) = (shell(), format!("--recorder {recorder} --copy f {rest}"));
            let line = format!("TMPDIR=$PWD/tmp afterimage test {arguments}");
            let errors = String::from_utf8(shell.run_expecting(&line, 3).stderr).unwrap();
            let names_remedy = errors.contains("/log") && errors.contains("--allow-write");
            assert!(names_remedy, "{errors}");
            assert_eq!(shell.run("cat log").stdout, b"ran\n");
            // Any restart would add a line too.
            test(
                &shell,
                "",
                &format!("--allow-write log --no-later-saves {arguments}"),
                0,
            );
            assert_eq!(shell.run("cat log").stdout, b"ran\nran\nran\n");
        }
    }
}
