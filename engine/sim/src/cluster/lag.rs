//! Holds up one background thread of a node while its others go on, as a scheduler or a slow call of
//! the state machine does. A slow disk holds up all of them alike, and so changes few orders.

use afterimage_engine::NodeId;
use afterimage_sim::check::available::Condition;
use afterimage_sim::execute::protocol::WAKE_US;
use afterimage_sim::rng::hash;

use super::EngineRun;
use crate::node::{MACHINE_TASK, READ_TASK};

/// In a run, one in so many tasks lags, at one in so many of its steps.
const TASKS_PER_LAGGING: u64 = 3;
const STEPS_PER_LAG: u64 = 8;
/// A task then runs freely for so many times as long, or a busy one would hardly run at all.
const FREE_PER_LAG: u64 = 3;

/// About the time of two file operations.
const WAKE_US_MAX: u64 = 200;

/// The time until a task that has got work takes its first step. Threads that are woken together
/// start in any order.
#[inline]
pub(super) fn draw_wake_us(run: &EngineRun, node: NodeId, task: usize) -> u64 {
    if run.world.plan.node.lag_us_max == 0 {
        return WAKE_US;
    }
    WAKE_US + hash(&[run.world.plan.seed, task as u64, node.0, run.world.now_us]) % WAKE_US_MAX
}

/// How much later than otherwise the task takes its next step.
#[inline]
pub(super) fn draw_lag_us(run: &mut EngineRun, node: NodeId, task: usize) -> u64 {
    let (seed, now_us) = (run.world.plan.seed, run.world.now_us);
    // Lent reads are rare, so they lag whenever they may.
    let is_slow_read = task == READ_TASK && run.world.plan.node.read_us_max > 0;
    let (most_us, tasks, steps) = if is_slow_read {
        (run.world.plan.node.read_us_max, 1, 2)
    } else {
        (
            run.world.plan.node.lag_us_max,
            TASKS_PER_LAGGING,
            STEPS_PER_LAG,
        )
    };
    let draw = |nth: u64| hash(&[seed, task as u64, node.0, now_us, nth]);
    if most_us == 0
        || run.world.is_healed()
        || now_us < run.hooks.of_mut(node).lag_free_until_us[task]
        || !hash(&[seed, task as u64]).is_multiple_of(tasks)
        || !draw(0).is_multiple_of(steps)
    {
        return 0;
    }
    let us = 1 + draw(1) % most_us;
    run.hooks.of_mut(node).lag_free_until_us[task] = now_us + (1 + FREE_PER_LAG) * us;
    run.world.recorder.fault("thread-lag");
    run.report_condition(Condition::Waits { node, us });
    us
}

/// Adds the time of the engine's state machine to `disk_us`, the time of the last call.
pub(super) fn charge_machine(
    run: &mut EngineRun,
    node: NodeId,
    ran: Option<usize>,
    disk_us: u64,
    used_disk: bool,
) -> u64 {
    let (machine_us, now_us) = (run.hooks.factory.take_machine_us(), run.world.now_us);
    // The whole node waits for a state machine that it has not lent, and while it reads the
    // entries for one that it lends.
    let (disk_us, blocked_us) = match (ran, used_disk) {
        (Some(MACHINE_TASK), true) if run.world.plan.node.lends_reads() => (disk_us, 0),
        (Some(MACHINE_TASK), true) => (disk_us, disk_us),
        (Some(MACHINE_TASK), false) => (WAKE_US, 0),
        _ => (disk_us, machine_us),
    };
    let machine = run.world.machine(node);
    if blocked_us > 0 {
        machine.member.busy_until_us = machine.member.busy_until_us.max(now_us) + blocked_us;
    }
    // Only a leader must apply before a call can complete.
    if machine_us > 0 && machine.status.leader {
        let us = machine_us;
        run.report_condition(Condition::Waits { node, us });
    }
    disk_us + machine_us
}
