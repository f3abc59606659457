//! What a pass says about its schedules: which were exhausted, and what they could not show.

use std::time::Duration;

use super::SEED;
use super::frontier::{Frontier, Trial};
use crate::explore::own::launcher::{Launched, Launcher, ThreadReport, Timers};
use crate::explore::own::schedule::Schedule;
use crate::lines::safe_for_logs;
use crate::numbers::plural;

#[derive(Default)]
pub(super) struct Summary {
    pub schedules: u64,
    random: u64,
    /// The schedules were enumerated without the faults that they then got.
    pub lacks_error_paths: bool,
    has_cut_linger: bool,
    threads: Vec<ThreadReport>,
    caught_panic: Option<String>,
}

impl Summary {
    pub fn add(&mut self, trial: &Trial, launched: &Launched) {
        self.schedules += 1;
        self.random += u64::from(matches!(trial.schedule, Schedule::Seed(_)));
        self.has_cut_linger |= launched.has_cut_linger;
        for (known, thread) in self.threads.iter_mut().zip(&launched.threads) {
            known.has_used_disk |= thread.has_used_disk;
        }
        self.threads
            .extend(launched.threads.iter().skip(self.threads.len()).cloned());
        if self.caught_panic.is_none() && trial.faults.is_empty() {
            self.caught_panic.clone_from(&launched.caught_panic);
        }
    }

    pub fn threads(&self) -> u32 {
        self.threads.len() as u32
    }

    pub fn lines(
        &self,
        frontier: &Frontier,
        launcher: &dyn Launcher,
        timers: Timers,
        seed: u64,
    ) -> Vec<String> {
        if self.threads.len() < 2 {
            return vec![format!("the workload starts no thread; {SEED}={seed}")];
        }
        let exhausted = match frontier.exhausted() {
            None => "INCOMPLETE, a sample of those with at most 1 preemption".to_owned(),
            Some(0) => "all without a preemption; INCOMPLETE, a sample of those with 1".to_owned(),
            Some(bound) => format!("all with at most {}", plural(bound as u64, "preemption")),
        };
        let except = if self.lacks_error_paths {
            ", outside error paths"
        } else {
            ""
        };
        let stalls = match timers.stall_ns_max {
            0 => "no stalls".to_owned(),
            ns => format!(
                "stalls until a timer of at most {:?}",
                Duration::from_nanos(ns)
            ),
        };
        let mut lines = vec![
            format!(
                "schedules: {exhausted}{except}; {} at random, with {SEED}={seed}; one for each recovery",
                self.random
            ),
            format!(
                "switch points: {}; spurious wake-ups; {stalls}",
                launcher.switch_points()
            ),
        ];
        lines.extend(self.has_cut_linger.then(|| "a worker was still active at the end; to test more of its rounds, sleep in the workload".to_owned()));
        let idle = self.threads.iter().skip(1).filter(|it| !it.has_used_disk);
        let idle = Vec::from_iter(idle.map(|it| &*it.name));
        lines.extend(
            (!idle.is_empty())
                .then(|| format!("no file call in any schedule: {}", idle.join(", "))),
        );
        lines.extend(
            self.caught_panic
                .iter()
                .map(|it| format!("the store caught a panic: {}", safe_for_logs(it))),
        );
        lines
    }
}
