//! Tests of the generator, which *draws* a random plan (settings and faults) from a scenario and a
//! seed. Ranges on counts are loose: they check that a feature is neither too rare nor too common.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_engine::NodeId;
use afterimage_engine_sim::generate::{STORM, plan_of_seed};
use afterimage_sim::disk::FaultKind;
use afterimage_sim::generate::{Fault, generate_with};
use afterimage_sim::plan::{
    Action, Heal, Side, Step, StoreOp, Target, cluster_actions, store_actions,
};

use super::{SCENARIOS, drawn};

/// The names of the `known` actions that are not among the `drawn` ones.
fn never_drawn(known: &[Action], drawn: &BTreeSet<&str>) -> BTreeSet<&'static str> {
    let names = known.iter().map(Action::name);
    names.filter(|name| !drawn.contains(name)).collect()
}

/// Otherwise the seed file of a failure could not be replayed.
#[test]
fn a_drawn_plan_of_repair_or_serving_is_read_back_from_its_text() {
    for scenario in ["repair", "serving"] {
        for seed in 0..2000 {
            let plan = plan_of_seed(scenario, seed, false).unwrap();
            assert_eq!(plan.to_string().parse(), Ok(plan), "{scenario} {seed}");
        }
    }
}

#[test]
fn a_drawn_plan_has_faults_within_its_time() {
    let mut names = BTreeSet::new();
    for seed in 0..1000 {
        for scenario in SCENARIOS.into_iter().chain(["dense"]) {
            let plan = drawn(scenario, seed);
            assert!(!plan.steps.is_empty(), "seed {seed} has no fault");
            assert!(plan.steps.len() < 400, "seed {seed}: {}", plan.steps.len());
            assert!(plan.steps.is_sorted_by_key(|step| step.at_ms));
            let end_ms = plan.cluster.duration_ms;
            assert!(plan.steps.iter().all(|step| step.at_ms < end_ms));
            // The parser rejects values that are out of bounds.
            assert_eq!(plan.to_string().parse(), Ok(plan.clone()), "seed {seed}");
            assert_eq!(drawn(scenario, seed), plan, "seed {seed} drawn twice");
            names.extend(plan.steps.iter().map(|step| step.action.name()));
        }
    }
    // Only plans for real programs draw the steps after `mend`.
    let by_hand_only = [
        "mend",
        "reset",
        "kill_after",
        "stall",
        "act",
        "upgrade",
        "crash_on_ack",
        "preempt",
        "flood",
    ];
    assert_eq!(never_drawn(&cluster_actions(), &names), by_hand_only.into());
}

#[test]
fn a_drawn_plan_for_one_store_reads_back() {
    let mut names = BTreeSet::new();
    for seed in 0..500 {
        let plan = drawn("store", seed);
        assert!((30..150).contains(&plan.steps.len()), "seed {seed}");
        assert_eq!(plan.to_string().parse(), Ok(plan.clone()), "seed {seed}");
        assert_eq!(
            plan_of_seed("store", seed, false),
            Ok(plan.clone()),
            "seed {seed}"
        );
        names.extend(plan.steps.iter().map(|step| step.action.name()));
    }
    assert_eq!(never_drawn(&store_actions(), &names), BTreeSet::new());
}

#[test]
fn every_fault_of_a_disk_is_drawn() {
    for scenario in ["store", "raft-3"] {
        let mut missing = FaultKind::ALL.to_vec();
        for step in (0..500).flat_map(|seed| drawn(scenario, seed).steps) {
            if let Action::Fail { trigger, .. } | Action::Store(StoreOp::Fail(trigger)) =
                step.action
            {
                missing.retain(|fault| *fault != trigger.fault);
            }
        }
        // Faults that report success are drawn for one store only.
        missing.retain(|fault| scenario == "store" || !fault.is_latent());
        assert_eq!(missing, [], "{scenario}: no seed draws these");
    }
}

#[test]
fn some_plans_cut_the_power_of_all_members_at_once() {
    let cuts_node = |step: &Step, id| {
        matches!(step.action, Action::Crash { during: None, .. })
            && step.action.target() == Some(Target::Node(NodeId(id)))
    };
    let cuts_all = |steps: &[Step]| {
        (1..)
            .zip(steps)
            .all(|(id, step)| cuts_node(step, id) && step.at_ms == steps[0].at_ms)
    };
    let count = (0..200)
        .filter(|seed| drawn("raft-3", *seed).steps.windows(3).any(cuts_all))
        .count();
    assert!((50..=150).contains(&count), "{count} of 200 seeds");
}

#[test]
fn disks_go_bad_in_a_minority_only() {
    let mut count = 0;
    for seed in 0..300 {
        for (scenario, minority) in [("raft-3", 1), ("raft-5", 2)] {
            let mut victims = BTreeSet::new();
            for step in drawn(scenario, seed).steps {
                if let Action::Damage { target, .. } = step.action {
                    let Target::Node(id) = target else {
                        panic!("seed {seed}: {target:?} may be any member");
                    };
                    victims.insert(id);
                }
            }
            assert!(victims.len() <= minority, "seed {seed}");
            count += usize::from(!victims.is_empty());
        }
    }
    assert!((40..=120).contains(&count), "{count} of 600 plans");
}

#[test]
fn a_partition_cuts_off_some_members_but_not_all() {
    for seed in 0..300 {
        for step in drawn("raft-5", seed).steps {
            if let Action::Partition {
                side: Side::Nodes(nodes),
                ..
            } = step.action
            {
                assert!((1..=4).contains(&nodes.len()), "seed {seed}: {nodes:?}");
            }
        }
    }
}

/// A seed gives both scenarios the same settings, except for the spares (machines that can join).
#[test]
fn only_some_scenarios_change_members() {
    let is_change =
        |step: &Step| matches!(step.action, Action::Ask { .. } | Action::LoseDisk { .. });
    let mut count = 0;
    for seed in 0..100 {
        let fixed = drawn("raft-5", seed);
        assert!(!fixed.steps.iter().any(is_change));
        assert_eq!(fixed.cluster.spares, 0);
        let mut plan = drawn("membership-5", seed);
        assert!((2..=4).contains(&plan.cluster.spares));
        count += usize::from(plan.steps.iter().any(is_change));
        plan.cluster.spares = 0;
        assert_eq!(plan.cluster, fixed.cluster);
        assert_eq!(plan.net, fixed.net);
    }
    assert!(count > 90, "{count} of 100 plans");
}

#[test]
fn swarm_plans_vary_in_size_settings_and_partitions() {
    let mut sizes = BTreeSet::new();
    let mut heals = BTreeSet::new();
    let (mut drifting, mut narrow, mut flapping, mut rings) = (0, 0, 0, 0);
    for seed in 0..200 {
        let plan = drawn("swarm", seed);
        sizes.insert(plan.cluster.nodes);
        heals.insert(format!("{:?}", plan.cluster.heal));
        drifting += u32::from(plan.cluster.drift.numerator > 0);
        narrow += u32::from(plan.net.bandwidth > 0);
        let (mut flaps, mut has_ring) = (false, false);
        for step in &plan.steps {
            if let Action::Partition { side, flap_ms, .. } = &step.action {
                flaps |= *flap_ms > 0;
                has_ring |= matches!(side, Side::Ring | Side::Bridge(_));
            }
        }
        flapping += u32::from(flaps);
        rings += u32::from(has_ring);
    }
    assert_eq!(sizes, (1..=7).collect());
    assert_eq!(heals.len(), 2, "{heals:?}"); // `All` and `Core`
    for count in [drifting, narrow, flapping, rings] {
        assert!((10..150).contains(&count), "{count} of 200 seeds");
    }
}

#[test]
fn a_storm_has_every_kind_of_fault() {
    let mut names = BTreeSet::new();
    for seed in 0..200 {
        let plan = drawn(STORM, seed);
        names.extend(plan.kinds(&BTreeMap::new()).into_keys());
        let net = &plan.net;
        for rate in [net.loss, net.duplicate, net.reorder, net.corrupt] {
            assert!(!rate.is_never(), "seed {seed}");
        }
        assert!(!plan.disk.short.is_never() && !plan.disk.stall.is_never());
        let heartbeat_ms = plan.cluster.tick_ms * plan.cluster.heartbeat_ticks;
        assert!((40..=100).contains(&heartbeat_ms), "{heartbeat_ms} ms");
    }
    let all = "crash disk-short disk-stall fail full jump kill net-corrupt net-duplicate \
               net-loss net-queue net-reorder partition pause rot slow unreadable";
    assert_eq!(names, all.split(' ').collect());
}

/// *Unbounded*: any number of disks may be damaged, so the cluster need not recover.
#[test]
fn unbounded_plans_damage_disks() {
    let mut harmed = 0;
    for scenario in SCENARIOS {
        for seed in 0..30 {
            let plan = plan_of_seed(scenario, seed, true).unwrap();
            assert_eq!(plan.cluster.heal, Heal::Nobody);
            let harms = |step: &Step| matches!(step.action, Action::Damage { .. });
            harmed += usize::from(plan.steps.iter().any(harms));
            assert_eq!(plan.to_string().parse(), Ok(plan));
        }
    }
    // In the remaining plans, the first damage would come after the end of the run.
    assert!(harmed > 120, "{harmed} of 150 plans");
    assert_eq!(
        plan_of_seed("store", 1, true),
        plan_of_seed("store", 1, false)
    );
}

#[test]
fn a_single_member_has_faults_but_no_partitions() {
    for seed in 0..200 {
        let plan = generate_with("register", true, 1, seed, Fault::DEFAULT);
        let cuts = |step: &Step| matches!(step.action, Action::Partition { .. });
        assert!(!plan.steps.is_empty(), "seed {seed}");
        assert!(!plan.steps.iter().any(cuts), "seed {seed}");
    }
}

#[test]
fn unknown_scenarios_are_named() {
    let error = plan_of_seed("raft-4", 0, false).unwrap_err().to_string();
    let expected = "unknown scenario `raft-4`; plans can be drawn for: raft-3, raft-5, \
                    membership-5, swarm, serving, repair, dense, storm-5, store, member-store, figure-8";
    assert!(error.starts_with(expected), "{error}");
}

/// If this changes, every seed gives another plan. Seeds that were recorded without their plan then
/// lose their meaning.
#[test]
fn the_plan_of_seed_42() {
    insta::assert_snapshot!(drawn("raft-3", 42).to_string(), @r"
    plan 3
    scenario raft-3
    seed 0x2a
    cluster election_ticks=10 heartbeat_ticks=2 segment_bytes=16384 chunk_bytes=2048 cache_bytes=512 inflight_max=16 snapshot_every=99 duration_ms=23835
    node lends_reads
    net latency_us=780..1780 duplicate=16/1000 reorder_us_max=400000
    disk op_us=38..166 sync_us=592..9592 stall_us_max=20000 direct
    workload clients=1 readers=2 keys=1 value_bytes_max=16 reads=5/10 think_ms_max=50
    s1 @1143 crash follower.1 op=*:? nth=1 point=after down=546
    s2 @1921 fail leader op=sync:? nth=4 fault=enospc
    s3 @2341 crash n1 op=* nth=1 point=mid down=121
    s4 @2341 crash n2 op=* nth=4 point=mid down=93
    s5 @2341 crash n3 op=* nth=2 point=after down=125
    s6 @2369 kill n1 down=242
    s7 @2369 crash n1 during=recovery op=*:? nth=1 point=mid down=119
    s8 @2370 partition leader for=1280
    s9 @2370 crash leader during=new-term op=* nth=1 point=before down=449
    s10 @3269 crash n3 op=*:? nth=3 point=mid down=341
    s11 @3384 full n1 bytes=512 for=812
    s12 @6330 crash n2 op=*:? nth=1 point=mid down=122
    s13 @6371 crash n1 op=* nth=4 point=mid down=163
    s14 @6371 crash n2 op=* nth=1 point=before down=443
    s15 @6371 crash n3 op=* nth=3 point=mid down=318
    s16 @8388 kill n3 down=223
    s17 @8388 crash n3 during=recovery op=*:? nth=1 point=mid down=459
    s18 @10522 crash leader op=*:? nth=6 point=before down=127
    s19 @10979 fail leader op=rename nth=1 fault=eio
    s20 @11372 kill n2 down=65
    s21 @11491 crash n2 op=* nth=1 point=after down=463
    s22 @12216 crash leader op=*:? nth=1 point=after down=2867
    s23 @12295 crash n1 op=* nth=2 point=before down=102
    s24 @12295 crash n2 op=* nth=2 point=mid down=552
    s25 @12295 crash n3 op=* nth=1 point=mid down=296
    s26 @13209 partition leader for=1384
    s27 @13209 crash leader during=new-term op=* nth=4 point=mid down=447
    s28 @13995 crash follower.1 op=*:? nth=1 point=after down=400
    s29 @15627 full n1 bytes=4096 for=3705
    s30 @15966 fail leader op=create nth=2 fault=enospc
    s31 @16898 crash n1 op=* nth=4 point=mid down=295
    s32 @16898 crash n2 op=* nth=2 point=mid down=130
    s33 @16898 crash n3 op=* nth=2 point=mid down=571
    s34 @16983 kill n2 down=185
    s35 @17231 crash n2 op=* nth=3 point=after down=150
    s36 @18108 crash leader op=* nth=8 point=mid down=655
    s37 @19484 partition leader for=1729
    s38 @19484 crash leader during=new-term op=* nth=3 point=before down=3383
    s39 @19564 fail follower.0 op=write nth=7 fault=eio
    s40 @21036 full n2 bytes=0 for=1407
    s41 @21639 crash follower.1 op=*:? nth=1 point=mid down=126
    s42 @21902 kill n2 down=53
    s43 @21902 crash n2 during=recovery op=* nth=8 point=mid down=232
    s44 @22338 crash leader op=*:? nth=1 point=after down=769
    s45 @22599 crash n1 op=* nth=0 point=before down=116
    s46 @22599 crash n2 op=* nth=0 point=before down=526
    s47 @22599 crash n3 op=* nth=0 point=before down=64
    ");
}
