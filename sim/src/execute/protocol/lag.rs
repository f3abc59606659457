//! Holds up one background thread of a node while its others go on, as a scheduler or a slow call of
//! the state machine does. A slow disk holds up all of them alike, and so changes few orders.

use afterimage_engine::NodeId;

use super::ProtocolRun;
use super::calls::WAKE_US;
use crate::check::available::Condition;
use crate::execute::engine::READ_TASK;
use crate::rng::hash;

/// In a run, one in so many tasks lags, at one in so many of its steps.
const TASKS_PER_LAGGING: u64 = 3;
const STEPS_PER_LAG: u64 = 8;
/// A task then runs freely for so many times as long, or a busy one would hardly run at all.
const FREE_PER_LAG: u64 = 3;

/// About the time of two file operations.
const WAKE_US_MAX: u64 = 200;

impl ProtocolRun {
    /// The time until a task that has got work takes its first step. Threads that are woken together
    /// start in any order.
    #[inline]
    pub(super) fn draw_wake_us(&self, node: NodeId, task: usize) -> u64 {
        if self.setup.lag_us_max == 0 {
            return WAKE_US;
        }
        WAKE_US
            + hash(&[self.world.plan.seed, task as u64, node.0, self.world.now_us]) % WAKE_US_MAX
    }

    /// How much later than otherwise the task takes its next step.
    #[inline]
    pub(super) fn draw_lag_us(&mut self, node: NodeId, task: usize) -> u64 {
        let (seed, now_us) = (self.world.plan.seed, self.world.now_us);
        // Lent reads are rare, so they lag whenever they may.
        let is_slow_read = task == READ_TASK && self.setup.read_us_max > 0;
        let (most_us, tasks, steps) = if is_slow_read {
            (self.setup.read_us_max, 1, 2)
        } else {
            (self.setup.lag_us_max, TASKS_PER_LAGGING, STEPS_PER_LAG)
        };
        let draw = |nth: u64| hash(&[seed, task as u64, node.0, now_us, nth]);
        if most_us == 0
            || self.world.is_healed()
            || now_us < self.world.machine(node).member.lag_free_until_us[task]
            || !hash(&[seed, task as u64]).is_multiple_of(tasks)
            || !draw(0).is_multiple_of(steps)
        {
            return 0;
        }
        let us = 1 + draw(1) % most_us;
        self.world.machine(node).member.lag_free_until_us[task] = now_us + (1 + FREE_PER_LAG) * us;
        self.world.recorder.fault("thread-lag");
        self.report_condition(Condition::Waits { node, us });
        us
    }
}
