//! A run has a list of findings, of which an exemption or a known text only marks some.

use afterimage_prerequisites::require;
use serde_json::Value;

use super::{KILL, REPLAY, cluster_file, toy};

const ERROR: &str = "s1 @300 fail n1 op=write";
const CRASH: &str = "a process of n1 has crashed (sh, signal: 11 (SIGSEGV)";

fn with_server(bug: &str, command: &str) -> String {
    let file = cluster_file("set", 1, bug);
    file.replace(r#"["./toy", "server"]"#, &format!("'''{command}'''"))
}

/// The node has a worker that gets this signal, and that nobody misses.
fn with_worker(bug: &str, signal: &str) -> String {
    let worker = format!("(sleep 0.7; sh -c 'kill -{signal} $$'; exec sleep 999)");
    with_server(bug, &format!("{worker} & exec ./toy server"))
}

#[test]
fn an_injected_error_excuses_only_an_orderly_exit_and_the_report_shows_it() {
    let shell = require!(toy());
    let words = "after an injected I/O error | fatal: cannot append";
    let exit = "node-stays-up: n1 has exited by itself";
    let ends = |bug, status, expected: &[&str]| {
        let steps = "s1 @1200 fail n1 op=write";
        shell.put_cluster(&cluster_file("set", 1, bug), steps);
        shell.sh("sed -i s/ms=1000/ms=1500/ a.plan", 0);
        shell.prints(REPLAY, status, expected)
    };
    let orderly = format!("excused {exit} (exit status: 7), {words}");
    assert!(!super::has_gap(&ends("", 0, &[&orderly])));
    let abort = format!("note {exit} (signal: 6 (SIGABRT)");
    ends("aborts", 0, &[&abort, words]);
    ends("segfaults", 1, &["fail(node-stays-up)", "SIGSEGV"]);
    ends(
        "catches",
        1,
        &["fail(node-stays-up)", "toy has caught SIGSEGV"],
    );
    ends("handles", 0, &[&orderly]);
    ends("strays", 1, &["fail(node-stays-up)", "SIGBUS"]);
    ends("divides", 1, &["fail(node-stays-up)", "SIGFPE"]);
}

#[test]
fn no_error_excuses_corrupt_memory_wherever_its_report_goes() {
    let shell = require!(toy());
    let expected = [
        "fail(node-stays-up)",
        "memory is corrupt: free(): double free",
    ];
    for command in [
        "exec ./toy server",
        "exec ./toy server 2>/dev/null",
        "exec ./toy server 2>>/tmp/errors",
        "./toy server 2>&1 | cat >/dev/null; exit 1",
    ] {
        shell.replays(&with_server("frees-twice", command), ERROR, 1, &expected);
        shell.replays(
            &with_server("aborts", command),
            ERROR,
            0,
            &["injected I/O error"],
        );
    }
}

#[test]
fn a_signal_that_a_runtime_turns_into_an_exit_is_a_crash_too() {
    let shell = require!(toy());
    for (line, status, expected) in [
        (
            "[signal SIGSEGV: bad]",
            1,
            "has crashed (SIGSEGV, by its log)",
        ),
        ("no SIGSEGV: good", 0, "excused"),
    ] {
        let file = with_server("", &format!("./toy server; echo '{line}'; exit 2"));
        shell.replays(&file, ERROR, status, &[expected]);
    }
}

#[test]
fn the_crash_of_any_process_of_a_node_counts() {
    let shell = require!(toy());
    let text = shell.replays(&with_worker("", "SEGV"), "", 1, &[CRASH]);
    assert!(text.contains("n1 | recovered 0 numbers"), "{text}");
    shell.replays(&with_worker("", "ABRT"), "", 1, &["SIGABRT"]);
    for signal in ["TERM", "QUIT", "KILL"] {
        let text = shell.replays(&with_worker("", signal), "", 0, &[]);
        assert!(!text.contains("crashed"), "{text}");
    }
    // A shell that ends with its child makes no second failure of it.
    let wrapped = with_server("segfaults", "./toy server; exit $?");
    let text = shell.replays(&wrapped, ERROR, 1, &["exit status: 139"]);
    assert!(!text.contains("crashed"), "{text}");
}

#[test]
fn a_known_failure_hides_no_other_of_its_run() {
    let shell = require!(toy());
    let file = with_worker("invents", "SEGV");
    shell.replays(&file, KILL, 1, &["fail(elements-added)", "also", CRASH]);
    shell.put("toy.toml", &format!("faults = ['kill']\n{file}"));
    let campaign = "cluster toy.toml --seeds 1 --no-shrink --out o --json r.json";
    let (added, crashed) = ("--known elements-added", "--known 'has crashed'");
    for (known, rule) in [(added, "node-stays-up"), (crashed, "elements-added")] {
        let title = format!("FAIL cluster-toy 0x1 {rule}");
        shell.prints(&format!("{campaign} {known}"), 1, &[&title]);
        let report: Value = shell.read("r.json").parse().unwrap();
        let failure = &report["failures"][0];
        assert_eq!(failure["also"].as_array().unwrap().len(), 1, "{failure}");
        let file = failure["file"].as_str().unwrap();
        shell.prints(&format!("replay {file}"), 1, &[&format!("fail({rule})")]);
        shell.prints(&format!("regress {file}"), 0, &[]);
    }
    let expected = ["1 suppressed as known", "1 of 1 run had a known failure"];
    shell.prints(&format!("{campaign} {added} {crashed}"), 3, &expected);
}

#[test]
fn each_report_of_a_campaign_has_the_excused_findings() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "aborts");
    shell.put("toy.toml", &format!("faults = ['io-error']\n{file}"));
    let campaign = "cluster toy.toml --seeds 2";
    let whole = shell.json(&format!("{campaign} --junit whole.xml"), 0);
    let kinds = whole["programs"]["excused"].as_object().unwrap();
    let (name, kind) = kinds.iter().next().expect("a node has aborted");
    assert!(
        name.contains("a node") && name.contains("SIGABRT"),
        "{name}"
    );
    assert!(
        kind["example"]
            .as_str()
            .unwrap()
            .contains("| fatal: cannot")
    );
    assert!(shell.read("whole.xml").contains("note: node-"));
    for k in 0..2 {
        let part = format!("{campaign} --shard {k}/2 --json {k}.json --deny-warnings");
        shell.script(&format!("afterimage {part}"));
    }
    shell.prints("merge 0.json 1.json --json all.json", 3, &["SIGABRT"]);
    let merged: Value = shell.read("all.json").parse().unwrap();
    assert_eq!(merged["programs"]["excused"], whole["programs"]["excused"]);
    assert!(
        merged["inconclusive"]
            .to_string()
            .contains("denied warning")
    );
    // An orderly exit is no warning.
    shell.put("toy.toml", &shell.read("toy.toml").replace("aborts", ""));
    let line = "cluster toy.toml --seeds 1 --deny-warnings";
    shell.prints(line, 0, &["excused node-"]);
}

#[test]
fn a_signature_has_the_reason_in_an_indented_log() {
    let shell = require!(toy());
    let starts = |reason: &str, options: &str, status, expected: &str| {
        let refusal = format!("echo '  [ERROR] {reason}'; echo '  a quoted line'; exit 1");
        let start = format!("echo Starting; [ -e /data/log ] && {{ {refusal}; }}");
        let file = with_server("", &format!("{start}; exec ./toy server"));
        shell.put("toy.toml", &format!("faults = ['kill']\n{file}"));
        let line = format!("cluster toy.toml --seeds 1 --no-shrink {options}");
        shell.prints(&line, status, &[expected]);
    };
    let exit = "node-restarts: a node does not start again (exit status: 1)";
    let known = format!("--known '{exit} | Starting | [ERROR] bad ID [faults: kill]'");
    starts("bad ID", "", 1, &known);
    starts("bad log", &known, 1, "matches no failure");
    // The first is the signature of 0.1.4.
    for text in [
        &format!("{exit} | Starting [faults: kill]"),
        "a quoted line",
    ] {
        starts("bad ID", &format!("--known '{text}'"), 3, "1 suppressed");
    }
}

#[test]
fn a_process_in_a_hot_loop_does_not_outlast_the_time_of_a_campaign() {
    let shell = require!(toy());
    let hot = "while :; do i=0; while [ $((i += 1)) -lt 999 ]; do :; done; [ -e / ]; done";
    let file = with_server("", &format!("({hot}) & exec ./toy server"));
    shell.put("toy.toml", &file);
    let line = "cluster toy.toml --seeds 1 --jobs 1 --time 1s";
    shell.prints(line, 3, &["0 passed", "after --time was given up"]);
}
