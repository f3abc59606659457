//! The episodes that kill a process, or hold up its threads.

use afterimage_sim::generate::script::OUTAGE_MS_MAX;
use afterimage_sim::plan::{Action, Milestone};

use super::episodes::Episodes;

const STALLS_MAX: u64 = 8;
/// More than the threads of most servers.
const THREAD_CHOICES: u64 = 1000;

impl Episodes {
    pub(super) fn kill(&mut self) -> u64 {
        self.wait_for(Milestone::Commits, 1, 1000);
        let targets = self.one_or_all();
        let down_ms = if targets.len() > 1 {
            self.spread(20, 300)
        } else {
            self.absence_ms()
        };
        for target in targets {
            self.push(Action::Kill { target, down_ms });
        }
        down_ms
    }

    /// An update of several files is not atomic, even if nothing unsynced is lost.
    pub(super) fn kill_at_file_operation(&mut self) -> u64 {
        let pattern = *self.rng.pick(&["rename", "rename:?", "rename:?", "*:?"]);
        for target in self.all_nodes() {
            let (pattern, down_ms) = (pattern.parse().expect("a literal"), self.spread(20, 300));
            self.push(Action::KillAfter {
                target,
                pattern,
                down_ms,
            });
        }
        self.wait_for(Milestone::Dies, 1, 3000);
        300
    }

    pub(super) fn kill_last_copy(&mut self) -> u64 {
        let kill = |it: &mut Self, target, down_ms| it.push(Action::Kill { target, down_ms });
        self.last_copy(kill, Self::kill_at_file_operation)
    }

    /// A leader that wakes up finds requests, and may answer them before it hears of its successor.
    pub(super) fn pause(&mut self) -> u64 {
        let high_ms = if self.cluster.nodes() > 1 {
            OUTAGE_MS_MAX
        } else {
            3000
        };
        let (target, for_ms) = (self.target(), self.spread(400, high_ms));
        self.push(Action::Pause { target, for_ms });
        for_ms
    }

    /// A node may answer before another of its threads has applied the write. Which thread does that is
    /// unknown, so several are late in turn.
    pub(super) fn stall(&mut self) -> u64 {
        let target = self.target();
        for _ in 0..self.rng.between(3, STALLS_MAX) {
            let thread = self.rng.below(THREAD_CHOICES);
            let for_ms = self.spread(200, 2000);
            self.push(Action::Stall {
                target,
                thread,
                for_ms,
            });
            self.at_ms += for_ms;
        }
        0
    }
}
