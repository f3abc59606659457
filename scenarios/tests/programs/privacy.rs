//! All that holds or quotes a program's files is private.

use afterimage_prerequisites::{program, require};

use super::{Shell, recorders};
use crate::machine::recorder;

const OUTPUTS: &str = "--out out --json out/a.json --junit out/a.xml --html out/a.html";

/// The distinct modes of the reports in `out`, which is then removed. Its other files must be private.
fn modes(shell: &Shell) -> String {
    let public = shell.run_expecting("find out -type f ! -name 'a.*' ! -perm 600", 0);
    assert_eq!(String::from_utf8_lossy(&public.stdout), "");
    let list = "find out -name 'a.*' -printf '%m\n' | sort -u; rm -r out";
    let modes = shell.run_expecting(list, 0).stdout;
    String::from_utf8_lossy(&modes).trim().to_owned()
}

#[test]
fn a_report_is_private_although_the_setup_has_made_a_secret_public() {
    require!(recorder());
    let shell = Shell::new();
    // An earlier report has been public.
    let files = "umask 022; mkdir -p out; echo secret > key; chmod 600 key; touch out/a.json";
    let program = "--setup \"cat $PWD/key > f\" -- sh -c 'echo new > f'";
    let test = format!("{files}; afterimage test {OUTPUTS} --observe 'cat f' {program}");
    shell.run_expecting(&test, 1);
    shell.run_expecting("grep -q secret out/a.json", 0);
    assert_eq!(modes(&shell), "600");
    let record = format!("{files}; afterimage record -o out/a.json {program}");
    shell.run_expecting(&record, 0);
    assert_eq!(modes(&shell), "600");
}

/// Appends a line to descriptor 3 that says whether other users can enter `$1`, and `$TMPDIR` if
/// that is a scratch directory.
const ACCESS: &str = r#"#!/bin/sh
for dir in "$(realpath "$1")" $(echo "$TMPDIR" | grep afterimage-); do
    while [ "$dir" != / ] && [ -z "$(find "$dir" -maxdepth 0 ! -perm /001)" ]; do
        dir=$(dirname "$dir")
    done
    case $dir in */afterimage-*) echo private ;; *) echo open ;; esac
done >&3
"#;

#[test]
fn scratch_directories_are_private() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("access", ACCESS);
    for recorder in recorders() {
        let line = format!(
            "a=$PWD/access; AFTERIMAGE_NO_NAMESPACES=1 afterimage test --recorder {recorder} \
             --level 1 --integrity --setup \"$a .\" --observe \"$a .; cat f || :\" \
             -- sh -c \"$a .; echo 1 > t; sync t; mv t f\" 3> seen"
        );
        shell.run_expecting(&line, 0);
        assert_eq!(shell.run_expecting("sort -u seen", 0).stdout, b"private\n");
    }
}

#[test]
fn only_the_user_as_whom_a_command_of_root_continues_is_admitted() {
    require!(recorder());
    require!(program("setpriv"));
    let shell = Shell::new();
    if shell.run("id -u").stdout != b"0\n" {
        // No other user's command can switch. The previous test covers those.
        return;
    }
    shell.script("access", ACCESS);
    // Each command reads a file of root by its absolute path, and the observer uses `$TMPDIR`.
    let reads = r#"#!/bin/sh
setpriv --reuid 65534 --regid 65534 --clear-groups sh -c "cat $(pwd)/f && $1" && ${0%/*}/access .
"#;
    shell.script("reads", reads);
    for recorder in recorders() {
        let line = format!(
            "umask 022; r=$PWD/reads; AFTERIMAGE_NO_NAMESPACES=1 afterimage test --recorder {recorder} \
             --level 1 --setup \"echo 0 > f; $r :\" --observe \"$r mktemp | head -n 1\" \
             -- sh -ec \"$r : >&2; echo 1 > t; sync t; mv t f\" 3> seen"
        );
        shell.run_expecting(&line, 0);
        assert_eq!(shell.run_expecting("sort -u seen", 0).stdout, b"private\n");
    }
}

#[test]
fn what_is_made_of_a_private_recording_or_report_is_private() {
    require!(recorder());
    for mode in ["644", "600"] {
        let shell = Shell::new();
        let run = |line: &str, status| shell.run_expecting(&format!("umask 022; {line}"), status);
        run("afterimage record -o a.rec -- ./save : :", 0);
        run(&format!("chmod {mode} a.rec"), 0);
        let explore = "afterimage explore a.rec --check ./check";
        run(&format!("{explore} {OUTPUTS} --max-memory 64K"), 3);
        run("ls out/*.resume", 0);
        assert_eq!(modes(&shell), "600");
        run(&format!("{explore} --shard 0/1 --json shard.json"), 1);
        run(&format!("chmod {mode} shard.json"), 0);
        run(
            "afterimage merge shard.json --json out/a.json --junit out/a.xml",
            1,
        );
        assert_eq!(modes(&shell), mode);
        let report = shell.json(&format!("{explore} --json -"), 1);
        let crash = report["causes"][0]["crash"].as_str().unwrap();
        run(
            &format!("afterimage replay a.rec --crash '{crash}' --into files"),
            0,
        );
        let found = run("stat -c %a files files.acks", 0).stdout;
        let expected = if mode == "600" {
            "700\n600\n"
        } else {
            "755\n644\n"
        };
        assert_eq!(String::from_utf8_lossy(&found), expected);
    }
}
