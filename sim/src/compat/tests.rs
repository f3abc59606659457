//! Tests the conversions, and that the released types stay at the edge.
#![allow(clippy::disallowed_methods, reason = "the sources are real files")]

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_engine::NodeId;

use super::action::Action;
use super::plan::FullPlan;
use crate::generate::plan_of_seed;
use crate::model;

#[test]
fn a_plan_loses_nothing_on_its_way_through_the_released_types() {
    for scenario in ["repair", "dense", "swarm", "store"] {
        for seed in 0..50 {
            let plan = plan_of_seed(scenario, seed, false).unwrap();
            assert_eq!(model::Plan::from(FullPlan::from(plan.clone())), plan);
        }
    }
}

#[test]
fn a_later_step_looks_as_released_programs_have_seen_it() {
    let plan: FullPlan = "plan 2\nscenario raft-3\ns1 roll_back n2".parse().unwrap();
    let action = &plan.base.steps[0].action;
    let Action::Damage { damage, .. } = action else {
        panic!("{action:?}")
    };
    assert_eq!(damage.file, "roll_back down=200 by=1000");
    assert_eq!(action.name(), "roll_back");
}

#[test]
fn any_is_member_0_only_in_the_released_types() {
    for (side, resolved) in [
        ("any", "n3"),
        ("any,n2", "n2,n3"),
        ("any,n3", "n3"),
        ("bridge.any", "bridge.n3"),
    ] {
        let text = |side| format!("plan 1\nscenario raft-3\nseed 0x0\ns1 partition {side} for=9\n");
        let released: FullPlan = text(side).parse().unwrap();
        assert!(format!("{released:?}").contains(&format!("{:?}", NodeId(0))));
        let mut plan = model::Plan::from(released);
        assert_eq!(plan.to_string(), text(side));
        plan.steps[0].action.replace_any(NodeId(3));
        assert_eq!(plan.to_string(), text(resolved));
    }
}

fn sources(path: &Path) -> Vec<PathBuf> {
    if ["compat", "tests", "tests.rs"]
        .iter()
        .any(|it| path.ends_with(it))
    {
        return Vec::new();
    }
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|it| sources(&it.unwrap().path()))
        .collect()
}

/// The statements that name a released type other than to export it.
fn uses_of_released_types(source: &str, is_in_plan: bool) -> Vec<String> {
    let code = source.split("mod tests {").next().unwrap().lines();
    let code = String::from_iter(code.filter(|line| !line.trim().starts_with("//")));
    let is_offence = |statement: &&str| {
        let words = Vec::from_iter(statement.split(|c: char| !c.is_alphanumeric()));
        let has = |names: &[&str]| names.iter().any(|name| words.contains(name));
        let is_from_plan = statement.contains("use crate::model::plan::")
            || (is_in_plan && statement.contains("use super::"));
        !statement.contains("pub use ")
            && (["compat::", "plan::Plan", "plan::Action"]
                .iter()
                .any(|it| statement.contains(it))
                || has(&["RunReport"])
                || (is_from_plan && has(&["Plan", "FullPlan", "Step", "Action", "Target", "Side"])))
    };
    code.split(';')
        .filter(is_offence)
        .map(str::to_owned)
        .collect()
}

#[test]
fn only_compat_names_the_released_plan_and_action() {
    assert_eq!(
        uses_of_released_types("use crate::model::plan::{Net, Action};", false).len(),
        1
    );
    let files = sources(Path::new("../src"));
    assert!(files.len() > 100);
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let found = uses_of_released_types(&text, file.parent().unwrap().ends_with("plan"));
        assert!(found.is_empty(), "{}: {found:?}", file.display());
    }
}
