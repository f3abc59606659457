//! Tests of a run of the engine that look inside its world.

use std::path::Path;

use afterimage_engine::NodeId;
use afterimage_sim::execute::world;
use afterimage_sim::plan::Plan;
use afterimage_sim::run::RunOptions;
use afterimage_sim::verdict::Verdict;

use super::new_run;

#[test]
fn a_cluster_that_is_not_healed_ends_with_its_faults() {
    let plan = "plan 1\nscenario raft-3\ncluster heal=nobody\ns1 @500 kill n1\ns2 @700 heal";
    let report = crate::runner(None).run_with(&plan.parse().unwrap(), RunOptions::default());
    assert_eq!(report.verdict, Verdict::Pass, "{:?}", report.violation);
    assert_eq!(report.simulated_us, 700 * 1000);
}

#[test]
fn the_limit_on_memory_does_not_hide_a_violation() {
    for has_violation in [false, true] {
        let plan: Plan = "plan 1\nscenario raft-3".parse().unwrap();
        let memory = afterimage_sim::run::RunMemory::from_env().unwrap();
        let mut run = new_run(&plan, &RunOptions::default(), true, memory);
        if has_violation {
            run.panicked(NodeId(1), "a bug");
        }
        let too_large = memory.check(0, u64::MAX, 0, 0).unwrap_err();
        run.world.refusal = Some(afterimage_sim::report::Refusal::TooLarge(too_large));
        let report = run.report();
        assert_eq!(matches!(report.verdict, Verdict::Fail(_)), has_violation);
        assert_eq!(report.refusal.is_none(), has_violation);
    }
}

/// Member 1's disk after `ms` milliseconds: (whether its space is limited, slowdown factor).
fn disk_after(plan: &Plan, ms: u64) -> (bool, u64) {
    let mut run = new_run(
        plan,
        &RunOptions::default(),
        true,
        afterimage_sim::run::RunMemory::from_env().unwrap(),
    );
    while let Some((time_us, event)) = run.world.queue.pop()
        && time_us <= ms * 1000
    {
        run.world.now_us = time_us;
        world::dispatch(&mut run, event);
    }
    let machine = run.world.machine(NodeId(1));
    let free = machine.disk.boot().free_space(Path::new("/"));
    (free != Some(u64::MAX), machine.slow_factor())
}

#[test]
fn overlapping_faults_of_a_disk_end_one_by_one() {
    let plan = "plan 1\nscenario raft-3\nworkload clients=0\n\
                    s1 @100 full n1 bytes=0 for=300\ns2 @100 slow n1 factor=9 for=300\n\
                    s3 @200 full n1 bytes=0 for=400\ns4 @200 slow n1 factor=5 for=400";
    let plan = plan.parse().unwrap();
    let states = [50, 150, 250, 450, 650].map(|ms| disk_after(&plan, ms));
    let expected = [(false, 1), (true, 9), (true, 9), (true, 5), (false, 1)];
    assert_eq!(states, expected);
}
