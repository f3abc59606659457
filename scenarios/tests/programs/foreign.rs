//! Without `--trust-recording`, nothing in a stranger's recording runs or reaches a real file.

use afterimage_prerequisites::require;

use super::Shell;
use super::reports::assert_has;
use crate::machine::recorder;

const SAVE: &str = "echo 1 > t; sync t; mv t note; sync .; echo saved";
const THEIRS: &str = "XDG_STATE_HOME=$PWD/theirs afterimage";

/// A shell with `their.rec`, which has only text files. Its program and `./show` write their names
/// to descriptor 3.
fn with_their_recording() -> Shell {
    let shell = Shell::new();
    shell.script("show", "#!/bin/sh\necho show >&3; cat \"${1:-.}/note\"\n");
    let program = format!("sh -c 'echo program >&3; {SAVE}'");
    let record = format!("record -o their.rec --setup 'echo 0 > note' -- {program} 3> /dev/null");
    shell.run_expecting(&format!("{THEIRS} {record}"), 0);
    shell
}

/// What `explore` says on standard error, and the names of the commands that have run.
#[track_caller]
fn explore(shell: &Shell, tool: &str, options: &str, status: i32) -> (String, String) {
    let line = format!("{tool} explore their.rec --level 1 {options} 3> ran");
    let said = shell.run_expecting(&line, status).stderr;
    let ran = shell.run_expecting("sort -u ran | xargs", 0).stdout;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    (text(&said), text(&ran))
}

#[test]
fn no_command_runs_without_trust_and_the_refusal_shows_what_trust_runs() {
    require!(recorder());
    let shell = with_their_recording();
    let (own, stored) = ("your command ./show", "sh -c 'echo program");
    let (not_own, not_stored) = ("!your command", "!echo program");
    for (options, shown, commands) in [
        ("--integrity", &[not_own, stored][..], "program"),
        ("--integrity --check ./show", &[own, stored], "program show"),
        (
            "--integrity --check ./show --no-later-saves",
            &[own, not_stored],
            "show",
        ),
        (
            "--observe ./show",
            &[own, stored, "--no-later-saves"],
            "program show",
        ),
        (
            "--observe ./show --no-later-saves",
            &[own, not_stored],
            "show",
        ),
        (
            "--old-or-new --faults eio@rename1",
            &[not_own, stored],
            "program",
        ),
    ] {
        let (refusal, ran) = explore(&shell, "afterimage", options, 2);
        assert_has(&refusal, shown);
        assert_eq!(ran, "", "{options}");
        let trusted = format!("{options} --trust-recording");
        let (said, ran) = explore(&shell, "afterimage", &trusted, 0);
        assert_eq!(ran, commands, "{options}");
        let is_unasked = commands.contains("program") && options != "--integrity";
        assert_eq!(said.contains(stored), is_unasked, "{options}: {said}");
    }
    let (refusal, ran) = explore(&shell, "afterimage", "--server ./show", 2);
    assert_has(&refusal, &[own, stored]);
    assert_eq!(ran, "");
}

#[test]
fn old_or_new_and_own_recordings_need_no_trust() {
    require!(recorder());
    let shell = with_their_recording();
    assert_eq!(explore(&shell, "afterimage", "--old-or-new", 0).1, "");
    let (_, ran) = explore(&shell, THEIRS, "--observe ./show", 0);
    assert_eq!(ran, "program show");
}

#[test]
fn a_checkpoint_does_not_bring_in_a_strangers_files() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo > text' --integrity --allow-write . --check ./stops --json -";
    let test = |more: &str| format!("test {options} {more} -- sh -c '{SAVE}'");
    shell.script(
        "stops",
        "#!/bin/sh\n[ -s \"$2\" ] || ! mkdir once || kill -INT $PPID\ncat \"$1/text\"\n",
    );
    let report = shell.json(&format!("afterimage {}", test("--jobs 1")), 130);
    // Now the recording is not known as the user's own.
    shell.run_expecting("rm -r state", 0);
    let resume = format!("--resume {}", report["resume_file"].as_str().unwrap());
    shell.refuses(&test(&resume), 2, "--trust-recording");
    let trusted = test(&format!("{resume} --trust-recording"));
    shell.run_expecting(&format!("afterimage {trusted}"), 0);
}

/// That test restarts the program beside the leftovers of the recording.
#[test]
fn a_checkpoint_of_old_or_new_needs_trust_too() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("doc", "old\n");
    let program = "sh -c 'echo new > t; sync t; mv t doc; sync .'";
    let test = |more: &str| format!("test --copy doc --json - {more} -- {program}");
    let stopped = shell.run(&format!("afterimage {}", test("--time 1ms")));
    let report: serde_json::Value = serde_json::from_slice(&stopped.stdout).unwrap();
    let resume = format!("--resume {}", report["resume_file"].as_str().unwrap());
    shell.run_expecting("rm -r state", 0);
    shell.refuses(&test(&resume), 2, "--trust-recording");
    let trusted = test(&format!("{resume} --trust-recording"));
    shell.run_expecting(&format!("afterimage {trusted}"), 0);
}
