//! A fault has one name in plans, cluster files and `--faults`, and is stored under its older name.

use afterimage_cluster::Fault;
use afterimage_recorder::Faults;
use afterimage_sim::plan::{FAULT_NAMES, Plan};
use serde_json::json;

use crate::shell::Shell;

/// The text that a plan with this step is written as, or the error.
fn written(scenario: &str, step: &str) -> Result<String, String> {
    let plan = format!("plan 4\nscenario {scenario}\ns1 {step}").parse::<Plan>();
    plan.map(|plan| plan.to_string())
        .map_err(|error| error.to_string())
}

#[test]
fn a_clusters_plan_takes_each_name() {
    for fault in FAULT_NAMES {
        let text = written("raft-3", &format!("@5 {} n1", fault.name)).unwrap();
        assert!(text.contains(&format!("@5 {} n1", fault.step)), "{text}");
        assert_eq!(
            Ok(text),
            written("raft-3", &format!("@5 {} n1", fault.step))
        );
    }
}

#[test]
fn a_stores_plan_takes_the_names_of_its_faults() {
    for (step, older) in [
        ("power-cut", "cut"),
        ("power-cut keep=none", "cut keep=none"),
        ("power-cut op=sync keep=none", "crash op=sync keep=none"),
        ("power-cut nth=2", "crash nth=2"),
        ("io-error op=write", "fail op=write"),
        ("full-disk bytes=9", "full bytes=9"),
    ] {
        assert_eq!(written("store", step), Ok(written("store", older).unwrap()));
    }
    let error = written("store", "clock-jump").unwrap_err();
    assert!(error.contains("clock-jump"), "{error}");
}

#[test]
fn each_fault_of_a_cluster_file_has_one_of_the_names() {
    let class = |name: &str| serde_json::from_value::<Fault>(json!(name)).expect(name);
    let named = FAULT_NAMES.map(|fault| class(fault.name));
    assert!(Fault::ALL.iter().all(|class| named.contains(class)));
    assert_eq!(class("clock"), class("clock-jump"));
}

#[test]
fn a_programs_faults_are_reported_with_their_short_names() {
    for (list, reported) in [
        ("full-disk,io-error,sync-error", "full,eio,fsync"),
        ("io-error@write3:5c01a2f7", "eio@write3:5c01a2f7"),
        ("full-disk@write1,full@write1", "full@write1"),
    ] {
        assert_eq!(list.parse::<Faults>().unwrap().to_string(), reported);
    }
}

#[test]
fn faults_and_rules_are_listed() {
    let shell = Shell::new();
    let faults = shell.text("list faults", 0);
    let page = include_str!("../../docs/commands.md");
    for fault in FAULT_NAMES {
        assert!(faults.contains(fault.name), "{faults}");
        assert!(
            page.contains(&format!("\n| `{}` |", fault.name)),
            "{fault:?}"
        );
    }
    assert_eq!(shell.json("list", 0)["faults"][0]["step"], "crash");
    let rules = shell.text("list rules", 0);
    assert!(rules.contains("read-evidence"), "{rules}");
    assert_eq!(shell.text("list", 0).matches(&rules).count(), 1);
}
