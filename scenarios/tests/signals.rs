//! Tests that SIGTERM leaves a report that shows the interruption.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]
#![cfg(target_os = "linux")]

use std::fs;
use std::process::{Child, Command, Output, Stdio};

use crate::shell::Shell;

/// Sends SIGTERM twice, as `timeout` does, once the process has the thread that handles signals.
fn terminate(mut child: Child) -> Output {
    let is_ready = |pid: u32| {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("it is not reaped");
        let name = |thread: fs::DirEntry| fs::read_to_string(thread.path().join("comm")).ok();
        threads
            .flatten()
            .filter_map(name)
            .any(|name| name == "signals\n")
    };
    while !is_ready(child.id()) {
        assert_eq!(child.try_wait().unwrap(), None, "it ended by itself");
        std::thread::yield_now();
    }
    let kill = format!("kill {0} {0}", child.id());
    Command::new("sh").args(["-c", &kill]).status().unwrap();
    // Open until the end, or a command that reads it would finish by itself.
    let _stdin = child.stdin.take();
    child.wait_with_output().unwrap()
}

#[test]
fn sigterm_leaves_a_report_that_merge_does_not_pass() {
    let shell = Shell::new();
    let line = "run --scenario store --seeds 100000 --jobs 1 --shard 0/1 --json part.json";
    let output = terminate(shell.command(line).spawn().unwrap());
    assert_eq!(output.status.code(), Some(143), "{output:?}");
    assert!(
        shell
            .text("merge part.json", 3)
            .contains("0/1: interrupted")
    );
}

#[test]
fn sigterm_ends_a_command_that_has_no_partial_result() {
    let shell = Shell::new();
    let mut command = shell.command("check - --model kv");
    let output = terminate(command.stdin(Stdio::piped()).spawn().unwrap());
    assert_eq!(output.status.code(), Some(143), "{output:?}");
}

#[test]
fn every_format_shows_an_interruption() {
    let shell = Shell::new();
    fs::create_dir(shell.path("seeds")).unwrap();
    for number in 0..900 {
        shell.put(
            &format!("seeds/{number}.plan"),
            "plan 3\nscenario raft-3\ns1 @600 kill n1\n",
        );
    }
    for line in [
        "run --scenario store --seeds 1000000 --junit junit.xml",
        "regress",
        "mutants",
        "explore --depth 3",
    ] {
        let mut command = shell.command(&format!("{line} --jobs 1 --json -"));
        command
            .env("GITHUB_ACTIONS", "true")
            .env("GITHUB_STEP_SUMMARY", "summary.md");
        let output = terminate(command.spawn().unwrap());
        assert_eq!(output.status.code(), Some(143), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("interrupted"),
            "{output:?}"
        );
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(r#""interrupted": true"#),
            "{output:?}"
        );
    }
    assert!(
        shell
            .read("junit.xml")
            .contains("<error message=\"interrupted")
    );
    assert!(shell.read("summary.md").contains("interrupted"));
    let output = terminate(shell.command("renew seeds").spawn().unwrap());
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("files not run"),
        "{output:?}"
    );
}
