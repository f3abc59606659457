use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::model::programs::{Guest, GuestFactory, GuestRole};

impl GuestFactory for () {
    fn create(&self, _: usize, _: u64, _: u32, _: bool) -> Box<dyn Guest> {
        panic!("no machine")
    }
}

fn cluster(nodes: u8, faults: &[FaultClass]) -> &'static ProgramCluster {
    Box::leak(Box::new(ProgramCluster {
        name: "cluster-a-3".to_owned(),
        source: Default::default(),
        model: Some("kv".parse().unwrap()),
        adapters: None,
        faults: faults.to_vec(),
        machines: (1..=nodes).map(GuestRole::Node).collect(),
        exempt_nodes: Vec::new(),
        call_limit: 1,
        start_limit_ms: 1,
        recovery_limit_ms: 1,
        factory: Box::new(()),
    }))
}

#[test]
fn a_panic_of_the_simulator_is_no_verdict_on_the_programs() {
    let cluster = cluster(1, &FaultClass::ALL);
    let plan = cluster.plan_of_seed(1, Profile::EXT4_ORDERED);
    let outcome = crate::execute::Runner::new(None)
        .for_programs(Some(cluster))
        .run(&plan);
    assert_eq!(outcome.verdict, crate::model::verdict::Verdict::Vacuous);
    assert!(outcome.refusal.unwrap().to_string().contains("no machine"));
}

/// The kinds of faults in the plans of many seeds, each of which must have a valid text.
fn kinds(nodes: u8, faults: &[FaultClass]) -> String {
    let cluster = cluster(nodes, faults);
    let mut kinds = BTreeSet::new();
    for seed in 0..100 {
        let plan = Plan {
            cluster_file: None,
            ..cluster.plan_of_seed(seed, Profile::EXT4_ORDERED)
        };
        assert!(
            plan.steps
                .iter()
                .all(|it| it.at_ms < plan.cluster.duration_ms)
        );
        kinds.extend(plan.kinds(&BTreeMap::new()).into_keys());
        assert_eq!(plan.to_string().parse(), Ok(plan));
    }
    Vec::from_iter(kinds).join(" ")
}

#[test]
fn plans_have_the_faults_that_the_cluster_allows_and_no_others() {
    let names =
        "partition,hold net-reorder,reset,kill kill_after,pause stall,jump,crash,slow,fail,full";
    for (class, expected) in FaultClass::ALL.into_iter().zip(names.split(',')) {
        assert_eq!(kinds(3, &[class]), expected);
    }
    assert_eq!(
        kinds(1, &FaultClass::ALL),
        "crash fail full jump kill kill_after pause reset slow stall"
    );
    assert_eq!(kinds(3, &[]), "");
    assert_eq!(kinds(2, &FaultClass::ALL), kinds(7, &FaultClass::ALL));
}
