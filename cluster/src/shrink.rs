//! Proposes smaller plans for real programs, whose runs are too slow for the other strategies.

use afterimage_sim::execute::CoarseWay;
use afterimage_sim::generate::script::IDS_PER_EPISODE;
use afterimage_sim::plan::{Plan, Step};
use afterimage_sim::report::RunReport;
use afterimage_sim::shrink::edited;

use crate::model::ProgramOutcome;

/// A long plan is first cut into at most so many parts. Each cut costs five of a campaign's 30 runs.
const PARTS_MAX: usize = 6;

/// Starting with the ways that remove the most.
pub const WAYS: &[CoarseWay] = &[first_only, last_only, nothing_kept, fewer_adapters];

/// The index of each episode's first step.
fn episodes(plan: &Plan) -> Vec<usize> {
    let episode = |step: &Step| step.id / IDS_PER_EPISODE;
    let begins = |at: &usize| *at == 0 || episode(&plan.steps[at - 1]) != episode(&plan.steps[*at]);
    (0..plan.steps.len()).filter(begins).collect()
}

/// The index of each part's first step. A part is an episode, or several in a long plan.
fn beginnings(plan: &Plan) -> Vec<usize> {
    let all = episodes(plan);
    let stride = all.len().div_ceil(PARTS_MAX).max(1);
    all.into_iter().step_by(stride).collect()
}

/// Where a shorter plan may end. If the failure needs the last part, it may not need all of it.
fn endings(plan: &Plan) -> Vec<usize> {
    let parts = beginnings(plan);
    let is_ending = |at: &usize| parts.contains(at) || Some(at) > parts.last();
    episodes(plan)
        .into_iter()
        .skip(1)
        .filter(is_ending)
        .collect()
}

/// Candidates that end before an episode. Up to there, their runs are the same as the failed run.
fn first_only(failed: &RunReport) -> Vec<Plan> {
    let ending_before = |at: usize| {
        edited(&failed.resolved, |plan| {
            plan.cluster.duration_ms = plan.steps[at].at_ms;
            plan.steps.truncate(at);
        })
    };
    endings(&failed.resolved)
        .into_iter()
        .map(ending_before)
        .collect()
}

/// Candidates without the first episodes. That changes the timing of the rest, and a failure often
/// needs luck, so each is tried at several times.
fn last_only(failed: &RunReport) -> Vec<Plan> {
    let plan = &failed.resolved;
    let mut candidates = Vec::new();
    for at in beginnings(plan).into_iter().skip(1).rev() {
        let gap_ms = plan.steps[at].at_ms.saturating_sub(plan.steps[0].at_ms);
        for sooner_ms in [gap_ms, gap_ms * 9 / 10, gap_ms * 2 / 3, 0] {
            candidates.push(edited(plan, |plan| {
                plan.steps.drain(..at);
                plan.cluster.duration_ms = plan.cluster.duration_ms.saturating_sub(sooner_ms);
                for step in &mut plan.steps {
                    step.at_ms = step.at_ms.saturating_sub(sooner_ms);
                }
            }));
        }
    }
    candidates
}

/// Candidates with one adapter, and with two.
fn fewer_adapters(failed: &RunReport) -> Vec<Plan> {
    let with = |count| edited(&failed.resolved, |plan| plan.workload.clients = count);
    (1..failed.programs().adapters.min(3)).map(with).collect()
}

fn nothing_kept(failed: &RunReport) -> Vec<Plan> {
    vec![failed.resolved.with_nothing_kept()]
}

#[test]
fn a_long_plan_is_cut_at_few_of_its_episodes() {
    let plan = |episodes: u32| -> Plan {
        let steps = (1..=episodes).map(|number| format!("s{number}01 kill n1\n"));
        let text = format!("plan 4\nscenario raft-3\n{}", String::from_iter(steps));
        text.parse().unwrap()
    };
    assert!(beginnings(&plan(0)).is_empty());
    assert_eq!(beginnings(&plan(6)), [0, 1, 2, 3, 4, 5]);
    assert_eq!(endings(&plan(6)), [1, 2, 3, 4, 5]);
    assert_eq!(beginnings(&plan(50)), [0, 9, 18, 27, 36, 45]);
    assert_eq!(endings(&plan(24)), [4, 8, 12, 16, 20, 21, 22, 23]);
}
