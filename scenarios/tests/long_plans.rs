//! Runs plans that outgrow a low limit on a run's memory, or the memory of the machine.

use std::process::Command;

use crate::shell::Shell;

fn with_plan(rest: &str) -> Shell {
    let shell = Shell::new();
    shell.put("a.plan", &format!("plan 4\nscenario raft-3\n{rest}"));
    shell
}

/// Both streams of a command whose runs may take 8 MiB.
#[track_caller]
fn limited(shell: &Shell, line: &str, status: i32) -> String {
    limited_to("8", shell, line, status)
}

#[track_caller]
fn limited_to(mib: &str, shell: &Shell, line: &str, status: i32) -> String {
    let output = shell
        .command(line)
        .env("AFTERIMAGE_RUN_MEMORY_MIB", mib)
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

fn without_time(text: &str) -> Vec<&str> {
    text.lines()
        .filter(|line| !line.contains("simulated in"))
        .collect()
}

#[test]
fn a_long_run_prints_its_whole_trace_and_exports_all_events_or_none() {
    let shell = with_plan("cluster duration_ms=1500\ns1 @300 kill n1\ns2 @300 fail n2 op=sync:lgo");
    let line = "replay a.plan --trace";
    assert_eq!(
        without_time(&limited(&shell, line, 3)),
        without_time(&shell.text(line, 3))
    );

    shell.text("replay a.plan --events all", 3);
    assert!(limited(&shell, "replay a.plan --html last", 3).contains("are left out"));
    let line = "replay a.plan --events again";
    assert!(limited(&shell, line, 2).contains("need all events") && !shell.path("again").exists());
    assert!(limited_to("64", &shell, line, 3).contains("collecting the events"));
    assert_eq!(shell.read("again"), shell.read("all"));
}

#[test]
fn a_late_failure_is_shown_without_a_guess_at_its_cause() {
    let shell = with_plan("cluster duration_ms=1000 converge_ms=1\ns1 @300 kill n1 down=5000");
    let text = limited(&shell, "replay a.plan --html a.html", 1);
    assert!(
        text.contains("Step s1, kill") && text.contains("x marks the violation"),
        "{text}"
    );
    let repeated = limited_to("32", &shell, "replay a.plan", 1);
    let mut lines = without_time(&repeated);
    assert!(lines.pop().unwrap().contains("collecting the events"));
    assert_eq!(lines, without_time(&shell.text("replay a.plan", 1)));
}

#[test]
fn a_plan_with_too_many_operations_is_refused_unless_it_heals_early() {
    let plan = "cluster duration_ms=3600000\ns1 @300 kill n1\n";
    let shell = with_plan(plan);
    for (line, status) in [("replay a.plan", 2), ("shrink a.plan", 2), ("regress .", 1)] {
        assert!(
            limited(&shell, line, status).contains("the plan is too large"),
            "{line}"
        );
    }
    limited(
        &with_plan(&format!("{plan}s2 @1500 heal")),
        "replay a.plan",
        0,
    );
}

#[test]
fn running_out_of_memory_is_the_machines_failure() {
    let shell = with_plan(
        "cluster duration_ms=1500 nodes=7 snapshot_every=1000000 segment_bytes=1000000 append_bytes_max=1000000\n\
         workload clients=64 value_bytes_max=65536\ns1 @300 kill n1",
    );
    let output = Command::new("sh")
        .args([
            "-c",
            "ulimit -c 0; ulimit -d 30000; exec \"$0\" replay \"$1\"",
            env!("CARGO_BIN_EXE_afterimage"),
        ])
        .arg(shell.path("a.plan"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && text.contains("this machine is out of memory"),
        "{output:?}"
    );
    std::fs::create_dir(shell.path("seeds")).unwrap();
    shell.put(
        "seeds/1.plan",
        "plan 4\nscenario raft-3\ncluster duration_ms=10 converge_ms=1",
    );
    shell.put("seeds/2.plan", &shell.read("a.plan"));
    let both = shell.sh(
        "ulimit -c 0; ulimit -d 60000; RUST_BACKTRACE=1 afterimage regress --jobs 1",
        1,
    );
    assert!(
        both.contains("FAIL") && both.contains("this machine is out of memory"),
        "{both}"
    );
    let word = text.split_once("replay plan:").unwrap().1.trim();
    let packed =
        base64::Engine::decode(&base64::engine::general_purpose::URL_SAFE_NO_PAD, word).unwrap();
    let plan = std::io::read_to_string(flate2::read::GzDecoder::new(&packed[..])).unwrap();
    assert!(
        plan.contains("clients=64") && plan.contains("s1 @300 kill n1"),
        "{plan}"
    );
}
