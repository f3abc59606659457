//! Fails when the engine gets a public call, an option or a threshold that the simulator lacks. These
//! tests compare names; `just coverage` shows what a campaign really runs.
#![allow(clippy::disallowed_methods, reason = "the sources are real files")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_host::knob::Knob;
use afterimage_sim::plan::Plan;

/// The code in this directory of the repository, without tests.
fn source(dir: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(dir);
    if path.is_file() {
        let text = fs::read_to_string(path).unwrap();
        return text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap()
            .to_owned();
    }
    let names = fs::read_dir(path)
        .unwrap()
        .map(|it| it.unwrap().file_name().into_string().unwrap());
    let skipped = ["tests.rs", "model", "inspect", "threads"];
    names
        .filter(|it| !skipped.contains(&it.as_str()))
        .map(|name| source(&format!("{dir}/{name}")))
        .collect()
}

/// The name after each occurrence of `prefix`.
fn names<'a>(text: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let name = |rest: &'a str| {
        rest.split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
    };
    text.split(prefix).skip(1).filter_map(name).collect()
}

/// The top-level blocks that begin with `head`.
fn blocks(text: &str, head: &str) -> String {
    let all: String = text
        .split(head)
        .skip(1)
        .map(|it| it.split("\n}").next().unwrap())
        .collect();
    assert!(!all.is_empty(), "there is no {head}");
    all
}

#[test]
fn each_public_call_of_a_store_and_a_node_is_made() {
    // These only return a field, or hand on to a call that is made. The simulation of OpenRaft calls
    // `open_strict`, and that of the server calls `forgive_backlog`.
    let trivial = "dir into_machine is_restoring leader machine open_strict forgive_backlog";
    let engine = source("engine/src");
    let methods =
        blocks(&engine, "impl Store {") + &blocks(&engine, "impl<S: StateMachine> Node<S> {");
    let hosts = [
        "single",
        "node",
        "driver.rs",
        "contents.rs",
        "check/one_store",
    ]
    .map(|it| source(&format!("engine/sim/src/{it}")))
    .concat();
    let mut unused = names(&methods, "pub fn ");
    unused.retain(|name| !hosts.contains(&format!(".{name}(")));
    assert_eq!(unused, trivial.split(' ').collect());
}

#[test]
fn each_option_and_each_knob_is_drawn() {
    let draw = |scenario, seed| {
        let plan = plan_of_seed(scenario, seed, false).unwrap();
        assert_eq!(plan.to_string().parse::<Plan>().unwrap(), plan);
        plan.to_string()
    };
    let plans: String = (1..100)
        .flat_map(|seed| ["store", "dense"].map(|it| draw(it, seed)))
        .collect();
    let engine = source("engine/src");
    let fields = ["Options", "RepairOptions", "Config"]
        .map(|it| blocks(&engine, &format!("pub struct {it} {{")))
        .concat();
    for option in names(&fields, "pub ")
        .into_iter()
        .chain(Knob::ALL.map(Knob::name))
    {
        let key = match option {
            "id" | "membership" => "nodes",
            "trailing_entries" => "trail_entries",
            "accept_bad_slot" => "strict_slots",
            same => same,
        };
        assert!(
            plans.split([' ', '=', '\n']).any(|word| word == key),
            "no plan sets {option}"
        );
    }
}

#[test]
fn each_threshold_of_kilobytes_has_a_knob() {
    // The first two are limits of the format. Small runs cross the others, or a plan sets them.
    let fixed = "ENTRY_BYTES_MAX MEMBERSHIP_BYTES_MAX BYTES_PER_PLACE PAGE PIECE STACK_BUFFER SNAPSHOT_BYTES";
    let engine = source("engine/src");
    let sizes: String = engine
        .lines()
        .filter(|it| it.contains(" << ") && !it.contains("Limit<"))
        .collect();
    assert_eq!(names(&sizes, "const "), fixed.split(' ').collect());
}
