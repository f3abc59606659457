//! Runs `afterimage test`, `record`, `explore`, `replay` and `kill` on small shell scripts, mostly
//! `SAVE` and `CHECK`. The number passed with a command is its expected exit status: 0 passed,
//! 1 a bug was found, 2 an error, 3 inconclusive, 130 interrupted.
#![allow(clippy::disallowed_methods)] // Real programs, real files.

mod acks;
mod blind;
mod checked_runs;
mod diagnoses;
mod disks;
mod earlier_reports;
mod fault_fixes;
mod faults;
mod fixes;
mod foreign;
mod hidden;
mod home;
mod isolation;
mod kills;
mod large_files;
mod later_saves;
mod memory;
mod network;
mod next_runs;
mod observe;
mod old_or_new;
mod originals;
mod patterns;
mod privacy;
mod read_only;
mod real_kills;
mod recorders;
mod reports;
mod restarts;
mod resume;
mod sandbox;
mod servers;
mod shell;
mod signals;
mod temp_files;
mod tmpdir;
mod verdicts;

use std::fs;

use afterimage_prerequisites::require;
use serde_json::Value;

use crate::machine::{ptrace, recorder};
use shell::*;

#[test]
fn the_missing_syncs_are_named_for_other_programs() {
    require!(recorder());
    let shell = Shell::new();
    let report = shell.test("--check ./check", "./save : :", 1);
    let causes = report["causes"].as_array().expect("a list");
    let syncs: Vec<(&str, &str)> = causes
        .iter()
        .map(|cause| {
            assert_eq!(cause["profile"], "ext4-ordered");
            assert!(cause["crash"].is_string() && cause["says"].is_string());
            (
                cause["kind"].as_str().expect("a kind"),
                cause["missing"]["sync"].as_str().expect("a path"),
            )
        })
        .collect();
    assert_eq!(syncs, [("missing-sync", "new"), ("missing-sync", ".")]);
    assert_eq!(report["complete"], true);
    assert_eq!(report["profile"], "ext4-ordered");
    for count in ["operations", "crash_points", "states", "checks"] {
        assert!(report[count].as_u64().expect(count) > 0, "{report}");
    }
}

#[test]
fn with_both_syncs_nothing_is_found() {
    require!(recorder());
    let shell = Shell::new();
    let report = shell.test("--check ./check", "./save sync sync", 0);
    assert_eq!(report["causes"], serde_json::json!([]), "{report}");
    assert!(!shell.path().join("target").exists(), "nothing to keep");
}

/// Failures that `--known` sets aside are reported by a shard, and again by `merge`.
#[test]
fn known_failures_are_counted() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "known",
        "#!/bin/sh\n./check \"$@\" || { echo 'a known bug'; exit 1; }\n",
    );
    let options = "--check ./known --known 'known bug'";
    let report = shell.test(&format!("{options} --shard 0/1"), "./save : :", 0);
    assert_eq!(report["causes"], serde_json::json!([]), "{report}");
    assert!(report["set_aside"].as_u64() > Some(0), "{report}");
    fs::write(shell.path().join("0.json"), report.to_string()).expect("it is written");
    let merged = shell.run("afterimage merge 0.json");
    let printed = String::from_utf8_lossy(&merged.stdout);
    assert!(
        printed.starts_with("ONLY KNOWN FAILURES FOUND"),
        "{merged:?}"
    );
}

#[test]
fn states_that_differ_only_in_unread_files_share_one_check() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "noisy",
        "#!/bin/sh
for bytes in 1111 2222 3333; do
    yes $bytes | head -c 40000 | dd of=noise bs=40000 conv=notrunc 2>&1
done > /dev/null
$(dirname $0)/save sync sync
",
    );
    shell.script("counted", "#!/bin/sh\necho >> $0.calls\n./check \"$@\"\n");
    let setup = "--setup 'head -c 40000 /dev/zero > noise'";
    let line = format!("{setup} --jobs 1 --allow-write . --check ./counted");
    let report = shell.test(&line, "./noisy", 0);
    let calls = fs::read_to_string(shell.path().join("counted.calls")).expect("calls");
    let (calls, checks) = (calls.lines().count() as u64, &report["checks"]);
    assert!(
        2 * calls < checks.as_u64().expect("a number"),
        "{calls} of {checks}"
    );
}

/// A check server may delete files of the previous state, as a database does that is closed late.
#[test]
fn a_server_may_clean_up_one_state_when_it_has_the_next() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "serve",
        "#!/bin/sh
while read -r dir acks; do
    rm -f \"$before/settings\"
    before=$dir
    if said=$(./check \"$dir\" \"$acks\"); then echo ok; else echo \"$said\"; fi
done
",
    );
    shell.test("--server ./serve", "./save sync sync", 0);
    shell.test("--server ./serve", "./save : sync", 1);
}

/// The program syncs everything in time. What is wrong is the recovery, in the check: it
/// trusts what only the cache has, and deletes the journal. `$1` is how it syncs the log.
#[test]
fn a_recovery_that_trusts_the_cache_is_found_by_a_second_crash() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "add",
        "#!/bin/sh
echo 1 > new; sync new; mv new journal; sync .
echo 1
cat journal >> log; sync log; sync .; rm journal
",
    );
    shell.script(
        "recover",
        "#!/bin/sh
cd \"$2\"
if [ -s journal ]; then
    grep -qs 1 log || cat journal >> log
    $1 log; sync .; rm journal
fi
[ ! -s \"$3\" ] || grep -qs 1 log || { echo 'it is lost'; exit 1; }
",
    );
    shell.test("--check './recover :'", "./add", 0);
    shell.test("--depth 2 --check './recover sync'", "./add", 0);
    let report = shell.test("--depth 2 --check './recover :'", "./add", 1);
    assert_eq!(report["causes"], serde_json::json!([]));
    let missing = &report["second_crash"][0]["missing"];
    assert_eq!(missing["sync"], "log", "{report}");
}

/// Each first crash belongs to one shard, with all that may follow it.
#[test]
fn the_shards_of_a_search_find_what_takes_two_crashes() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("save", "#!/bin/sh\necho 1 > a; sync a; sync .; echo 1\n");
    let check = "#!/bin/sh\ncd $1\n[ ! -e b ] || [ -s b ] || { echo 'b is empty'; exit 1; }\n\
                 echo 1 > b.tmp; mv b.tmp b\n";
    shell.script("check", check);
    shell.run("afterimage record -o save.rec -- ./save");
    for shard in 0..5 {
        let explore = "afterimage explore save.rec --depth 2 --check ./check";
        shell.run(&format!("{explore} --shard {shard}/5 --json {shard}.json"));
    }
    shell.run_expecting("afterimage merge 0.json 1.json 2.json 3.json 4.json", 1);
}

/// The check sends SIGINT to `afterimage` the first time that it is recorded as a recovery. It then
/// has the recorder's library.
#[test]
fn a_search_that_stops_among_the_second_crashes_is_not_complete() {
    require!(recorder());
    let shell = Shell::new();
    let check = "#!/bin/sh\ncase $LD_PRELOAD in */preload.so*) mkdir once && kill -INT $PPID; esac\n\
                 echo opened >> $1/log\n";
    shell.script("check", check);
    let report = shell.test(
        "--depth 2 --allow-write . --check ./check",
        "./save sync sync",
        130,
    );
    assert_eq!(report["complete"], false, "{report}");
}

/// A terminal sends the signal to all processes of the tool's group. Here a process of that group
/// does it, when the server asks for it.
#[test]
fn ctrl_c_does_not_kill_the_server_and_leaves_a_report() {
    require!(recorder());
    let shell = Shell::new();
    let serve = "#!/bin/sh\nwhile read -r _; do\n\
                 [ $((asked += 1)) -ne 5 ] || { echo > now; read -r _ < sent; }\necho ok\ndone\n";
    shell.script("serve", serve);
    let terminal = "#!/bin/sh\nmkfifo now sent\n\
                    { read -r _ < now; kill -INT 0; echo > sent; } > /dev/null 2>&1 &\nexec \"$@\"\n";
    shell.script("terminal", terminal);
    let stopped = shell.run_expecting(
        "setsid -w ./terminal afterimage test --jobs 1 --allow-write . --integrity --server ./serve -- ./save : :",
        130,
    );
    let printed = String::from_utf8_lossy(&stopped.stdout);
    assert!(printed.contains("9 file operations"), "{stopped:?}");
}

/// Slurm sends SIGTERM to all processes of a job. Here the fifth check does that.
#[test]
fn a_check_that_sigterm_kills_is_not_a_finding() {
    require!(recorder());
    let shell = Shell::new();
    // The tool has the signal once it prints its note.
    let check = "#!/bin/sh\ncat $1/* > /dev/null\necho >> asked\n[ $(wc -l < asked) = 5 ] || exit 0\n\
                 kill $PPID\nuntil grep -q stopping log; do :; done\nkill $$\n";
    shell.script("check", check);
    let options = "--jobs 1 --allow-write . --check ./check --shard 0/1 --json part.json";
    shell.run_expecting(
        &format!("afterimage test {options} -- ./save : : 2> log"),
        143,
    );
    let merged = shell.run_expecting("afterimage merge part.json", 3);
    let printed = String::from_utf8_lossy(&merged.stdout);
    assert!(printed.contains("interrupted: 0/1"), "{printed}");
}

/// The server's child holds a lock as long as it lives.
#[test]
fn a_server_that_hangs_in_its_answer_is_killed_with_its_children() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("serve", "#!/bin/sh\nprintf o\nflock -s lock sleep 30\n");
    let line = "test --check-limit 200ms --allow-write . --server ./serve -- ./save : :";
    shell.refuses(line, 2, "does not answer within 200ms");
    assert!(shell.run("flock -w 10 lock true").status.success());
}

/// The server sends SIGINT until `afterimage` has exited. It holds a lock as long as it lives.
#[test]
fn a_second_ctrl_c_leaves_no_server_running() {
    require!(recorder());
    let shell = Shell::new();
    let serve = "#!/bin/sh\nexec 9> lock\nflock 9\nwhile kill -INT $PPID; do :; done\nsleep 30\n";
    shell.script("serve", serve);
    shell.refuses(
        "test --allow-write . --server ./serve -- ./save : :",
        130,
        "Ctrl-C again",
    );
    assert!(shell.run("flock -w 10 lock true").status.success());
}

#[test]
fn a_server_that_dies_says_why() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("serve", "#!/bin/sh\necho 'no module kv' >&2\nexit 1\n");
    let line = "test --server ./serve -- ./save : :";
    shell.refuses(line, 2, "ends with status 1: no module kv");
}

#[test]
fn a_recording_with_a_dangling_reference_is_refused() {
    require!(recorder());
    let shell = Shell::new();
    shell.run("afterimage record --setup 'echo 1 > old' -o save.rec -- ./save : :");
    for damage in [
        // The bytes of `old` (line 2), or of the first write (line 4), end beyond the data.
        r#"2s/"end":2/&99/"#,
        r#"4s/"end":/&99/"#,
        // That write names a call stack that does not exist.
        r#"4s/,"\(stack\|process\)".*/,"stack":99}/"#,
    ] {
        shell.run(&format!("sed '{damage}' save.rec > damaged.rec"));
        let line = "explore damaged.rec --check ./check";
        shell.refuses(line, 2, "cut off or damaged");
    }
}

/// Uses awk, because a shell would correct a wrong `PWD`.
#[test]
fn a_program_finds_its_directory_in_pwd() {
    require!(recorder());
    let program = r#"awk 'BEGIN { print 1 > (ENVIRON["PWD"] "/a") }'"#;
    Shell::new().test("--integrity", program, 0);
}

#[test]
fn kill_replaces_braces_with_the_directory() {
    require!(ptrace());
    let shell = Shell::new();
    shell.run_expecting("afterimage kill --at 2 -- touch {}/a {}/b", 0);
    assert!(shell.path().join("a").exists() && !shell.path().join("b").exists());
}

/// A `python` block of the tutorial is a script, which is in `examples/python`. Any other block
/// is a command, followed by the beginning of its output.
#[test]
fn commands_print_what_the_tutorial_shows() {
    require!(recorder());
    require!(afterimage_prerequisites::program("python3"));
    let text = include_str!("../../docs/program-tutorial.md");
    let shell = Shell::new();
    let blocks = text.split("```").skip(1).step_by(2);
    let mut commands = 0;
    for block in blocks {
        let (kind, block) = block.split_once('\n').expect("a kind and a text");
        if let Some(name) = kind.strip_prefix("python ") {
            let example = crate::shell::root().join("examples/python").join(name);
            shell.script(name, &fs::read_to_string(example).expect("the example"));
        } else if let Some((command, expected)) = block.split_once('\n') {
            let output = shell.run(command.trim_start_matches("$ "));
            let printed = String::from_utf8_lossy(&output.stdout);
            assert!(
                crate::docs::shows(expected, &printed),
                "{command}\n{expected}\n--- but ---\n{printed}{}",
                String::from_utf8_lossy(&output.stderr)
            );
            if commands == 0 {
                crate::docs::check_readme_example(command.trim_start_matches("$ "), &printed);
            }
            commands += 1;
        }
    }
    assert_eq!(commands, 4);
}

#[test]
fn the_files_of_a_crash_are_laid_out() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("afterimage record -o save.rec -- ./save : :", 0);
    let report = shell.json("afterimage explore save.rec --check ./check --json -", 1);
    let crash = report["causes"][0]["crash"].as_str().expect("a crash");
    let line = format!("afterimage replay save.rec --crash {crash} --into left.1");
    shell.run_expecting(&line, 0);
    shell.run_expecting("./check left.1 left.1.acks", 1); // `.acks` has the printed lines.
}

#[test]
fn files_are_laid_out_with_their_recorded_permissions_whatever_the_umask() {
    require!(recorder());
    let shell = Shell::new();
    let setup = "--setup 'umask 022; mkdir d; touch d/f'";
    shell.run_expecting(
        &format!("afterimage record -o a.rec {setup} -- ./save : :"),
        0,
    );
    let report = shell.json("afterimage explore a.rec --check ./check --json -", 1);
    let crash = report["causes"][0]["crash"].as_str().expect("a crash");
    let line = format!("umask 077; afterimage replay a.rec --crash {crash} --into left");
    shell.run_expecting(&line, 0);
    assert_eq!(
        shell.run("stat -c %a left/d left/d/f").stdout,
        b"755\n644\n"
    );
}

#[test]
fn the_shards_of_a_search_add_up() {
    require!(recorder());
    let shell = Shell::new();
    shell.run("afterimage record -o save.rec -- ./save : :");
    let explore = "afterimage explore save.rec --check ./check";
    let report = |line: &str, status| shell.json(&format!("{line} --json -"), status);
    let whole = report(explore, 1);
    for shard in 0..2 {
        // One of them may find nothing.
        shell.run(&format!("{explore} --shard {shard}/2 --json {shard}.json"));
    }
    let merged = report("afterimage merge 1.json 0.json", 1);
    let missing = |report: &Value| {
        let causes = report["causes"].as_array().expect("a list").iter();
        let mut missing: Vec<String> = causes
            .map(|cause| format!("{} {}", cause["missing"]["sync"], cause["all_places"]))
            .collect();
        missing.sort();
        missing
    };
    assert_eq!(missing(&merged), missing(&whole));
    assert_eq!(
        (&merged["complete"], &merged["shard"]),
        (&whole["complete"], &Value::Null)
    );
    let half = report("afterimage merge 1.json", 1);
    assert_eq!(half["complete"], false, "{half}");
    shell.run("afterimage record -o other.rec -- ./save sync :");
    shell.run("afterimage explore other.rec --check ./check --shard 0/2 --json other.json");
    shell.run(&format!(
        "{explore} --level 1 --shard 0/2 --json level.json"
    ));
    for other in ["other.json", "level.json"] {
        // Refused even though shard 0 is already merged.
        shell.run_expecting(&format!("afterimage merge 0.json 1.json {other}"), 2);
    }
}

#[test]
fn a_program_is_killed_at_an_operation() {
    require!(ptrace());
    let shell = Shell::new();
    let killed = shell.run_expecting("afterimage kill --at 3 -- ./save : :", 0);
    let printed = String::from_utf8_lossy(&killed.stderr);
    assert!(
        printed.contains("operation 3: rename new -> settings"),
        "{printed}"
    );
    assert!(shell.path().join("new").exists());
    assert!(!shell.path().join("settings").exists());
    let done = shell.run_expecting("afterimage kill --at 1000 -- ./save : :", 3);
    assert_eq!(done.stdout, b"1\n2\n3\n");
}

#[test]
fn each_error_is_explained_in_one_line() {
    require!(recorder());
    let shell = Shell::new();
    // Checks that fail only once: on call 2, a trial without a crash, or on call 8, in the search.
    for call in ["2", "8"] {
        let text = format!("echo >> $0.calls\n[ $(wc -l < $0.calls) -ne {call} ]\n");
        shell.script(&format!("flaky{call}"), &format!("#!/bin/sh\n{text}"));
    }
    shell.script(
        "talk",
        "#!/bin/sh\nwhile read -r _; do printf 'one\\ntwo\\n'; done\n",
    );
    fs::write(shell.path().join("other.rec"), "something else").expect("it is written");
    fs::write(shell.path().join("new.rec"), "afterimage recording 99\n").expect("it is written");
    let check = |line: &str, status, expected| shell.refuses(line, status, expected);
    check("test -- true", 3, "changed no file");
    check("test true", 3, "changed no file");
    check("replay new.rec", 2, "replay FILE --crash ID --into DIR");
    check("test -- false", 2, "ends with status 1 by itself");
    check("test -- ./missing", 2, "./missing can't be started");
    // `#` hides the arguments that are appended to the command.
    check(
        "test --check 'exit 1 #' -- ./save : :",
        2,
        "fails on the files as the program left them",
    );
    for call in ["2", "8"] {
        let line = format!("test --jobs 1 --allow-write . --check ./flaky{call} -- ./save : :");
        check(&line, 3, "differ from run to run");
    }
    let line = "test --server ./talk -- ./save : :";
    check(line, 2, "more than one line; the second is: two");
    check(
        "test --check ./missing -- ./save : :",
        2,
        "./missing: No such file",
    );
    check("test --setup 'exit 4' -- ./save : :", 2, "the setup failed");
    check(
        "explore missing.rec --check ./check",
        2,
        "cannot read missing.rec",
    );
    check("explore other.rec --check ./check", 2, "not a recording");
    check("explore new.rec --check ./check", 2, "version 99");
    check("explore --html page.html", 2, "is for a recorded program");
    check(
        "replay missing.rec --crash 1 --into left",
        2,
        "cannot read missing.rec",
    );
    check(
        "replay missing.rec --crash x --into left",
        2,
        "no crash \"x\"",
    );
    check(
        "test --check a --server b -- true",
        2,
        "cannot be used with",
    );
    check("test", 2, "PROGRAM");
}
