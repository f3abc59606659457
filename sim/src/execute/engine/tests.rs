//! Tests that the nodes of a plan are those that it names, and do what the server's do.

use crate::compat::modules::run::{Detail, RunOptions};
use crate::execute::Runner;
use crate::model::Plan;
use crate::model::mutants::find;
use crate::model::verdict::Verdict;

/// The lines of a run that passes, without their times and the numbers of file operations.
fn trace(text: &str, bug: Option<&str>) -> Vec<String> {
    let plan: Plan = text.parse().unwrap();
    let options = RunOptions::with_mutant(bug.map(|name| find(name).unwrap()));
    let runner = Runner::new(None);
    let report = runner.run_with(&plan, options.traced(Detail::Story));
    assert_eq!(report.verdict, Verdict::Pass, "{:?}", report.violation);
    let words = |line: &str| {
        let words = line.split_whitespace().skip(1);
        Vec::from_iter(words.filter(|word| !word.starts_with('.'))).join(" ")
    };
    report.trace.unwrap().lines().map(words).collect()
}

fn has(trace: &[String], text: &str) -> bool {
    trace.iter().any(|line| line.contains(text))
}

#[test]
fn only_older_plans_change_their_nodes_for_a_bug_or_a_story() {
    for (start, bug, repairs) in [
        ("plan 1\nscenario raft-3", None, true),
        ("plan 1\nscenario raft-3", Some("identity-reused"), false),
        ("plan 2\nscenario figure-8", None, false),
        ("plan 3\nscenario raft-3", Some("identity-reused"), true),
        ("plan 3\nscenario figure-8", None, true),
        ("plan 3\nscenario raft-3\nnode plain", None, false),
    ] {
        let text = format!("{start}\ncluster duration_ms=500\ns1 @400 kill n1 down=0");
        assert_eq!(
            has(&trace(&text, bug), " hello"),
            repairs,
            "{start} {bug:?}"
        );
    }
}

#[test]
fn a_state_machine_goes_on_from_its_checkpoint_unless_the_log_is_gone() {
    // There is no snapshot, so nothing else is restored.
    let resumes = |step: &str| {
        let text = format!(
            "plan 3\nscenario raft-3\ncluster duration_ms=2000 snapshot_every=9999\n\
             node checkpoint_every=5\ns1 @1000 {step}"
        );
        has(&trace(&text, None), "n2 restored")
    };
    assert!(resumes("kill n2"));
    assert!(!resumes("wipe n2"));
}

#[test]
fn a_node_remembers_only_so_many_clients() {
    let snapshot_bytes = |sessions_max: u32| {
        let text = format!(
            "plan 3\nscenario raft-3\ncluster duration_ms=1500 snapshot_every=20\n\
             workload clients=4 keys=1 value_bytes_max=0 reads=0/1\n\
             node sessions_max={sessions_max}\ns1 @700 kill leader down=500"
        );
        let trace = trace(&text, None);
        let data = "n1 write snapshot.tmp @1024+";
        let bytes = trace
            .iter()
            .find_map(|line| line.strip_prefix(data))
            .unwrap();
        bytes.parse::<u64>().unwrap()
    };
    // A client takes four numbers and its answer.
    assert_eq!(snapshot_bytes(4) - snapshot_bytes(1), 3 * (4 * 8 + 8));
}

/// A test of the server compares its own settings with the same default.
#[test]
fn a_new_plan_runs_the_node_of_the_server() {
    use afterimage_engine::__private::ServerPreset;

    use super::factory::preset;
    use crate::generate::plan_of_seed;

    let server = ServerPreset::default();
    let written: Plan = "plan 4\nscenario raft-3".parse().unwrap();
    assert_eq!(format!("{:?}", preset(written.node)), format!("{server:?}"));
    let (mut inline, mut all) = (0, 0);
    for scenario in crate::compat::modules::run::SCENARIOS
        .iter()
        .filter(|it| it.name != "search")
    {
        let plans = (0..20).map(|seed| plan_of_seed(scenario.name, seed, false).unwrap());
        for plan in plans.filter(|it| !it.is_for_a_store() && !it.node.plain) {
            assert!(plan.node.is_server(), "{plan}");
            // A seed draws these fields, and must leave the rest alone.
            let mut drawn = preset(plan.node);
            (drawn.backlog_max, drawn.snapshot_bytes) = (server.backlog_max, server.snapshot_bytes);
            drawn.session_limits.clients_max = server.session_limits.clients_max;
            drawn.repair.scrub_bytes_per_tick = server.repair.scrub_bytes_per_tick;
            drawn.repair.aside_bytes_max = server.repair.aside_bytes_max;
            drawn.lends_reads = server.lends_reads;
            assert_eq!(format!("{drawn:?}"), format!("{server:?}"), "{plan}");
            all += 1;
            inline += u32::from(preset(plan.node).lends_reads != server.lends_reads);
        }
    }
    // Only a few nodes read as a `Node` does by default.
    assert!((1..all / 10).contains(&inline), "{inline} of {all}");
}
