//! Tests the commands `check`, `list` and `litmus` by running the binary. The number passed to
//! `shell.json` and `shell.text` is the expected exit status.

use std::process::Stdio;

use serde_json::{Value, json};

use crate::shell::{Shell, has_fields};

#[test]
fn a_history_is_checked() {
    let shell = Shell::new();
    let event = |kind: &str, f: &str, value: u64| {
        format!(r#"{{"process":0,"type":"{kind}","f":"{f}","value":{value}}}"#) + "\n"
    };
    let write = |value| event("invoke", "write", value) + &event("ok", "write", value);
    let read = |value| event("invoke", "read", 0) + &event("ok", "read", value);
    let good = write(1) + &write(2) + &read(2);
    shell.put("good", &good);
    shell.put("stale", &(good + &read(1) + &read(2)));

    let passed = shell.json("check good --model register", 0);
    has_fields(&passed, "linearizable operations wall_s prefix");
    assert_eq!(passed["linearizable"], true);
    assert_eq!(passed["operations"], 3);
    assert_eq!(passed["prefix"], Value::Null);

    let failed = shell.json("check stale --model register", 1);
    assert_eq!(failed["linearizable"], false);
    assert_eq!(failed["operations"], 5);
    let prefix = &failed["prefix"];
    has_fields(prefix, "lines operations completions key stuck");
    assert_eq!(prefix["lines"], 8);
    let stuck = prefix["stuck"].as_array().expect("a list");
    assert_eq!(stuck.last().expect("not empty")["invoked"], 7);

    let mut piped = shell
        .command("check - --model register")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("it starts");
    let mut stdin = piped.stdin.take().expect("piped");
    std::io::Write::write_all(&mut stdin, (write(1) + &read(1)).as_bytes()).expect("taken");
    drop(stdin);
    assert_eq!(piped.wait().expect("it ends").code(), Some(0));
}

#[test]
fn what_simulated_clients_saw_can_be_checked() {
    let shell = Shell::new();
    shell.json("replay 7 --history seen.jsonl", 0);
    let checked = shell.json("check seen.jsonl --model kv", 0);
    assert!(checked["operations"].as_u64() > Some(50), "{checked}");
}

#[test]
fn everything_with_a_name_is_listed() {
    let list = Shell::new().json("list", 0);
    for (section, name) in [
        ("scenarios", "raft-3"),
        ("scenarios", "openraft-3"),
        ("profiles", "posix-worst"),
        ("profiles", "btrfs"),
        ("invariants", "acked-durable"),
        ("mutants", "vote-before-durable"),
    ] {
        let section = list[section].as_array().expect("a list");
        assert!(section.iter().any(|item| item["name"] == name), "{name}");
    }
}

#[test]
fn the_list_of_workloads_names_a_command_that_explores_one() {
    let shell = Shell::new();
    let list = shell.text("list scenarios", 0);
    let title = list.lines().find(|line| line.starts_with("workloads"));
    let (_, command) = title.expect("a title").split_once(": ").expect("a command");
    shell.json(&command.replace("NAME", "append --level 1 --depth 1"), 0);
}

/// Writes `tests.json` with one litmus test: a synced file of 8192 `A` is overwritten with `B`. It
/// claims that a power cut on `fs` left `content` (`B512 A7680` is 512 `B`, then 7680 `A`).
fn litmus_file(shell: &Shell, fs: &str, content: &str) {
    let test = json!({
        "name": "over",
        "setup": [
            {"op": "create", "file": "f"},
            {"op": "append", "file": "f", "byte": "A", "len": 8192},
        ],
        "steps": [{"label": "B", "ops": [
            {"op": "write", "file": "f", "offset": 0, "byte": "B", "len": 8192},
        ]}],
        "observed": {fs: {"start": [{"f": content}]}},
    });
    let suite = json!({"tests": [test]}).to_string();
    shell.put("tests.json", &suite);
}

#[test]
fn litmus_reports_observed_outcomes_that_a_profile_cannot_reach() {
    let shell = Shell::new();
    litmus_file(&shell, "btrfs", "B8192");
    let report = shell.json("litmus tests.json", 0);
    let [own, worst] = &report["tests"].as_array().expect("a list")[..] else {
        panic!("the profile of its name, and posix-worst: {report}");
    };
    has_fields(own, "name fs profile observed reachable missing");
    assert_eq!(own["profile"], "btrfs");
    assert_eq!(worst["profile"], "posix-worst");
    assert_eq!(own["observed"], 1);
    // For each label, `start` and `B`: btrfs keeps all or none, posix-worst any of 16 sectors.
    assert_eq!(own["reachable"], 4);
    assert_eq!(worst["observed"], 1);
    assert_eq!(worst["reachable"], 131_072);

    // The btrfs profile can't tear a block after one sector; posix-worst and xfs can.
    litmus_file(&shell, "btrfs", "B512 A7680");
    let report = shell.json("litmus tests.json", 1);
    let missing = json!([{"label": "start", "content": {"f": "B512 A7680"}}]);
    assert_eq!(report["tests"][0]["missing"], missing);
    assert_eq!(report["tests"][1]["missing"], json!([]));
    shell.json("litmus tests.json --profile xfs", 0);
    let output = shell.text("litmus tests.json --profile btrfs", 1);
    assert!(output.contains("start: {f=B512 A7680}"), "{output}");
}

#[test]
fn litmus_refuses_what_it_cannot_judge() {
    let shell = Shell::new();
    shell.refuses("litmus none.json", "cannot read none.json");
    shell.put("tests.json", "{}");
    shell.refuses("litmus tests.json", "not a litmus file");
    shell.refuses("litmus tests.json --profile zfs", "xfs, btrfs");
    litmus_file(&shell, "zfs", "B8192");
    shell.refuses(
        "litmus tests.json",
        "no profile \"zfs\"; there are posix-worst",
    );
    shell.json("litmus tests.json --profile posix-worst", 0);
    litmus_file(&shell, "xfs", "B8192 and more");
    shell.refuses("litmus tests.json", "not a content");
}
