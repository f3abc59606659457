//! Tests that SIGTERM leaves a report, and the Kubernetes template, which relies on that.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]
#![cfg(target_os = "linux")]

use std::fs;
use std::process::{Child, Command, Output, Stdio};

use crate::shell::{Shell, root};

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

/// Runs the template's commands with a mock of `kubectl`, whose logs have both streams of each pod.
#[test]
fn the_kubernetes_template_merges_the_reports_in_the_logs() {
    let template = fs::read_to_string(root().join("docs/campaigns/kubernetes.yaml")).unwrap();
    let (_, pod) = template.split_once("- |\n").expect("a script");
    let (pod, _) = pod.split_once("resources:").expect("its end");
    let collect: Vec<&str> = template
        .lines()
        .filter_map(|l| l.strip_prefix("#   "))
        .collect();
    let shell = Shell::new();
    shell.put(
        "pod.sh",
        &pod.replace("--seeds 100000", "--seeds 8 --scenario store"),
    );
    let script = format!(
        "for n in 0 1 2 3 4 5 6 7; do
             mkdir pod$n
             (cd pod$n; echo warning >&2; JOB_COMPLETION_INDEX=$n sh ../pod.sh) > $n.log 2>&1 || exit
         done
         kubectl() {{ cat ?.log; }}
         {}",
        collect.join("\n")
    );
    let tool = std::path::Path::new(env!("CARGO_BIN_EXE_afterimage")).with_file_name("");
    let path = format!("{}:{}", tool.display(), std::env::var("PATH").unwrap());
    let mut sh = Command::new("sh");
    sh.args(["-c", &script])
        .env("PATH", path)
        .current_dir(shell.path(""));
    let output = sh.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(
        output.stdout.starts_with(b"8 shards: 8 seeds, 8 passed"),
        "{output:?}"
    );
}
