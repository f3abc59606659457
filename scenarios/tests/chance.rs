//! Bad luck does not make a campaign inconclusive, but testing too little does.

use afterimage_sim::campaign::{FALSE_ALARM_MAX, ShareLimit};
use serde_json::{Value, json};

use crate::shell::Shell;

/// The exact probability of an alarm in so many runs, if each proves nothing with probability `share`.
fn alarm_probability(limit: ShareLimit, share: f64, runs: u64) -> f64 {
    let mut ln_probability = runs as f64 * (1.0 - share).ln();
    let mut sum = 0.0;
    for count in 0..=runs {
        if limit.is_exceeded(count, runs) {
            sum += ln_probability.exp();
        }
        ln_probability += ((runs - count) as f64 / (count + 1) as f64 * share / (1.0 - share)).ln();
    }
    sum
}

#[test]
fn a_scenario_at_its_limit_raises_no_alarm_in_a_campaign_of_any_length() {
    for limit in [
        ShareLimit::OUTSIDE_FAULT_MODEL,
        ShareLimit::VACUOUS,
        ShareLimit::OFTEN_VACUOUS,
    ] {
        for runs in (0..=400).chain([5000, 100_000]) {
            let probability = alarm_probability(limit, f64::from(limit.percent) / 100.0, runs);
            assert!(probability <= FALSE_ALARM_MAX, "{limit:?}, {runs} runs");
        }
    }
}

#[test]
fn a_scenario_above_its_limit_raises_an_alarm() {
    for (share, runs) in [(0.5, 60), (0.25, 200), (0.1, 2000), (0.065, 20_000)] {
        let probability = alarm_probability(ShareLimit::OUTSIDE_FAULT_MODEL, share, runs);
        assert!(probability > 0.999, "{share} of {runs}: {probability}");
    }
}

#[test]
fn the_manual_has_the_smallest_counts_that_are_too_many() {
    for limit in [ShareLimit::VACUOUS, ShareLimit::OFTEN_VACUOUS] {
        let counts = [20, 200, 2000, 20_000].map(|runs| {
            let smallest = (0..=runs).find(|count| limit.is_exceeded(*count, runs));
            afterimage_disk::numbers::grouped(smallest.unwrap())
        });
        let row = format!("| {}% | {} |", limit.percent, counts.join(" | "));
        assert!(
            include_str!("../../docs/campaigns.md").contains(&row),
            "{row}"
        );
    }
}

/// Merges two shards of 100 seeds. In each, `count` runs have not passed, and `fields` says why.
#[track_caller]
fn check_merged(scenario: &str, count: u64, fields: &Value, status: i32) -> String {
    let shell = Shell::new();
    let mut report: Value = include_str!("golden/v5/reports/run-0.json")
        .parse()
        .unwrap();
    report["scenarios"] = json!([scenario]);
    report["seeds"] = json!(100);
    report["passed"] = json!(100 - count);
    for (name, value) in fields.as_object().unwrap() {
        report[name] = value.clone();
    }
    for shard in 0..2 {
        let runs = Vec::from_iter((0..100).map(|nth| (2 * nth + shard, "0x0")));
        report["shard"] = json!({"number": shard, "of": 2, "runs": runs});
        shell.put(&format!("{shard}.json"), &report.to_string());
    }
    let text = shell.text("merge 0.json 1.json --junit j.xml", status);
    assert_eq!(shell.read("j.xml").contains("<error"), status == 3);
    text
}

#[test]
fn runs_outside_the_fault_model_count_beyond_chance() {
    let run = json!({"seed": 1, "scenario": "repair", "detail": "", "cause": "witnesses-away"});
    let outside = |count| json!({"outside_fault_model": vec![&run; count]});
    check_merged("repair", 8, &outside(8), 0);
    let text = check_merged("repair", 16, &outside(16), 3);
    assert!(
        text.contains("32 seeds of repair are outside the fault model, more than 5%"),
        "{text}"
    );
}

#[test]
fn runs_whose_faults_missed_count_beyond_chance() {
    for (scenario, count, status) in [
        ("store", 8, 0),
        ("store", 16, 3),
        ("search", 55, 0),
        ("search", 70, 3),
    ] {
        let fields = json!({"vacuous": count, "without_effect": {scenario: count}});
        check_merged(scenario, count, &fields, status);
    }
    let released: Value = include_str!("golden/v5/reports/cluster-0.json")
        .parse()
        .unwrap();
    for (count, status) in [(55, 0), (70, 3)] {
        let mut fields =
            json!({"vacuous": count, "cluster": "0x1", "programs": released["programs"]});
        fields["programs"]["without_effect"] = json!(count);
        check_merged("cluster-toy", count, &fields, status);
    }
}

#[test]
fn what_is_not_chance_counts_at_once() {
    check_merged("store", 1, &json!({"vacuous": 1}), 3);
    check_merged("store", 1, &json!({"nondeterministic": 1}), 3);
    let empty = Shell::new().json("run --scenario store --seeds 1 --shard 1/2", 3);
    assert_eq!(empty["seeds"], 0);
}
