//! What a pass says about its schedules: which were exhausted, and what they could not show.

use std::collections::BTreeSet;
use std::time::Duration;

use super::SEED;
use super::frontier::{Frontier, Trial};
use crate::explore::own::downtime::{self, Downtimes};
use crate::explore::own::launcher::{Launched, Launcher, Timers};
use crate::explore::own::schedule::Schedule;
use crate::lines::safe_for_logs;
use crate::numbers::plural;

/// What the threads of all runs of one closure have done. It does not depend on the order of the runs.
#[derive(Default)]
pub(super) struct ThreadNotes {
    /// Each thread's name, and whether it has made a file call.
    threads: Vec<(String, bool)>,
    has_cut_linger: bool,
    long_timer_ns: Option<u64>,
    blocked: BTreeSet<String>,
    pub has_read_date: bool,
}

impl ThreadNotes {
    pub fn add(&mut self, launched: &Launched) {
        self.has_cut_linger |= launched.has_cut_linger;
        self.has_read_date |= launched.has_read_date;
        self.long_timer_ns = self.long_timer_ns.max(launched.long_timer_ns);
        self.blocked.extend(launched.blocked.iter().cloned());
        let count = self.threads.len().max(launched.threads.len());
        self.threads.resize_with(count, Default::default);
        for ((name, has_used_disk), thread) in self.threads.iter_mut().zip(&launched.threads) {
            *has_used_disk |= thread.has_used_disk;
            if thread.name > *name {
                name.clone_from(&thread.name);
            }
        }
    }

    pub fn count(&self) -> usize {
        self.threads.len()
    }

    pub fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    fn lines(&self, closure: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(timer) = self.long_timer_ns.map(Duration::from_nanos) {
            lines.push(format!(
                "not tried: a worker's timer of {timer:.0?} while others run (see `stall_max`)"
            ));
        }
        if self.has_cut_linger {
            lines.push(format!(
                "a worker was still active at the end; for more of its rounds, sleep in the {closure}"
            ));
        }
        if self.has_blocked() {
            lines.push(format!(
                "waiting at the end for a lock or for room in a channel, without a proven deadlock: {}",
                Vec::from_iter(self.blocked.iter().map(String::as_str)).join(", ")
            ));
        }
        let idle = self
            .threads
            .iter()
            .skip(1)
            .filter(|(_, has_used_disk)| !has_used_disk);
        let idle = Vec::from_iter(idle.map(|(name, _)| name.as_str()));
        if !idle.is_empty() {
            lines.push(format!("no file call in any schedule: {}", idle.join(", ")));
        }
        lines
    }
}

#[derive(Default)]
pub(super) struct Summary {
    pub schedules: u64,
    random: u64,
    /// The schedules were enumerated without the faults that they then got.
    pub lacks_error_paths: bool,
    workloads: ThreadNotes,
    caught_panic: Option<String>,
}

/// What a pass says about the recoveries. `repeats`: how many had a further schedule.
pub(super) fn restart_lines(
    recoveries: &ThreadNotes,
    closure: &str,
    repeats: u64,
    downtimes: &Downtimes,
) -> Vec<String> {
    let mut lines = Vec::new();
    if recoveries.count() > 1 {
        lines.push(format!(
            "schedules after a restart: only random ones, 1 for each crash and {repeats} more"
        ));
    }
    if recoveries.has_read_date {
        let [min, max] = downtimes.bounds().map(downtime::in_words);
        lines.push(if min == max {
            format!("downtime before a restart: {min}")
        } else {
            format!("downtime before a restart: samples from {min} to {max}")
        });
    }
    let of_threads = recoveries.lines(closure).into_iter();
    lines.extend(of_threads.map(|line| format!("after a restart, {line}")));
    lines
}

impl Summary {
    pub fn add(&mut self, trial: &Trial, launched: &Launched) {
        self.schedules += 1;
        self.random += u64::from(matches!(trial.schedule, Schedule::Seed(_)));
        self.workloads.add(launched);
        if self.caught_panic.is_none() && trial.faults.is_empty() {
            self.caught_panic.clone_from(&launched.caught_panic);
        }
    }

    pub fn has_blocked(&self) -> bool {
        self.workloads.has_blocked()
    }

    pub fn threads(&self) -> u32 {
        self.workloads.count() as u32
    }

    pub fn lines(
        &self,
        frontier: &Frontier,
        launcher: &dyn Launcher,
        timers: Timers,
        seed: u64,
    ) -> Vec<String> {
        let exhausted = match frontier.exhausted() {
            _ if self.threads() < 2 => "the workload starts no thread".to_owned(),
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
                "switch points: {}; spurious wake-ups of futexes; {stalls}",
                launcher.switch_points()
            ),
        ];
        lines.extend(self.workloads.lines("workload"));
        lines.extend(
            self.caught_panic
                .iter()
                .map(|it| format!("the store caught a panic: {}", safe_for_logs(it))),
        );
        lines
    }
}
