//! Tests that a verdict names its rule, and that a plan gets the checks, the nodes and the size
//! that its author expects.
#![allow(clippy::disallowed_methods, reason = "the page is a real file")]

use std::fs;

use serde_json::Value;

use crate::shell::{Shell, root};

const READS: &str = "scenario raft-3\ncluster duration_ms=2000\nworkload clients=3 readers=2\n\
                     s1 @1000 kill n3 down=100";

fn with_plan(text: &str) -> Shell {
    let shell = Shell::new();
    shell.put("my.plan", text);
    shell
}

#[test]
fn each_version_of_a_plan_gets_the_checks_of_causes() {
    for version in 1..=4 {
        let shell = with_plan(&format!("plan {version}\n{READS}"));
        shell.text("replay my.plan", 0);
        let report = shell.json("replay my.plan --mutant read-joins-a-round", 1);
        assert_eq!(report["rule"], "read-evidence", "plan {version}");
    }
}

#[test]
fn a_failure_has_its_rule_beside_the_released_invariant() {
    let shell = with_plan(&format!("plan 4\n{READS}"));
    for command in ["replay", "shrink"] {
        let line = format!("{command} my.plan --mutant read-joins-a-round");
        let status = i32::from(command == "replay");
        let text = shell.text(&line, status);
        assert!(text.contains(": fail(read-evidence)"), "{text}");
        let report = shell.json(&line, status);
        assert_eq!(report["rule"], "read-evidence");
        assert_eq!(report["invariant"], "fresh-reads");
    }
    let report = shell.json(
        "run --scenario dense --mutant read-joins-a-round --no-shrink",
        1,
    );
    assert_eq!(report["failures"][0]["rule"], "read-evidence");
    assert_eq!(report["failures"][0]["invariant"], "fresh-reads");
}

#[test]
fn a_seed_file_that_expects_a_rule_is_told_its_invariant() {
    let expect = "expect = [{ verdict = 'fail(read-evidence)' }]";
    let shell = with_plan(&format!(
        "about = ''\n{expect}\nplan = \"\"\"plan 4\n{READS}\"\"\""
    ));
    shell.refuses("replay my.plan", "write `fresh-reads`");
}

fn short_plan(head: &str, keys: &str) -> Shell {
    with_plan(&format!(
        "{head}\ncluster duration_ms=1200 cache_bytes=1 {keys}\ns1 @600 kill n1 down=100"
    ))
}

fn digest(head: &str, keys: &str) -> Value {
    short_plan(head, keys).json("replay my.plan", 0)["digest"].take()
}

#[test]
fn a_pass_names_the_checks_that_could_not_run() {
    let text = |node, keys| {
        short_plan(&format!("plan 4\nscenario raft-3\n{node}"), keys).text("replay my.plan", 0)
    };
    assert!(text("", "").contains(": pass\n"));
    assert!(text("node plain", "").contains(": pass\n"));
    assert!(text("", "heal=nobody").contains(": pass; not checked: availability, convergence\n"));
}

#[test]
fn a_plan_of_version_4_has_the_size_of_its_scenario() {
    let three = digest("plan 4\nscenario raft-3", "");
    let five = digest("plan 4\nscenario raft-3", "nodes=5");
    assert_ne!(three, five);
    assert_eq!(digest("plan 4\nscenario raft-5", ""), five);
    assert_eq!(digest("plan 4\nscenario raft-5", "nodes=3"), three);
    assert_eq!(digest("plan 4\nscenario figure-8", ""), three);
}

#[test]
fn an_older_plan_keeps_its_size_and_gets_a_note() {
    let head = "plan 3\nscenario raft-5";
    assert_eq!(digest(head, ""), digest(head, "nodes=3"));
    let has_note = |keys| {
        short_plan(head, keys)
            .text("replay my.plan", 0)
            .contains("3 members")
    };
    assert!(has_note(""));
    assert!(!has_note("nodes=5"));
}

#[test]
fn a_plan_of_version_4_reads_as_the_server_does_unless_it_says_otherwise() {
    let run = |version, node| digest(&format!("plan {version}\nscenario raft-3\nnode {node}"), "");
    assert_ne!(run(4, ""), run(3, ""));
    assert_eq!(run(4, ""), run(3, "lends_reads"));
    assert_eq!(run(4, "inline_reads"), run(3, ""));
}

#[test]
fn the_page_of_rules_is_current() {
    let page = fs::read_to_string(root().join("docs/rules.md")).unwrap();
    let list = Shell::new().json("list", 0);
    let rows = list["rules"].as_array().unwrap().iter().map(|rule| {
        let [name, about, invariant] =
            ["name", "about", "invariant"].map(|key| rule[key].as_str().unwrap());
        format!("| `{name}` | {about} | `{invariant}` |")
    });
    let listed = page.lines().filter(|line| line.starts_with("| `"));
    assert_eq!(
        Vec::from_iter(listed),
        Vec::from_iter(rows),
        "run `just renew --tables`"
    );
}

#[test]
fn the_list_has_each_rule_once_in_the_group_that_the_page_gives_it() {
    let page = fs::read_to_string(root().join("docs/rules.md")).unwrap();
    let shell = Shell::new();
    let (text, list) = (shell.text("list rules", 0), shell.json("list", 0));
    for rule in list["rules"].as_array().unwrap() {
        let [name, invariant] = ["name", "invariant"].map(|key| rule[key].as_str().unwrap());
        let is_group =
            |line: &&str| line.starts_with("| ") && line.contains(&format!("`{invariant}`"));
        let group = page.lines().find(is_group).unwrap();
        let group = group[2..].split_once(". |").unwrap().0.to_lowercase();
        let mut sections = text
            .split("\n\n")
            .filter(|section| section.contains(&format!("\n  {name} ")));
        let title = sections.next().and_then(|section| section.lines().next());
        assert!(
            title.is_some_and(|title| title.ends_with(&group)),
            "{name}: {title:?}"
        );
        assert_eq!(sections.next(), None, "{name}");
    }
}
