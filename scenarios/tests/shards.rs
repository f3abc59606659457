//! Tests that the reports of `--shard I/N` runs, combined by `merge`, equal that of one whole run.
//!
//! `Shell` runs the real binary. The number after a command is the expected exit status: 0 passed,
//! 1 a failure was found, 3 incomplete. `--mutant` plants a bug, so that there are failures.

use serde_json::{Value, json};

use crate::shell::{Shell, same_fields};

#[test]
fn the_shards_of_a_campaign_add_up_to_it() {
    let shell = Shell::new();
    let line = "run --scenario store --scenario append --seeds 10 --mutant ack-before-sync \
                --keep-going --no-shrink";
    let whole = shell.json(line, 1);
    for shard in 0..3 {
        // The exit status is not checked: a shard may have no failing seed.
        shell.run(&format!("{line} --shard {shard}/3 --json {shard}.json"));
    }
    // The order of the reports does not matter, and a duplicate counts once.
    let merged = shell.json("merge 2.json 0.json 1.json 0.json", 1);
    same_fields(
        &merged,
        &whole,
        "seeds passed vacuous digest faults sometimes kinds watermarks simulated_s fs_ops \
         crashes missed",
    );
    let seeds = |report: &Value| {
        let failures = report["failures"].as_array().expect("a list").iter();
        let mut seeds: Vec<String> = failures
            .map(|failure| format!("{} {}", failure["scenario"], failure["seed"]))
            .collect();
        seeds.sort();
        seeds
    };
    assert_eq!(seeds(&merged), seeds(&whole));
    let output = shell.text("merge 0.json 2.json", 1);
    assert!(output.contains("absent    1/3"), "{output}");
    assert!(
        output.contains("FAIL store 0x"),
        "as `run` prints it: {output}"
    );
    for option in ["--first-seed 5", "--unbounded"] {
        shell.run(&format!("{line} {option} --shard 1/3 --json other.json"));
        shell.refuses("merge 0.json other.json", "the same run");
    }
    shell.run(&format!(
        "{} --shard 0/3 --json longer.json",
        line.replace("10", "12")
    ));
    assert_eq!(shell.json("merge 0.json longer.json", 1)["seeds"], 8);
    shell.put(
        "longer.json",
        &shell.read("longer.json").replace("\"0x", "\"0x0"),
    );
    shell.refuses("merge 0.json longer.json", "shard 0 was given twice");
    shell.put("no.json", "{}");
    shell.refuses("merge no.json", "not the report of a shard");
    shell.put("cut.json", "{\n\"seeds\":");
    shell.refuses("merge cut.json", "EOF while parsing a value at line 2");
    shell.refuses("run --shard 3/3", "from 0 to N-1");
}

#[test]
fn the_shards_of_an_exploration_add_up_to_it() {
    let shell = Shell::new();
    let line = "explore append roll --level 1 --mutant segment-name-not-synced";
    let whole = shell.json(line, 1);
    for shard in 0..2 {
        shell.run(&format!("{line} --shard {shard}/2 --json {shard}.json"));
    }
    let merged = shell.json("merge 0.json 1.json 1.json", 1);
    let findings = |report: &Value| {
        let entries = report.as_array().expect("a list").iter();
        let findings = entries.map(|entry| {
            let cause = &entry["causes"][0];
            let broken = &entry["violations"][0]["invariant"];
            json!([entry["scenario"], broken, cause["missing"], cause["places"]])
        });
        findings.collect::<Vec<Value>>()
    };
    assert_eq!(findings(&merged), findings(&whole));
    let without_bug = "explore roll --level 1";
    let parts = (0..2).map(|shard| {
        let part = shell.json(&format!("{without_bug} --shard {shard}/2"), 0);
        shell.put(&format!("{shard}.json"), &part.to_string());
        part[0]["states"].as_u64().expect("a number")
    });
    let states: u64 = parts.sum();
    let merged = shell.json("merge 0.json 1.json", 0);
    assert_eq!(
        (&merged[0]["complete"], &merged[0]["states"]),
        (&json!(true), &json!(states))
    );
    let half = shell.json("merge 0.json", 3);
    assert_eq!(half[0]["complete"], false);
    shell.run("explore roll --shard 1/2 --profile xfs --json xfs.json");
    shell.refuses("merge 0.json xfs.json", "the same run");
    shell.run(&format!(
        "{without_bug} --plain --shard 1/2 --json plain.json"
    ));
    shell.refuses("merge 0.json plain.json", "the same run");
    assert!(
        shell
            .text("explore roll --time 1ns", 3)
            .contains("incomplete")
    );
    shell.refuses("merge 0.json no.json", "no.json");
}

#[test]
fn the_shards_of_two_builds_of_the_engine_do_not_pass_together() {
    let shell = Shell::new();
    for line in ["run --scenario store --seeds 2", "explore roll --level 1"] {
        for shard in 0..2 {
            shell.text(&format!("{line} --shard {shard}/2 --json {shard}.json"), 0);
        }
        shell.text("merge 0.json 1.json", 0);
        let name = "\"(afterimage)\": \"";
        let other = shell.read("1.json").replace(name, &format!("{name}0"));
        shell.put("1.json", &other);
        let output = shell.text("merge 0.json 1.json", 3);
        assert!(output.contains("they differ in (afterimage)"), "{output}");
    }
}

#[test]
fn an_absent_shard_is_status_3_unless_another_one_failed() {
    let shell = Shell::new();
    let line = "run --scenario store --seeds 20 --no-shrink";
    shell.run(&format!("{line} --shard 0/2 --json 0.json"));
    assert_eq!(shell.json("merge 0.json", 3)["passed"], 10);
    shell.run(&format!("{line} --shard 1/2 --json 1.json"));
    shell.json("merge 0.json 1.json", 0);
    shell.run(&format!(
        "{line} --mutant ack-before-sync --shard 1/2 --json failed.json"
    ));
    shell.json("merge failed.json", 1);
}

#[test]
fn an_interrupted_shard_is_status_3_until_it_is_run_again() {
    let shell = Shell::new();
    for line in [
        "run --scenario store --seeds 4",
        "explore roll --level 1 --depth 1",
    ] {
        shell.text(&format!("{line} --shard 0/2 --json 0.json"), 0);
        let mut report = shell.json(&format!("{line} --shard 1/2"), 0);
        shell.put("again.json", &report.to_string());
        let fields = if report.is_array() {
            &mut report[0]
        } else {
            &mut report
        };
        fields["interrupted"] = json!(true);
        shell.put("1.json", &report.to_string());
        let output = shell.text("merge 0.json 1.json", 3);
        assert!(
            output.contains("1/2") && output.contains("interrupted"),
            "{output}"
        );
        shell.text("merge 0.json 1.json again.json", 0);
    }
}

#[test]
fn a_shard_with_lower_limits_is_not_taken_for_a_whole_one() {
    let shell = Shell::new();
    for (first, second, status) in [
        ("--seeds 6", "--seeds 2", 3),
        ("--seeds 2", "--seeds 6", 3),
        ("--time 300ms", "--time 1ms", 3),
        ("--time 300ms", "--seeds 2", 3),
        ("--seeds 6", "--seeds 6 --time 1ns", 3),
        // Neither time limit was reached.
        ("--seeds 6 --time 2h", "--seeds 6 --time 1h", 0),
    ] {
        shell.run(&format!(
            "run --scenario store {first} --shard 0/2 --json 0.json"
        ));
        shell.run(&format!(
            "run --scenario store {second} --shard 1/2 --json 1.json"
        ));
        let gaps = shell.json("merge 0.json 1.json", status)["inconclusive"].to_string();
        assert_eq!(gaps.contains("than another shard"), status == 3, "{gaps}");
    }
    assert_eq!(
        shell.json("merge 0.json", 3)["inconclusive"],
        json!(["absent shards: 1/2"])
    );
}

#[test]
fn absurd_counts_are_refused() {
    let shell = Shell::new();
    let report = shell.json("run --scenario store --seeds 1 --shard 0/1", 0);
    for (field, number, expected) in [
        (
            "/shard/of",
            json!(u64::MAX),
            "at most 1,000,000 can be merged",
        ),
        (
            "/vacuous",
            json!(u64::MAX),
            "`vacuous` is 18446744073709551615",
        ),
        ("/simulated_s", json!(1e15), "`simulated_s` is"),
        ("/wall_s", json!(-1), "`wall_s` is -1"),
    ] {
        let mut report = report.clone();
        *report.pointer_mut(field).expect("a field") = number;
        shell.put("0.json", &report.to_string());
        shell.refuses("merge 0.json", expected);
    }
}

/// Of two scenarios, each of two shards has one.
#[test]
fn runs_outside_the_fault_model_are_a_share_of_their_own_scenario() {
    let shell = Shell::new();
    let run = |shard| {
        shell.json(
            &format!("run --scenario store,append --seeds 1 --shard {shard}/2"),
            0,
        )
    };
    let reports = [run(0), run(1)];
    for (own, other, status) in [(160, 2, 0), (10, 190, 3)] {
        for (number, seeds, outside) in [(0, own, 8), (1, other, 0)] {
            let mut report = reports[number].clone();
            let run =
                json!({"seed": 1, "scenario": report["scenarios"][0], "detail": "", "cause": ""});
            report["outside_fault_model"] = json!(vec![run; outside]);
            (report["seeds"], report["passed"]) = (json!(seeds), json!(seeds - outside));
            report["shard"]["runs"] = (0..seeds)
                .map(|nth| json!([2 * nth + number, "0x0"]))
                .collect();
            shell.put(&format!("{number}.json"), &report.to_string());
        }
        shell.text("merge 0.json 1.json", status);
    }
}
