use std::collections::{BTreeMap, BTreeSet};

use afterimage_history::__private::DataModel;
use afterimage_history::Model;
use afterimage_sim::__private::Step;
use afterimage_sim::__private::external::{Handling, every_message};

use super::*;
use crate::model::GuestRole;

fn cluster(nodes: u8, faults: &[FaultClass]) -> Arc<ClusterFile> {
    Arc::new(described(nodes, faults))
}

fn described(nodes: u8, faults: &[FaultClass]) -> ClusterFile {
    ClusterFile {
        model: Some(DataModel::Linear(Model::Kv)),
        adapters: None,
        faults: faults.to_vec(),
        restart_limit: None,
        episodes: 6,
        machines: (1..=nodes).map(GuestRole::Node).collect(),
        exempt_nodes: Vec::new(),
        runbook: Default::default(),
        call_limit: 1,
        start_limit_ms: 1,
        recovery_limit_ms: 1,
        available_within_ms: None,
        unasked_nodes: Vec::new(),
        known: Vec::new(),
        commands: Vec::new(),
        runbook_commands: Vec::new(),
        warnings: Vec::new(),
    }
}

/// The kinds of faults in the plans of many seeds, each of which must have a valid text.
fn kinds(nodes: u8, faults: &[FaultClass]) -> String {
    let cluster = cluster(nodes, faults);
    let mut kinds = BTreeSet::new();
    for seed in 0..100 {
        let plan = Plan {
            cluster_file: None,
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
    let names = "lose partition,hold net-reorder,reset,kill kill_after,pause stall,jump,crash,slow,fail,full";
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

fn plans(cluster: ClusterFile) -> Vec<Plan> {
    let cluster = Arc::new(cluster);
    let plans = (0..100).map(|seed| Plan {
        cluster_file: None,
        ..plan_of_seed(&cluster, seed, Profile::EXT4_ORDERED)
    });
    let is_valid = |plan: &Plan| {
        assert!((plan.steps.iter()).all(|it| it.at_ms < plan.cluster.duration_ms));
        assert_eq!(plan.to_string().parse().as_ref(), Ok(plan));
    };
    plans.inspect(is_valid).collect()
}

#[test]
fn a_plan_damages_only_a_minority() {
    for (nodes, minority) in [(3, 1), (4, 1), (5, 2)] {
        let victims = |plan: &Plan| {
            let steps = plan.steps.iter().map(|step| &step.action);
            let damage = steps.filter(|action| ["wipe", "rot"].contains(&action.name()));
            BTreeSet::from_iter(damage.map(|action| action.words()[0].clone())).len()
        };
        let plans = plans(described(nodes, &[FaultClass::Wipe, FaultClass::BitFlip]));
        assert_eq!(plans.iter().map(victims).max(), Some(minority));
    }
    assert_eq!(kinds(3, &[FaultClass::Wipe]), "wipe");
    assert_eq!(kinds(3, &[FaultClass::BitFlip]), "rot");
}

#[test]
fn nodes_are_upgraded_once_each_alone_and_under_faults() {
    let mut cluster = described(3, &[FaultClass::Partition]);
    cluster.runbook.upgrades = (1..=3)
        .map(|id| (afterimage_engine::NodeId(id), 0))
        .collect();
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
            ..described(3, &[FaultClass::Kill])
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
            ..described(3, &FaultClass::ALL)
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
    let usual = plans(described(3, &FaultClass::ALL));
    let longest = plans(ClusterFile {
        episodes: 50,
        ..described(3, &FaultClass::ALL)
    });
    for (usual, long) in usual.iter().zip(longest) {
        assert!(long.steps.starts_with(&usual.steps), "{long}");
        assert_eq!(long.steps.last().unwrap().id / IDS_PER_EPISODE, 50);
    }
}

#[test]
fn some_plans_have_syncs_of_seconds_and_others_only_short_ones() {
    let longest_ms = |plan: &Plan| {
        let lengths = plan.steps.iter().filter_map(|step| match step.action {
            // A hung disk is a fault of its own, which any plan may have.
            Action::Slow { factor, for_ms, .. } if factor != strikes::HUNG_FACTOR => {
                Some(for_ms.min(factor * plan.disk.sync_us_max / 1000))
            }
            _ => None,
        });
        lengths.max().unwrap()
    };
    let plans = plans(described(3, &[FaultClass::SlowDisk]));
    for range in [0..1000, 2900..5001] {
        let within = plans.iter().filter(|it| range.contains(&longest_ms(it)));
        assert!(within.count() >= 30, "{range:?}");
    }
}

#[test]
fn a_hung_disk_ends_with_the_power_cut_that_it_prepares() {
    let mut slowdowns = 0;
    let faults = [FaultClass::PowerCut, FaultClass::SlowDisk];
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
fn a_pivot_talks_to_one_side_at_a_time_and_ends_with_all_links() {
    for (nodes, seed) in (3..=7).flat_map(|nodes| (0..40).map(move |seed| (nodes, seed))) {
        let cluster = cluster(nodes, &FaultClass::ALL);
        let mut script = Script::new(&cluster, seed);
        bursts::Burst::new(&mut script).turn_on_pivot();
        assert!(script.last_id < IDS_PER_EPISODE / 4 * 3);
        let mut blocked = BTreeMap::new();
        let mut majorities = Vec::new();
        for step in &script.steps {
            match &step.action {
                Action::Lose {
                    from: Side::Nodes(from),
                    to: Some(Side::Nodes(to)),
                    ..
                } => _ = blocked.insert(step.id, (from, to)),
                Action::Mend { step } => assert!(blocked.remove(step).is_some()),
                Action::Await { .. } => {
                    // Only the side that is left out has blocked links to all other nodes.
                    let reaches_nobody = |node| {
                        let links = blocked.values().filter(|(from, _)| from.contains(&node));
                        let others = BTreeSet::from_iter(links.flat_map(|(_, to)| *to));
                        others.len() > usize::from(nodes / 2)
                    };
                    let all = (1..=nodes.into()).map(afterimage_engine::NodeId);
                    majorities.push(Vec::from_iter(all.filter(|id| !reaches_nobody(*id))));
                }
                _ => {}
            }
        }
        assert!(blocked.is_empty());
        majorities.dedup();
        assert!(majorities.len() >= 3, "{majorities:?}");
        for majority in majorities {
            assert_eq!(majority.len(), usize::from(nodes / 2 + 1));
        }
    }
}

#[test]
fn a_pivots_messages_are_held_even_if_every_wait_of_the_burst_times_out() {
    let mut outlasting = 0;
    for seed in 0..100 {
        let mut script = Script::new(&cluster(3, &FaultClass::ALL), seed);
        bursts::Burst::new(&mut script).turn_on_pivot();
        let (mut held, mut waited_ms) = (BTreeMap::new(), 0);
        for step in &script.steps {
            let now_ms = step.at_ms + waited_ms;
            match step.action {
                Action::Await { within_ms, .. } => waited_ms += within_ms,
                Action::Lose { kind, for_ms, .. } if kind == every_message(Handling::Hold) => {
                    held.insert(step.id, (now_ms, for_ms));
                }
                Action::Lose { for_ms, .. } => assert!(for_ms <= OUTAGE_MS_MAX),
                Action::Mend { step } if let Some((since_ms, for_ms)) = held.get(&step) => {
                    assert!(now_ms < since_ms + for_ms, "seed {seed}, s{step}");
                    outlasting += u32::from(now_ms > since_ms + OUTAGE_MS_MAX);
                }
                _ => {}
            }
        }
    }
    assert!(outlasting > 50, "{outlasting}");
}

#[test]
fn only_the_later_episodes_of_plans_with_power_cuts_watch_the_acknowledgements() {
    let watches = |plan: &Plan| {
        let steps = plan.steps.iter();
        Vec::from_iter(steps.filter_map(|it| (it.action.name() == "crash_on_ack").then_some(it.id)))
    };
    let ids = |faults| BTreeSet::from_iter(plans(described(3, faults)).iter().map(watches));
    assert_eq!(ids(&[FaultClass::Kill]), [vec![]].into());
    let each = vec![201, 301, 401, 501, 601];
    assert_eq!(ids(&FaultClass::ALL), [vec![], each].into());
}

#[test]
fn a_node_that_has_fallen_behind_loses_its_connections_before_it_catches_up() {
    for seed in 0..40 {
        let faults = [
            FaultClass::Partition,
            FaultClass::Kill,
            FaultClass::PowerCut,
        ];
        let mut script = Script::new(&cluster(3, &faults), seed);
        bursts::Burst::new(&mut script).interrupt_catch_up();
        let actions = Vec::from_iter(script.steps.iter().map(|step| &step.action));
        let [
            Action::Partition { side, .. },
            Action::Await { nth: 16.., .. },
            Action::Mend { .. },
            stop,
            ..,
        ] = actions[..]
        else {
            panic!("{actions:?}");
        };
        assert!(["kill", "crash"].contains(&stop.name()));
        assert_eq!(stop.target(), Some(Target::Node(side.named()[0])));
    }
}

#[test]
fn some_plans_end_with_all_clocks_set_back_by_more_than_a_minute() {
    let is_far_back = |step: &&Step| {
        matches!(
            step.action,
            Action::Jump {
                by_ms: 60_001..,
                back: true,
                ..
            }
        )
    };
    let ids = |plan: &Plan| Vec::from_iter(plan.steps.iter().filter(is_far_back).map(|it| it.id));
    let plans = plans(described(3, &[FaultClass::Clock]));
    let seen = BTreeSet::from_iter(plans.iter().map(ids));
    assert_eq!(seen, [vec![], vec![601, 602, 603]].into());
}

#[test]
fn a_stranded_leader_is_cut_off_after_its_pause_begins_and_before_its_clock_jumps() {
    let orders = (0..20).map(|seed| {
        let mut script = Script::new(&cluster(3, &FaultClass::ALL), seed);
        bursts::Burst::new(&mut script).strand_leader();
        let [.., first, second, _] = &script.steps[..] else {
            panic!()
        };
        assert!(first.at_ms < second.at_ms);
        [first.action.name(), second.action.name()]
    });
    let expected = [["pause", "partition"], ["partition", "jump"]];
    assert_eq!(BTreeSet::from_iter(orders), expected.into());
}
