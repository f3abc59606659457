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
    /// `None` if no recovery has started a thread.
    pub recovery_repeats: Option<u64>,
    has_cut_linger: bool,
    long_timer_ns: Option<u64>,
    threads: Vec<ThreadReport>,
    caught_panic: Option<String>,
}

impl Summary {
    pub fn add(&mut self, trial: &Trial, launched: &Launched) {
        self.schedules += 1;
        self.random += u64::from(matches!(trial.schedule, Schedule::Seed(_)));
        self.has_cut_linger |= launched.has_cut_linger;
        self.long_timer_ns = self.long_timer_ns.max(launched.long_timer_ns);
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
        let exhausted = match frontier.exhausted() {
            _ if self.threads.len() < 2 => "the workload starts no thread".to_owned(),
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
                "schedules: {exhausted}{except}; {} at random, with {SEED}={seed}",
                self.random
            ),
            format!(
                "switch points: {}; spurious wake-ups; {stalls}",
                launcher.switch_points()
            ),
        ];
        if let Some(repeats) = self.recovery_repeats {
            lines.push(format!(
                "schedules after a restart: only random ones, 1 for each crash and {repeats} more"
            ));
        }
        if let Some(timer) = self.long_timer_ns.map(Duration::from_nanos) {
            lines.push(format!(
                "not tried: a worker's timer of {timer:.0?} while others run (see `stall_max`)"
            ));
        }
        if self.has_cut_linger {
            let text = "a worker was still active at the end; for more of its rounds, sleep in the workload";
            lines.push(text.to_owned());
        }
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
