//! Decides whether a restart policy repairs an exit, or only keeps a loop of exits going.
//!
//! While a fault is in force, a program may have good reason to exit again and again. Its exits are a
//! *loop* if they last until the cluster must serve, or if it keeps coming up and exiting without a fault.

use crate::model::RestartPolicy;

/// As in Docker, the pause doubles from this, until a process has run for [`STABLE_US`].
const FIRST_WAIT_US: u64 = 100_000;
/// Docker's limit is a minute, which would use up the whole time for the recovery.
const WAIT_US_MAX: u64 = 5_000_000;
const STABLE_US: u64 = 10_000_000;
/// So many exits of a process that had come up are a loop, if no fault comes between them.
const RELAPSES: u32 = 5;

#[derive(Default)]
pub(crate) struct Supervisor {
    restarts: u32,
    /// The restarts since a process last ran for [`STABLE_US`].
    streak: u32,
    relapses: u32,
    /// The exits since the cluster has had a limit for serving.
    timed_exits: u32,
    /// How long the process ran that has exited last.
    last_ran_us: u64,
    /// The number of the plan's steps that had begun at the latest exit.
    steps_begun: usize,
}

pub(crate) struct SupervisedExit {
    pub is_success: bool,
    /// A crash, a panic or corrupt memory, which no policy covers.
    pub is_bug: bool,
    pub ran_us: u64,
    /// The process had come up, and no fault is in force.
    pub is_relapse: bool,
    pub steps_begun: usize,
    /// The time until the cluster must serve. `None` while the faults go on.
    pub left_us: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Supervision {
    NotCovered,
    Restart { wait_us: u64 },
    Loop,
}

impl Supervisor {
    pub fn follow_exit(&mut self, policy: RestartPolicy, exit: &SupervisedExit) -> Supervision {
        if exit.is_bug || !policy.covers(exit.is_success, self.restarts) {
            return Supervision::NotCovered;
        }
        if exit.ran_us >= STABLE_US {
            self.streak = 0;
        }
        if exit.steps_begun != self.steps_begun {
            self.steps_begun = exit.steps_begun;
            self.relapses = 0;
            self.timed_exits = 0;
        }
        self.relapses += u32::from(exit.is_relapse);
        self.timed_exits += u32::from(exit.left_us.is_some());
        self.last_ran_us = exit.ran_us;
        let wait_us =
            WAIT_US_MAX.min(FIRST_WAIT_US.saturating_mul(2_u64.saturating_pow(self.streak)));
        // The next attempt must have as long as this one, or the limit would end the run without the reason.
        let is_late =
            self.timed_exits > 1 && exit.left_us.is_some_and(|us| us <= wait_us + exit.ran_us);
        if is_late || self.relapses >= RELAPSES {
            return Supervision::Loop;
        }
        self.restarts += 1;
        self.streak += 1;
        Supervision::Restart { wait_us }
    }

    /// Whether the process that has run for this long shows that the restarts have repaired the exits.
    pub fn is_stable(&self, ran_us: u64) -> bool {
        self.restarts == 0 || ran_us >= self.last_ran_us + STABLE_US
    }
}
