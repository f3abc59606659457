//! Signatures, and the failures that `--known` suppresses.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::{cluster_file, toy};
use crate::shell::same_fields;

const LOSS: &str = "elements-kept [faults: power-cut]";
const NO_RESTART: &str = "node-restarts: a node does not start again (exit status: 7) \
                          | fatal: cannot open the log [faults: kill]";

fn with_faults(faults: &str, bug: &str) -> String {
    format!("faults = [{faults}]\n{}", cluster_file("set", 1, bug))
}

#[test]
fn the_printed_signature_suppresses_its_failure_and_no_other() {
    let shell = require!(toy());
    let file = with_faults("'kill'", "no-restart");
    shell.put("toy.toml", &file);
    let campaign = "cluster toy.toml --seeds 2 --no-shrink";
    let option = format!("--known '{NO_RESTART}'");
    shell.prints(
        &format!("{campaign} --keep-going"),
        1,
        &[&format!("{option} # 2 runs, first 0x1")],
    );
    // Known failures alone prove nothing.
    shell.prints(
        &format!("{campaign} {option} --known 'fatal: cannot open'"),
        3,
        &["0 failed", "2 suppressed as known"],
    );
    // The rule and the exit status are the same, but the log is not.
    shell.sh("LC_ALL=C sed -i 's/open the log/read the log/' toy", 0);
    shell.prints(
        &format!("{campaign} {option}"),
        1,
        &[
            &format!("{option} matches no failure"),
            "cannot read the log [faults: kill]",
        ],
    );
}

#[test]
fn a_line_of_a_log_narrows_a_known_lack_of_service() {
    let shell = require!(toy());
    let file = format!("faults = ['kill']\n{}", cluster_file("set", 1, ""));
    let refusing =
        "'[ -e /data/log ] && export BUG=no-list && echo reads are off; exec ./toy server'";
    shell.put(
        "toy.toml",
        &file.replace(r#"["./toy", "server"]"#, refusing),
    );
    for (text, status) in [
        ("serves-again | reads are off [faults: kill]", 3),
        ("serves-again | reads are off | recovered", 3),
        ("serves-again | writes are off", 1),
        ("node-restarts | reads are off", 1),
        ("reads are off", 1),
    ] {
        let line = format!("cluster toy.toml --seeds 1 --no-shrink --known '{text}'");
        let expected = ["FAIL cluster-toy 0x1 serves-again", "1 suppressed as known"];
        shell.prints(&line, status, &[expected[usize::from(status == 3)]]);
    }
}

#[test]
fn the_reason_before_a_crash_report_narrows_a_known_exit() {
    let shell = require!(toy());
    let crashing =
        "'[ -e /data/log ] && echo bad magic && seq 200 && exit 1; echo is new; exec ./toy server'";
    let file = with_faults("'kill'", "").replace(r#"["./toy", "server"]"#, crashing);
    shell.put("toy.toml", &file);
    for (part, status, expected) in [
        ("bad magic", 3, "1 suppressed as known"),
        ("is new", 1, "FAIL cluster-toy 0x1 node-restarts"),
    ] {
        let line =
            format!("cluster toy.toml --seeds 1 --no-shrink --known 'node-restarts | {part}'");
        shell.prints(&line, status, &[expected]);
    }
}

#[test]
fn a_known_fault_does_not_excuse_a_plan_that_fails_without_it() {
    let shell = require!(toy());
    shell.put(
        "toy.toml",
        &with_faults("'kill', 'power-cut'", "no-restart"),
    );
    let campaign = "cluster toy.toml --first-seed 2 --seeds 1 --no-shrink --json r.json";
    let failure = |options: &str| {
        shell.prints(&format!("{campaign} {options}"), 1, &[]);
        shell.read("r.json").parse::<Value>().unwrap()["failures"][0].take()
    };
    let signature = |failure: &Value| failure["signature"].as_str().unwrap().to_owned();
    assert!(signature(&failure("")).ends_with("[faults: power-cut]"));
    let known = "--known 'node-restarts [faults: power-cut]'";
    let uncovered = failure(known);
    assert_eq!(signature(&uncovered), NO_RESTART);
    let (_, replay) = uncovered["portable"]
        .as_str()
        .unwrap()
        .split_once(" replay ")
        .unwrap();
    let replayed = shell.json(&format!("replay {replay}"), 1);
    assert_eq!(
        replayed["digest"],
        shell.json(
            &format!("replay {}", uncovered["file"].as_str().unwrap()),
            1
        )["digest"]
    );
    shell.prints(
        &format!("{campaign} {known} --known '{NO_RESTART}'"),
        3,
        &["1 suppressed as known"],
    );
}

#[test]
fn shrinking_leaves_the_faults_that_matter_in_the_signature() {
    let shell = require!(toy());
    let file = with_faults("'power-cut', 'clock'", "late-sync");
    shell.put("toy.toml", &file);
    let signature = |options| {
        let campaign = format!("cluster toy.toml --first-seed 6 --seeds 1 {options}");
        shell.json(&campaign, 1)["failures"][0]["signature"].take()
    };
    assert_ne!(signature("--no-shrink"), LOSS);
    assert_eq!(signature(""), LOSS);
}

#[test]
fn known_failures_of_the_file_reach_each_report() {
    let shell = require!(toy());
    let file = with_faults("'kill', 'power-cut'", "late-sync");
    let unmatched = ["elements-kept [faults: reset]", "typo"];
    let known = format!("known = ['{LOSS}', '{}']", unmatched[0]);
    shell.put("toy.toml", &format!("{known}\n{file}"));
    let campaign = "cluster toy.toml --first-seed 6 --seeds 2 --known typo";
    let whole = shell.json(&format!("{campaign} --junit whole.xml"), 0);
    assert_eq!([&whole["passed"], &whole["set_aside"]], [1, 1]);
    assert_eq!(whole["known_failures"][0]["known"], LOSS);
    assert_eq!(whole["unmatched_known"], json!(unmatched));
    for k in 0..2 {
        shell.text(&format!("{campaign} --shard {k}/2 --json {k}.json"), 0);
    }
    shell.prints(
        "merge 0.json 1.json --json all.json --junit all.xml",
        0,
        &[&format!("known {LOSS} (1 run)"), "--known typo matches no"],
    );
    same_fields(
        &whole,
        &shell.read("all.json").parse().unwrap(),
        "digest seeds set_aside known_failures unmatched_known",
    );
    for xml in ["whole.xml", "all.xml"].map(|name| shell.read(name)) {
        assert!(
            xml.contains("<skipped message=\"suppressed as known: elements-kept"),
            "{xml}"
        );
        assert!(!xml.contains("<failure"), "{xml}");
    }
}

#[test]
fn a_text_that_would_match_any_failure_is_refused() {
    let shell = require!(toy());
    let file = cluster_file("set", 1, "");
    shell.put("toy.toml", &format!("known = ['[faults: kill]']\n{file}"));
    shell.refuses("cluster toy.toml", "line 1: a known failure needs a part");
    shell.refuses("cluster toy.toml --known=", "a known failure needs a part");
}
