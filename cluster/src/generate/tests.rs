use std::collections::{BTreeMap, BTreeSet};

use afterimage_history::{DataModel, Model};
use afterimage_sim::generate::script::IDS_PER_EPISODE;
use afterimage_sim::plan::{Action, Step};

use super::*;
use crate::model::GuestRole;

fn cluster(nodes: u8, faults: &[Fault]) -> Arc<ClusterFile> {
    Arc::new(described(nodes, faults))
}

fn described(nodes: u8, faults: &[Fault]) -> ClusterFile {
    ClusterFile {
        model: Some(DataModel::Linear(Model::Kv)),
        adapters: None,
        faults: faults.to_vec(),
        restart_limit: None,
        cuts_only_minority: false,
        lag_limit_ms: None,
        episodes: 6,
        variable_sources: Default::default(),
        secrets: Vec::new(),
        variables: Default::default(),
        machines: (1..=nodes).map(GuestRole::Node).collect(),
        servers: nodes.into(),
        hosts: Vec::new(),
        images: Vec::new(),
        templates: None,
        exempt_nodes: Vec::new(),
        runbook: Default::default(),
        call_limit: 1,
        start_limit_ms: 1,
        recovery_limit_ms: 1,
        available_within_ms: None,
        unasked_nodes: Vec::new(),
        known: Vec::new(),
        fails_on_panic: false,
        has_script: false,
        commands: Vec::new(),
        runbook_commands: Vec::new(),
        notes: Vec::new(),
    }
}

/// The kinds of faults in the plans of many seeds, each of which must have a valid text.
fn kinds(nodes: u8, faults: &[Fault]) -> String {
    let cluster = cluster(nodes, faults);
    let mut kinds = BTreeSet::new();
    for seed in 0..100 {
        let plan = Plan {
            scenario: "cluster-toy".to_owned(),
            ..plan_of_seed(&cluster, seed, Profile::EXT4_ORDERED)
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
    let names = "lose partition,hold net-reorder,reset,kill kill_after,pause preempt stall,jump,crash,slow,fail,full";
    for (class, expected) in Fault::ALL.into_iter().zip(names.split(',')) {
        assert_eq!(kinds(3, &[class]), expected);
    }
    assert_eq!(
        kinds(1, &Fault::ALL),
        "crash fail full jump kill kill_after pause preempt reset slow stall"
    );
    assert_eq!(kinds(3, &[]), "");
    assert_eq!(kinds(2, &Fault::ALL), kinds(7, &Fault::ALL));
}

fn plans(cluster: ClusterFile) -> Vec<Plan> {
    let cluster = Arc::new(cluster);
    let plans = (0..100).map(|seed| Plan {
        scenario: "cluster-toy".to_owned(),
        ..plan_of_seed(&cluster, seed, Profile::EXT4_ORDERED)
    });
    let is_valid = |plan: &Plan| {
        assert!((plan.steps.iter()).all(|it| it.at_ms < plan.cluster.duration_ms));
        assert_eq!(plan.to_string().parse().as_ref(), Ok(plan));
    };
    plans.inspect(is_valid).collect()
}

fn is_series(plan: &Plan) -> bool {
    plan.external.stuck_ms > 0
}

#[test]
fn a_series_ends_each_of_its_lasting_faults_and_needs_what_it_uses() {
    let text = "version = 1\nmodel = 'log'\n[[node]]\ncount = 3\ncommand = 'x'\n[[adapter]]\ncommand = 'x'\n";
    let more = "[workload]\nconcurrency = 9\n[[action]]\nname = 'a'\ncommand = 'x'\n";
    for (text, expected) in [
        (text.to_owned(), "kill preempt"),
        (text.replace("count = 3", "count = 7"), "kill preempt"),
        (text.to_owned() + more, "act flood kill preempt"),
    ] {
        let mut kinds = BTreeSet::new();
        let all = plans(ClusterFile::parse(&text).unwrap());
        for plan in all.iter().filter(|plan| is_series(plan)) {
            let mut lasting = BTreeSet::new();
            let trials = || plan.steps.iter().filter(|it| it.id > 3 * IDS_PER_EPISODE);
            let has_election = trials().any(|it| it.action.name() == "pause");
            for step in trials() {
                match step.action {
                    Action::Mend { step } => _ = lasting.remove(&step),
                    // An election may ask any adapter for a single write.
                    Action::Flood { count: 1, .. } if has_election => continue,
                    Action::Flood { count, .. } => assert!((5..=9).contains(&count)),
                    _ if step.action.words().contains(&"for=60000".to_owned()) => {
                        lasting.insert(step.id);
                    }
                    _ => {}
                }
                kinds.insert(step.action.name());
            }
            assert!(lasting.is_empty(), "{plan}");
            let has_race = plan.steps.iter().any(|it| it.action.name() == "preempt");
            assert_eq!(plan.external.cpus, if has_race { 8 } else { 0 });
        }
        kinds.retain(|kind| ["act", "flood", "kill", "preempt"].contains(kind));
        assert_eq!(Vec::from_iter(kinds).join(" "), expected);
    }
}

#[test]
fn a_plan_damages_only_a_minority() {
    for (nodes, minority) in [(3, 1), (4, 1), (5, 2)] {
        let victims = |plan: &Plan| {
            let steps = plan.steps.iter().map(|step| &step.action);
            let damage = steps.filter(|action| ["wipe", "rot"].contains(&action.name()));
            BTreeSet::from_iter(damage.map(|action| action.words()[0].clone())).len()
        };
        let plans = plans(described(nodes, &[Fault::Wipe, Fault::BitFlip]));
        assert_eq!(plans.iter().map(victims).max(), Some(minority));
    }
    assert_eq!(kinds(3, &[Fault::Wipe]), "wipe");
    assert_eq!(kinds(3, &[Fault::BitFlip]), "rot");
}

#[test]
fn nodes_are_upgraded_once_each_alone_and_under_faults() {
    let mut cluster = described(3, &[Fault::Partition]);
    cluster.runbook.upgrades = (1..=3).map(|id| (afterimage_host::NodeId(id), 0)).collect();
    let mut orders = BTreeSet::new();
    let mut ends_mixed = false;
    for plan in plans(cluster) {
        let named = |name| (plan.steps.iter()).filter(move |step| step.action.name() == name);
        let nodes = Vec::from_iter(named("upgrade").map(|step| step.action.words()[0].clone()));
        assert_eq!(BTreeSet::from_iter(&nodes).len(), nodes.len(), "{plan}");
        let first_fault = named("partition").next();
        let before =
            first_fault.map(|fault| named("upgrade").filter(|it| it.id < fault.id).count());
        assert!(before.is_some() || nodes.len() == 3, "{plan}");
        orders.insert(before);
        ends_mixed |= nodes.len() < 3;
    }
    assert!(ends_mixed);
    assert_eq!(orders, [None, Some(0), Some(1), Some(2), Some(3)].into());
}

#[test]
fn only_a_cluster_that_must_stay_available_gets_faults_that_outlast_its_limit() {
    for (limit_ms, expected) in [(None, false), (Some(100_000), true)] {
        let cluster = ClusterFile {
            available_within_ms: limit_ms,
            ..described(3, &[Fault::Kill])
        };
        let lasts = |action| {
            matches!(
                action,
                Action::Kill {
                    down_ms: 110_000..,
                    ..
                }
            )
        };
        for plan in plans(cluster) {
            let mut steps = plan.steps.into_iter();
            assert_eq!(steps.any(|step| lasts(step.action)), expected);
        }
    }
}

#[test]
fn after_its_restart_limit_a_plan_has_only_other_faults() {
    let names = ["kill", "kill_after", "crash", "fail", "full"];
    let restarts = |step: &&Step| names.contains(&step.action.name());
    let with_limit = |restart_limit| {
        plans(ClusterFile {
            restart_limit,
            ..described(3, &Fault::ALL)
        })
    };
    let (unlimited, mut most) = (with_limit(None), 0);
    for (plan, whole) in with_limit(Some(3)).iter().zip(&unlimited) {
        let later = (plan.steps.iter()).position(|step| step.id > 2 * IDS_PER_EPISODE);
        let first_episode = &plan.steps[..later.expect("other faults follow")];
        assert!(whole.steps.starts_with(first_episode), "{plan}");
        let count = plan.steps.iter().filter(restarts).count();
        if first_episode.iter().filter(restarts).count() >= 3 {
            assert_eq!(count, first_episode.iter().filter(restarts).count());
        }
        most = most.max(count);
    }
    let counts = (unlimited.iter()).map(|plan| plan.steps.iter().filter(restarts).count());
    // The episode or the strike that reaches the limit is completed.
    assert!((3..=9).contains(&most) && counts.max() > Some(20), "{most}");
}

#[test]
fn a_longer_plan_continues_the_usual_plan_of_its_seed() {
    let usual = plans(described(3, &Fault::ALL));
    let longest = plans(ClusterFile {
        episodes: 50,
        ..described(3, &Fault::ALL)
    });
    for (usual, long) in usual.iter().zip(longest) {
        assert!(long.steps.starts_with(&usual.steps), "{long}");
        let last_episode = long.steps.last().unwrap().id / IDS_PER_EPISODE;
        assert!(last_episode == 50 || is_series(&long) && last_episode > 50);
    }
}

#[test]
fn some_plans_have_syncs_of_seconds_and_others_only_short_ones() {
    let longest_ms = |plan: &Plan| {
        let lengths = plan.steps.iter().filter_map(|step| match step.action {
            // A hung disk is a fault of its own, which any plan may have.
            Action::Slow { factor, for_ms, .. } if factor < 1_000_000 => {
                Some(for_ms.min(factor * plan.disk.sync_us_max / 1000))
            }
            _ => None,
        });
        lengths.max().unwrap()
    };
    let plans = plans(described(3, &[Fault::SlowDisk]));
    for range in [0..1000, 2900..5001] {
        let within = plans.iter().filter(|it| range.contains(&longest_ms(it)));
        assert!(within.count() >= 30, "{range:?}");
    }
}

#[test]
fn a_hung_disk_ends_with_the_power_cut_that_it_prepares() {
    let mut slowdowns = 0;
    let faults = [Fault::PowerCut, Fault::SlowDisk];
    for plan in plans(described(3, &faults)) {
        let first = (plan.steps.iter()).take_while(|step| step.id < 2 * IDS_PER_EPISODE);
        let has_cut = first.clone().any(|step| step.action.name() == "crash");
        for slow in (first.clone()).filter(|step| has_cut && step.action.name() == "slow") {
            slowdowns += 1;
            let mend = Action::Mend { step: slow.id };
            assert!(first.clone().any(|step| step.action == mend), "{plan}");
        }
    }
    assert!(slowdowns > 10, "{slowdowns}");
}

#[test]
fn only_the_later_episodes_of_plans_with_power_cuts_watch_the_acknowledgements() {
    let watches = |plan: &Plan| {
        let steps = plan.steps.iter();
        Vec::from_iter(steps.filter_map(|it| (it.action.name() == "crash_on_ack").then_some(it.id)))
    };
    let ids = |faults| BTreeSet::from_iter(plans(described(3, faults)).iter().map(watches));
    assert_eq!(ids(&[Fault::Kill]), [vec![]].into());
    let each = vec![201, 301, 401, 501, 601];
    assert_eq!(ids(&Fault::ALL), [vec![], each].into());
}

#[test]
fn most_plans_have_a_synced_start_and_those_of_posix_worst_stay_harsh() {
    let plans = plans(described(3, &Fault::ALL));
    assert!((plans.iter()).all(|it| it.external.write_back && it.external.clocks_heal));
    let synced = plans.iter().filter(|it| it.external.synced_start).count();
    assert!((70..=90).contains(&synced), "{synced}");
    for seed in 0..20 {
        let mut plan = plan_of_seed(&cluster(3, &Fault::ALL), seed, Profile::POSIX_WORST);
        let worst = plan.external;
        assert!(!worst.write_back && !worst.synced_start && !worst.clocks_heal);
        plan.scenario = "cluster-toy".to_owned();
        assert_eq!(plan.to_string().parse(), Ok(plan));
    }
}

#[test]
fn some_plans_end_with_all_clocks_set_back_by_more_than_a_minute() {
    // The end of the faults takes a jump ahead back.
    let is_far_back = |step: &&Step| {
        matches!(
            step.action,
            Action::Jump {
                by_ms: 60_001..,
                back: false,
                ..
            }
        )
    };
    let ids = |plan: &Plan| Vec::from_iter(plan.steps.iter().filter(is_far_back).map(|it| it.id));
    let plans = plans(described(3, &[Fault::ClockJump]));
    let seen = BTreeSet::from_iter(plans.iter().map(ids));
    assert_eq!(seen, [vec![], vec![601, 602, 603]].into());
}
