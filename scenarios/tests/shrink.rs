//! End-to-end tests of shrinking a failed simulation: by `shrink`, `keep` and `run` (a campaign).
//! `shell.json(args, status)` runs `afterimage`, asserts the exit status (1: a failure was found),
//! and returns the JSON report. `MUTANT` is a planted bug, which provides the failures.

use std::fs;

use serde_json::Value;

use crate::shell::{Shell, root, same_fields};

const MUTANT: &str = "ack-before-sync";

/// A seed of the scenario `store` that shows the bug.
fn first_failure(shell: &Shell) -> Value {
    let line = format!("run --scenario store --mutant {MUTANT} --no-shrink");
    let mut run = shell.json(&line, 1);
    let failure = run["failures"][0].take();
    assert_eq!(failure["shrunk"], Value::Null);
    failure
}

#[test]
fn the_smallest_plan_of_a_seed_replays_and_is_the_same_for_any_number_of_jobs() {
    let shell = Shell::new();
    let failure = first_failure(&shell);
    let seed = &failure["seed"];
    let shrink = format!("shrink {seed} --scenario store --mutant {MUTANT}");
    let one = shell.json(&format!("{shrink} -o one.toml --jobs 1"), 0);
    let more = shell.json(&format!("{shrink} --out more.toml --jobs 5"), 0);
    assert_eq!(shell.read("one.toml"), shell.read("more.toml"));
    same_fields(
        &one,
        &more,
        "scenario seed mutant invariant detail steps_before steps nodes_before nodes candidates \
         minimal",
    );
    assert_eq!(one["minimal"], true);
    assert_eq!(one["file"], "one.toml");
    assert!(one["steps"].as_u64().unwrap() <= 10, "{one}");
    assert!(
        one["steps"].as_u64() < one["steps_before"].as_u64(),
        "{one}"
    );

    let line = format!("replay ./one.toml --mutant {MUTANT}");
    let replayed = shell.json(&line, 1);
    assert_eq!(replayed["invariant"], failure["invariant"]);
    assert_eq!(replayed["detail"], one["detail"]);
    let regress = shell.json("regress .", 0);
    assert_eq!(regress["passed"], 2, "both seed files still fail");

    let little = shell.json(&format!("{shrink} --budget 3"), 0);
    assert_eq!(little["minimal"], false);
    assert_eq!(little["candidates"], 3);
    let path = little["file"].as_str().expect("a path");
    assert!(path.starts_with("target/afterimage/store-"), "{path}");
    assert!(shell.path(path).exists());
}

#[test]
fn a_seed_file_keeps_its_description_and_its_expected_verdicts() {
    let shell = Shell::new();
    let original = root().join("seeds/clean-too-much-store.toml");
    let line = format!("shrink {} -o small.toml", original.display());
    let report = shell.json(&line, 0);
    assert_eq!(report["mutant"], "clean-too-much", "as the file expects");
    let (small, original) = (
        shell.read("small.toml"),
        fs::read_to_string(original).expect("a seed file"),
    );
    let head = |text: &str| text.split("plan =").next().map(str::to_owned);
    assert_eq!(head(&small), head(&original));
    assert_eq!(shell.json("regress .", 0)["passed"], 1);
}

#[test]
fn a_campaign_shrinks_what_it_finds() {
    let shell = Shell::new();
    let line = format!("run --scenario store --mutant {MUTANT} --out found");
    let run_one = |jobs| shell.json(&format!("{line} --jobs {jobs}"), 1);
    let (one, more) = (run_one(1), run_one(3));
    assert_eq!(one["failures"], more["failures"]);
    let failure = &one["failures"][0];
    let shrunk = &failure["shrunk"];
    assert!(shrunk["steps"].as_u64().unwrap() <= 10, "{failure}");
    assert!(shrunk["steps"].as_u64() < shrunk["steps_before"].as_u64());
    let file = failure["file"].as_str().expect("a path");
    assert!(file.ends_with("-shrunk.toml"), "{file}");
    let replayed = shell.json(&format!("replay {file} --mutant {MUTANT}"), 1);
    same_fields(&replayed, failure, "invariant detail");
    let original = shrunk["original"].as_str().expect("a path");
    let replayed = shell.json(&format!("replay {original} --mutant {MUTANT}"), 1);
    assert_eq!(replayed["invariant"], failure["invariant"]);

    let output = shell.text(&line, 1);
    let from_to = format!(
        "shrunk    from {} to {} step",
        shrunk["steps_before"], shrunk["steps"]
    );
    assert!(output.contains(&from_to), "{output}");
}

#[test]
fn a_failure_is_kept_once_as_a_regression_seed() {
    let shell = Shell::new();
    let seed = &first_failure(&shell)["seed"];
    let keep = format!("keep {seed} --scenario store --mutant {MUTANT}");
    let first = shell.text(&keep, 0);
    assert!(
        first.starts_with("seeds/ack-before-sync-store.toml: "),
        "{first}"
    );
    let regress = shell.json("regress", 0);
    assert_eq!(regress["passed"], 1, "it passes without the bug, too");
    let again = shell.text(&keep, 0);
    assert!(
        again.ends_with("ack-before-sync-store.toml already has this plan\n"),
        "{again}"
    );
}

#[test]
fn shrink_refuses_a_passing_seed_and_wrong_arguments() {
    let shell = Shell::new();
    shell.refuses("shrink 7", "raft-3 0x7 passes: nothing to shrink");
    shell.refuses("shrink no/such.toml", "no/such.toml");
    shell.refuses("shrink 7 --budget 0", "--budget");
    shell.refuses("shrink", "SEED_OR_FILE");
}

/// The bug needs a slow state machine, which only the section `node` gives.
#[test]
fn the_setup_of_the_nodes_stays_with_a_failure_that_needs_it() {
    let shell = Shell::new();
    let bug = "--mutant applies-inside-the-node";
    let original = root().join("seeds/applies-inside-the-node-serving.toml");
    let original = fs::read_to_string(original).expect("a seed file");
    let node = original.lines().find(|line| line.starts_with("node "));
    let node = node.expect("a section");
    shell.put("slow.toml", &original);
    shell.put("quick.toml", &original.replace(node, ""));
    shell.json(&format!("replay quick.toml {bug}"), 0);

    shell.json("shrink slow.toml -o small.toml --budget 2", 0);
    assert!(shell.read("small.toml").contains(node));
    let replayed = shell.text(&format!("replay small.toml {bug} --events events"), 1);
    assert!(shell.read("events").contains(node));
    let portable = replayed.split_once(" replay plan:").expect("a command").1;
    let portable = portable.lines().next().expect("a word");
    shell.json(&format!("replay plan:{portable}"), 1);
}

#[test]
fn the_setup_of_the_nodes_is_dropped_from_a_failure_that_does_not_need_it() {
    let shell = Shell::new();
    let original = root().join("seeds/roll-skips-sync-raft-3.toml");
    let original = fs::read_to_string(original).expect("a seed file");
    let original = original.replace("plan 1\n", "plan 2\nnode snapshot_bytes=1000000\n");
    assert!(original.contains("\nnode "));
    shell.put("original.toml", &original);
    shell.json("shrink original.toml -o small.toml --budget 1", 0);
    assert!(shell.read("small.toml").contains("plan 1\n"));
}
