//! Cuts the power twice in a row at every file operation of every workload, with torn writes: over
//! a million states. `explore.rs` has the same with one crash. Run `cargo test --test exhaustive`.
use afterimage_engine_sim::explore::{Bounds, Level, explore};
use afterimage_engine_sim::named::{NamedPlan, WORKLOADS};
use afterimage_sim::plan::Plan;

#[test]
fn the_engine_survives_every_crash_of_a_members_store() {
    survives_every_crash(|workload| Some(workload.plan()));
}

#[test]
fn the_engine_survives_every_crash_of_a_plain_store() {
    survives_every_crash(NamedPlan::plain_plan);
}

fn survives_every_crash(plan_of: fn(&NamedPlan) -> Option<Plan>) {
    let mut totals = [0; 4];
    for (scenario, plan) in WORKLOADS.iter().filter_map(|it| Some((it, plan_of(it)?))) {
        let bounds = Bounds {
            level: Level::Torn.min(scenario.level_max()),
            depth: 2,
            jobs: 2,
            violations: 1,
            ..Bounds::default()
        };
        let explored = explore(&plan, None, bounds, &mut |_| true);
        let (name, counts) = (scenario.name, explored.counts);
        if let Some(found) = explored.violations.first() {
            let at = found.crash_point();
            panic!("{name}: {:?} at {at}\n{}", found.violation, found.plan);
        }
        assert!(explored.complete, "{name}");
        for (sum, count) in totals.iter_mut().zip([
            counts.states,
            counts.crash_points,
            counts.distinct_images,
            counts.recoveries,
        ]) {
            *sum += count;
        }
        // Lower bounds, so that a workload can't pass by doing almost nothing.
        assert!(counts.crash_points > 500, "{name}: {counts:?}");
        assert!(counts.distinct_images > 400, "{name}: {counts:?}");
        assert!(counts.recoveries > counts.distinct_images);
        assert!(counts.states > counts.recoveries);
    }
    // The documentation quotes these totals, and must stay up to date.
    let page = include_str!("../../docs/internals/explore-engine.md").replace(',', "");
    let row = totals.map(|sum| sum.to_string()).join(" | ");
    assert!(
        page.contains(&row),
        "docs/internals/explore-engine.md has other sums than {row}"
    );
}
