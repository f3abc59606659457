//! Ends the faults of a run early: when its history is certain to fail, or when the cluster seems stuck.

use afterimage_history::LiveHistory;

use super::stage::Stage;
use super::surroundings::ProgramWorld;
use crate::check::history::is_wrong_so_far;

const CHECK_EVERY_US: u64 = 1_000_000;
/// Each check reads the whole history, so the next waits until that has grown by this fraction.
const GROWTH_FRACTION: usize = 8;
/// After a wrong history, a cluster that does not serve again within this time gets no final reads.
const RECOVERY_US: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct HistoryWatch {
    next_check_us: u64,
    checked_lines: usize,
    is_undecidable: bool,
    wrong_since_us: Option<u64>,
}

pub(super) enum HistoryAlarm {
    /// The final reads are still made if possible. They tell a lost write from a stale read.
    Wrong,
    /// The history is wrong, and the cluster has not served again in time for those reads.
    NoRecovery,
}

impl HistoryWatch {
    pub fn is_wrong(&self) -> bool {
        self.wrong_since_us.is_some()
    }

    pub fn review(
        &mut self,
        history: &LiveHistory,
        stage: Stage,
        now_us: u64,
    ) -> Option<HistoryAlarm> {
        if !matches!(stage, Stage::Faults | Stage::Recovering { .. }) {
            return None;
        }
        if let Some(since_us) = self.wrong_since_us {
            return (now_us >= since_us + RECOVERY_US).then_some(HistoryAlarm::NoRecovery);
        }
        let has_grown = history.lines > self.checked_lines + self.checked_lines / GROWTH_FRACTION;
        if !has_grown || now_us < self.next_check_us || self.is_undecidable {
            return None;
        }
        self.checked_lines = history.lines;
        self.next_check_us = now_us + CHECK_EVERY_US;
        let is_wrong = is_wrong_so_far(&history.operations, history.lines);
        self.is_undecidable = is_wrong.is_none();
        (is_wrong == Some(true)).then(|| {
            self.wrong_since_us = Some(now_us);
            HistoryAlarm::Wrong
        })
    }
}

#[derive(Default)]
pub(super) struct ProgressWatch {
    /// The faults have ended at the plan's `stuck_ms`.
    pub has_been_stuck: bool,
}

impl ProgressWatch {
    /// Returns whether the faults must end. Further faults could free the cluster, and hide that it would
    /// not have recovered by itself.
    pub fn review(&mut self, world: &ProgramWorld) -> bool {
        let stuck_us = world.plan.external.stuck_ms * 1000;
        let since_us = world.schedule.awaits_commits_since_us();
        let is_stuck = since_us.is_some_and(|us| world.now_us >= us + stuck_us);
        let ends_faults = stuck_us > 0 && is_stuck && !world.is_healed();
        self.has_been_stuck |= ends_faults;
        ends_faults
    }
}
