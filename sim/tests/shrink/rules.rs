//! Tests the shrinker without a simulation: a predicate on the plan decides whether it "fails".

use std::collections::BTreeSet;

use afterimage_sim::plan::{Loss, Plan, StoreOp};
use afterimage_sim::shrink::{StopReason, Tried, shrink};
use afterimage_sim::verdict::Verdict;

use super::{BROKEN, report, shrunk};

/// Asserts that `plan` shrinks to the text `expected`, if `fails` decides which plans fail.
#[track_caller]
fn check(plan: &Plan, fails: impl Fn(&Plan) -> bool, expected: &str) {
    let run = |plan: &Plan| report(plan, broken_if(fails(plan)));
    let smallest = shrunk(run(plan), 10_000, run);
    assert_eq!(smallest.end, StopReason::Minimum);
    assert_eq!(smallest.report.resolved.to_string(), expected);
}

fn broken_if(fails: bool) -> Verdict {
    if fails { BROKEN } else { Verdict::Pass }
}

/// Without settings of the node, which shrinking leaves alone.
fn drawn(scenario: &str, seed: u64) -> Plan {
    let mut plan = afterimage_engine_sim::generate::plan_of_seed(scenario, seed, false).unwrap();
    plan.node = Default::default();
    plan
}

/// Whether the plan has the steps with these ids.
fn has_steps(plan: &Plan, ids: &[u32]) -> bool {
    let present: BTreeSet<u32> = plan.steps.iter().map(|step| step.id).collect();
    ids.iter().all(|id| present.contains(id))
}

#[test]
fn nothing_is_left_of_a_plan_that_always_fails() {
    let smallest = "plan 1\nscenario raft-5\nseed 0x3\n\
                 cluster nodes=1 duration_ms=0\nworkload clients=0\n";
    check(&drawn("raft-5", 3), |_| true, smallest);
    check(
        &drawn("store", 3),
        |_| true,
        "plan 1\nscenario store\nseed 0x3\n",
    );
}

#[test]
fn the_steps_that_are_needed_remain_in_their_simplest_form() {
    let text = "plan 1\nscenario raft-3\nseed 0x1\ncluster segment_bytes=1024\n\
                net loss=1/100\nworkload clients=4 readers=2 keys=7\n\
                s1 @100 kill n1 down=300\n\
                s2 @200 partition n1,n2 one_way for=900\n\
                s3 @300 crash n3 during=append op=write:log-* nth=4 point=after keep=3[0-2]#,5\n\
                s4 @400 evict n2\n\
                s5 @500 slow n2 factor=9 for=800\n";
    check(
        &text.parse().unwrap(),
        |plan| has_steps(plan, &[2, 3]) && plan.workload.clients >= 1,
        "plan 1\nscenario raft-3\nseed 0x1\ncluster nodes=2 duration_ms=0\n\
         workload clients=1\n\
         s2 partition n1 for=0\n\
         s3 crash n2 op=write:log-* nth=0 point=before down=0 keep=none\n",
    );
}

#[test]
fn the_numbers_of_a_loss_shrink() {
    let text = "plan 2\nscenario repair\ncluster nodes=1\ns1 @100 wipe n1\n\
                s2 @200 roll_back n1 by=1000\n\
                s3 @300 rot_entries n1 mask=18446744073709551615 headers\n";
    let fails = |plan: &Plan| {
        let losses = Vec::from_iter(plan.steps.iter().filter_map(|step| match step.action {
            afterimage_sim::plan::Action::LoseData { loss, .. } => Some(loss),
            _ => None,
        }));
        matches!(
            losses[..],
            [.., Loss::RollBack { by_ms: 20.. }, Loss::RotEntries { mask, .. }]
                if mask & 0b1010 == 0b1010
        )
    };
    check(
        &text.parse().unwrap(),
        fails,
        "plan 2\nscenario repair\nseed 0x0\ncluster nodes=1 duration_ms=0\nworkload clients=0\n\
         s2 roll_back n1 down=0 by=20\ns3 rot_entries n1 down=0 mask=10\n",
    );
}

#[test]
fn a_setting_that_is_needed_stays() {
    let text = "plan 1\nscenario raft-3\ncluster segment_bytes=1024 cache_bytes=0\n\
                net loss=1/100 duplicate=2/100\ns1 kill leader\n";
    check(
        &text.parse().unwrap(),
        |plan| plan.net.loss.numerator > 0 && plan.cluster.cache_bytes == 0,
        "plan 1\nscenario raft-3\nseed 0x0\n\
         cluster nodes=1 cache_bytes=0 duration_ms=0\nnet loss=1/100\nworkload clients=0\n",
    );
}

#[test]
fn a_flag_is_removed_unless_it_is_needed() {
    let plan: Plan = "plan 1\nscenario store\ndisk short=1/9 direct\ns1 check\n"
        .parse()
        .unwrap();
    let smallest = "plan 1\nscenario store\nseed 0x0\n";
    check(&plan, |_| true, smallest);
    check(
        &plan,
        |plan| plan.disk.direct,
        &format!("{smallest}disk direct\n"),
    );
    check(
        &plan,
        |plan| plan.disk.short.numerator > 0,
        &format!("{smallest}disk short=1/9\n"),
    );
}

#[test]
fn members_that_no_step_names_are_removed_first() {
    let text = "plan 1\nscenario raft-5\ncluster nodes=5\n\
                s1 kill n4\ns2 kill n2\ns3 kill n4\n";
    check(
        &text.parse().unwrap(),
        |plan| has_steps(plan, &[1, 2]) && plan.steps[0].action != plan.steps[1].action,
        "plan 1\nscenario raft-5\nseed 0x0\ncluster nodes=2 duration_ms=0\n\
         workload clients=0\ns1 kill n2 down=0\ns2 kill n1 down=0\n",
    );
}

#[test]
fn indexes_are_lowered_when_earlier_entries_are_removed() {
    let text = "plan 1\nscenario store\n\
                s1 append 3/1:8 3/2:9 3/3:7\ns2 append 3/4:5\ns3 hard_state term=9\n\
                s4 append 7/5:40 7/6:2\ns5 save upto=5 bytes=100\ns6 truncate from=6\n";
    let saves_within_log = |plan: &Plan| {
        // True if a snapshot is saved at an index that the appends reach without a gap.
        let mut last = 0;
        plan.store_ops().any(|op| match op {
            StoreOp::Append { entries, .. } => {
                if entries[0].index.0 <= last + 1 {
                    last = entries.iter().map(|e| e.index.0).max().unwrap_or(0);
                }
                false
            }
            StoreOp::Save { upto, .. } => upto.0 <= last,
            _ => false,
        })
    };
    check(
        &text.parse().unwrap(),
        saves_within_log,
        "plan 1\nscenario store\nseed 0x0\ns4 append 1/1:0\ns5 save upto=1 bytes=0\n",
    );
}

#[test]
fn commits_and_reads_of_the_last_entry_follow_it() {
    let text = "plan 1\nscenario store\n\
                s1 append 1/1:0 1/2:0 1/3:0\ns2 commit upto=3\ns3 read from=3\n";
    let both_use_last_index = |plan: &Plan| {
        let mut last = None;
        let mut hits = 0;
        for op in plan.store_ops() {
            match op {
                StoreOp::Append { entries, .. } => {
                    last = entries.last().map(|entry| entry.index);
                }
                StoreOp::Commit { upto: index } | StoreOp::Read { from: index, .. } => {
                    hits += usize::from(last == Some(*index));
                }
                _ => {}
            }
        }
        hits == 2
    };
    check(
        &text.parse().unwrap(),
        both_use_last_index,
        "plan 1\nscenario store\nseed 0x0\n\
         s1 append 1/1:0\ns2 commit upto=1\ns3 read from=1\n",
    );
}

#[test]
fn each_candidate_is_a_valid_plan_and_none_is_run_again_after_it_passed() {
    let plan = drawn("raft-3", 7);
    let fails = |plan: &Plan| has_steps(plan, &[3, 11]);
    let mut passed = BTreeSet::new();
    let failed = report(&plan, BROKEN);
    let smallest = shrunk(failed, 10_000, |candidate| {
        let text = candidate.to_string();
        let read: Plan = text.parse().unwrap();
        assert_eq!(read.to_string(), text);
        assert!(!passed.contains(&text), "again:\n{text}");
        if fails(candidate) {
            report(candidate, BROKEN)
        } else {
            passed.insert(text);
            report(candidate, Verdict::Pass)
        }
    });
    assert_eq!(smallest.end, StopReason::Minimum);
    assert_eq!(smallest.report.resolved.steps.len(), 2);
}

#[test]
fn a_budget_or_a_stop_ends_the_search_with_the_smallest_plan_so_far() {
    let plan = drawn("raft-3", 7);
    let mut runs = 0;
    let short = shrunk(report(&plan, BROKEN), 9, |candidate| {
        runs += 1;
        report(candidate, broken_if(has_steps(candidate, &[3])))
    });
    assert_eq!((short.end, short.tried, runs), (StopReason::Budget, 9, 9));
    assert!(short.report.resolved.steps.len() < plan.steps.len());
    assert!(has_steps(&short.report.resolved, &[3]));

    let stopped = shrink(
        report(&plan, BROKEN),
        afterimage_sim::execute::Strategies::All,
        9,
        &mut |_| Tried::Stopped,
    );
    assert_eq!((stopped.end, stopped.tried), (StopReason::Stopped, 0));
    assert_eq!(stopped.report.resolved, plan);
}

#[test]
fn few_candidates_are_prepared_in_vain() {
    let steps = (1..=100).map(|id| format!("s{id} @{} kill n1\n", 10 * id));
    let text = format!("plan 1\nscenario raft-3\n{}", String::from_iter(steps));
    let needed = Vec::from_iter((1..=100).step_by(2));
    let mut prepared = 0;
    let smallest = shrink(
        report(&text.parse().unwrap(), BROKEN),
        afterimage_sim::execute::Strategies::Coarse(&[]),
        200,
        &mut |candidates| {
            prepared += candidates.len() as u64;
            let found = candidates.iter().position(|plan| has_steps(plan, &needed));
            found.map_or(Tried::Passed, |at| {
                let report = Box::new(report(&candidates[at], BROKEN));
                Tried::Failed { at, report }
            })
        },
    );
    assert_eq!(smallest.report.resolved.steps.len(), needed.len());
    assert!(prepared <= 4 * smallest.tried, "{prepared}");
}
