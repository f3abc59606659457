//! Draws a plan of bursts for a user's protocol. Its members are faster than real programs, and the
//! simulator knows neither their messages nor when they commit.

use crate::generate::Fault;
use crate::generate::script::{IDS_PER_EPISODE, Script};
use crate::model::plan::{MessageKind, Milestone};
use crate::model::{Action, Plan, Step};

const BURSTS: u32 = 3;
/// The election timeout for which a script chooses its times.
const SCRIPT_TIMEOUT_MS: u64 = 1000;
/// A member's file operation takes as long as it did when it began, so its disk must not hang.
const FACTOR_MAX: u64 = 200;

/// Most bursts split the cluster.
pub(crate) fn fit(members: u32, chosen: &[Fault]) -> bool {
    members >= 3 && chosen.contains(&Fault::Partition)
}

/// Replaces the plan's steps.
pub(crate) fn draw(plan: &mut Plan, chosen: &[Fault]) {
    let mut script = Script::new(plan.cluster.nodes, chosen.to_vec(), plan.seed);
    script.at_ms = 3 * SCRIPT_TIMEOUT_MS;
    for number in 1..=BURSTS {
        script.last_id = number * IDS_PER_EPISODE;
        let lasts_ms = script.burst();
        script.settle(lasts_ms);
    }
    script.push(Action::Heal);
    let timeout_ms = u64::from(plan.cluster.tick_ms * plan.cluster.election_ticks);
    plan.steps = script.steps;
    let mut waits_ms = 0;
    for step in &mut plan.steps {
        adapt(step, timeout_ms, plan.cluster.nodes);
        if let Action::Await { within_ms, .. } = step.action {
            waits_ms += within_ms;
        }
        // The step `heal` ends the run however long the waits took. This is only its latest time.
        plan.cluster.duration_ms = step.at_ms + waits_ms + 1;
    }
}

fn adapt(step: &mut Step, timeout_ms: u64, members: u32) {
    let scale = |ms: &mut u64| *ms = (*ms * timeout_ms).div_ceil(SCRIPT_TIMEOUT_MS);
    scale(&mut step.at_ms);
    if let Action::KillAfter {
        target, down_ms, ..
    } = step.action
    {
        step.action = Action::Kill { target, down_ms };
    }
    match &mut step.action {
        Action::Await {
            until,
            nth,
            within_ms,
            ..
        } => {
            scale(within_ms);
            if *until == Milestone::Commits {
                // A write takes about one message to each other member, and one back.
                *nth *= 2 * u64::from(members - 1);
            }
            if matches!(until, Milestone::Commits | Milestone::Sends(_)) {
                *until = Milestone::Sends(MessageKind::ANY);
            }
        }
        Action::Slow { factor, for_ms, .. } => {
            *factor = FACTOR_MAX.min(*factor);
            scale(for_ms);
        }
        Action::Kill { down_ms: ms, .. }
        | Action::Crash { down_ms: ms, .. }
        | Action::Partition { for_ms: ms, .. }
        | Action::Filter { for_ms: ms, .. }
        | Action::Pause { for_ms: ms, .. }
        | Action::Full { for_ms: ms, .. } => scale(ms),
        _ => {}
    }
}
