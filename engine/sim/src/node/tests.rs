//! Tests that the nodes of a plan are those that it names, and do what the server's do.

use afterimage_sim::plan::Plan;
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;

/// The lines of a run that passes, without their times and the numbers of file operations.
fn trace(text: &str) -> Vec<String> {
    let plan: Plan = text.parse().unwrap();
    let options = RunOptions::default();
    let runner = crate::runner(None);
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
fn the_nodes_of_each_plan_repair_themselves() {
    for start in [
        "plan 1\nscenario raft-3",
        "plan 2\nscenario figure-8",
        "plan 3\nscenario raft-3\nnode plain",
        "plan 4\nscenario raft-3",
    ] {
        let text = format!("{start}\ncluster duration_ms=500\ns1 @400 kill n1 down=0");
        assert!(has(&trace(&text), " hello"), "{start}");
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
        has(&trace(&text), "n2 restored")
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
        let trace = trace(&text);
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

/// A test of the server compares its own settings with the same builder.
#[test]
fn a_new_plan_runs_the_node_of_the_server() {
    use afterimage_engine::node::NodeBuilder;
    use afterimage_engine::{NodeId, raft};

    use crate::generate::plan_of_seed;

    let plan: Plan = "plan 4\nscenario raft-3".parse().unwrap();
    let (cluster, id) = (&plan.cluster, NodeId(1));
    let config = raft::Config {
        election_ticks: cluster.election_ticks,
        heartbeat_ticks: cluster.heartbeat_ticks,
        append_bytes_max: cluster.append_bytes_max as usize,
        inflight_max: cluster.inflight_max as usize,
        ..raft::Config::default()
    };
    let server = NodeBuilder::new(config)
        .store(super::store_options(cluster, &plan.node.limits))
        .snapshot_every(cluster.snapshot_every)
        .lend_machine(NodeBuilder::BACKLOG_MAX)
        .lend_reads();
    let simulated = super::factory::builder(id, &[id], cluster, plan.node);
    assert_eq!(format!("{simulated:?}"), format!("{server:?}"));

    let scenarios = crate::scenario::SCENARIOS.iter();
    let plans = scenarios
        .filter(|scenario| scenario.name != "search")
        .flat_map(|scenario| (0..20).map(|seed| plan_of_seed(scenario.name, seed, false).unwrap()))
        .filter(|plan| !plan.is_for_a_store());
    let (lending, others): (Vec<_>, Vec<_>) = plans.partition(|plan| plan.node.lends_reads());
    // Only a few hosts lend less than the server does.
    assert!(
        (1..lending.len() / 10).contains(&others.len()),
        "{}",
        others.len()
    );
}
