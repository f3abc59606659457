//! How the commands report a run outside the fault model, and one that waits for an operator.

use std::fs;

use serde_json::Value;

use crate::shell::{Shell, same_fields};

/// n2 goes back while the only other member with its last entries is cut off.
const UNNOTICED: &str = "plan 3\nscenario repair\ncluster duration_ms=5000\n\
    s1 @500 transfer n1\ns2 @1000 partition n3 for=1000\n\
    s3 @2000 partition n1 for=2000\ns4 @2000 roll_back n2 by=500\n";

/// The first of three seeds of `repair`, of which one is outside the fault model. If the generator
/// changes, `cargo sim run --scenario repair` names such a seed.
const FIRST_SEED: u64 = 40;

#[test]
fn a_replay_is_inconclusive_and_meets_no_expectation() {
    let shell = Shell::new();
    fs::create_dir(shell.path("seeds")).expect("a directory");
    shell.put("seeds/unnoticed.plan", UNNOTICED);
    let report = shell.json("replay seeds/unnoticed.plan", 3);
    assert_eq!(report["verdict"], "outside-fault-model");
    assert_eq!(report["outside_fault_model"], "witnesses-away");
    assert_eq!(report["invariant"], "leader-completeness");
    let refusal = shell.run("shrink seeds/unnoticed.plan");
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("is outside-fault-model"));

    let expects = "about = \"\"\nexpect = [{ verdict = \"vacuous\" }]";
    shell.put(
        "seeds/vacuous.toml",
        &format!("{expects}\nplan = '''\n{UNNOTICED}'''"),
    );
    let report = shell.json("regress", 1);
    for at in [0, 1] {
        assert_eq!(report["failures"][at]["got"], "outside-fault-model");
    }
}

#[test]
fn a_replay_says_why_the_cluster_waited() {
    let shell = Shell::new();
    let plan = "plan 3\nscenario repair\ncluster duration_ms=1100 converge_ms=3000\n\
        s1 @1000 wipe n1\ns2 @1000 wipe n2\n";
    shell.put("wiped.plan", plan);
    assert_eq!(
        shell.json("replay ./wiped.plan", 0)["waited"],
        "votes-forgotten"
    );
}

#[test]
fn a_campaign_counts_such_runs_and_tolerates_a_few() {
    let shell = Shell::new();
    let run = format!("run --scenario repair --first-seed {FIRST_SEED} --seeds 3");
    let text = shell.text(&format!("{run} --json all.json --junit all.xml"), 0);
    let verdicts = "2 passed, 0 failed, 0 vacuous, 0 nondeterministic, 1 outside the fault model";
    assert!(text.contains(verdicts), "{text}");
    assert!(
        shell
            .read("all.xml")
            .contains("<skipped message=\"outside the fault model: ")
    );
    let page = text
        .lines()
        .find_map(|line| line.strip_prefix("  report    "));
    assert!(
        shell
            .read(page.expect("a report"))
            .contains("outside-fault-model</title>")
    );

    let parse = |name| serde_json::from_str::<Value>(&shell.read(name)).expect("JSON");
    for shard in 0..2 {
        shell.run(&format!("{run} --shard {shard}/2 --json {shard}.json"));
    }
    let text = shell.text("merge 0.json 1.json --json merged.json", 0);
    assert!(text.contains(verdicts), "{text}");
    let (all, merged) = (parse("all.json"), parse("merged.json"));
    same_fields(&all, &merged, "passed vacuous outside_fault_model waited");

    // Such a run alone is a campaign that tests nothing, but a shard leaves that to `merge`.
    let seed = &all["outside_fault_model"][0]["seed"];
    let alone = format!("run --scenario repair --first-seed {seed}");
    shell.text(&format!("{alone} --seeds 2 --shard 0/2"), 0);
    shell.text(&format!("{alone} --seeds 1"), 3);
}

#[test]
fn a_search_names_a_file_for_its_first_such_run() {
    let shell = Shell::new();
    let text = shell.text("run --scenario search --seeds 100", 0);
    assert!(text.contains("neither pass nor fail"), "{text}");
    assert!(text.lines().all(|line| line.len() < 200), "{text}");
    let (_, replay) = text.trim_end().rsplit_once(" replay ").unwrap();
    let replayed = shell.text(&format!("replay {replay}"), 3);
    assert!(replayed.contains("outside-fault-model"), "{replayed}");
}
