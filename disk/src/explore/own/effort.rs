//! Counts what an exploration has cost, and tells the user that a long one is alive. The cost is estimated
//! from what the store does, and not measured, so that a limit on it gives the same result everywhere.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use super::REPLAY;
use super::replay::Replay;
use super::under_test::lock;
use crate::lines::safe_for_logs;
use crate::numbers::plural;

const INTERVAL: Duration = Duration::from_secs(10);
/// An exploration that ends sooner than this prints only its report.
const QUIET: Duration = Duration::from_secs(1);
/// What each stage of shrinking and explaining a failure may cost.
const STAGE_US: u64 = 4_000_000;

pub(super) struct Effort {
    test: String,
    began: Instant,
    /// The number of runs so far, and when the next line is due.
    state: Mutex<(u64, Duration)>,
    spent_us: AtomicU64,
    /// What had been spent when the first failure was found.
    failed_at_us: OnceLock<u64>,
    unprinted_failure: Mutex<Option<String>>,
    time_limit: OnceLock<TimeLimit>,
    /// What the store's processes and the simulation of their disks have really used.
    cpu_ms: AtomicU64,
    has_run_out_of_time: AtomicBool,
}

/// The estimate misses what a store computes between its calls, so a search is bounded by time too.
#[derive(Clone, Copy)]
pub(super) enum TimeLimit {
    Real(Duration),
    /// A busy machine does not reach it sooner.
    Cpu(Duration),
}

pub(super) struct Limit<'a> {
    effort: &'a Effort,
    until_us: u64,
}

impl Limit<'_> {
    pub fn is_reached(&self) -> bool {
        self.effort.spent_us() > self.until_us || self.effort.is_report_overdue()
    }
}

/// The harness would keep the output of `eprintln!` until the test ends. A closed stream must not fail
/// the test.
fn print_now(line: Option<String>) {
    let _ = line.map(|it| io::stderr().write_all(it.as_bytes()));
}

impl Effort {
    #[allow(
        clippy::disallowed_methods,
        reason = "a result that depends on it says so"
    )]
    pub fn new() -> Self {
        Effort {
            // The test harness names each thread after its test.
            test: std::thread::current().name().unwrap_or("main").to_owned(),
            began: Instant::now(),
            state: Mutex::new((0, INTERVAL)),
            spent_us: AtomicU64::new(0),
            failed_at_us: OnceLock::new(),
            unprinted_failure: Mutex::default(),
            time_limit: OnceLock::new(),
            cpu_ms: AtomicU64::new(0),
            has_run_out_of_time: AtomicBool::new(false),
        }
    }

    /// For a further search after the first failure, which has been announced. It shares the time limit.
    pub fn after_failure(&self) -> Self {
        Effort {
            began: self.began,
            state: Mutex::new(*lock(&self.state)),
            time_limit: self.time_limit.clone(),
            cpu_ms: AtomicU64::new(self.cpu_ms.load(Relaxed)),
            failed_at_us: OnceLock::from(0),
            ..Effort::new()
        }
    }

    pub fn limit_time(&self, limit: TimeLimit) {
        self.time_limit.get_or_init(|| limit);
    }

    pub fn count_cpu_time(&self, ms: u64) {
        self.cpu_ms.fetch_add(ms, Relaxed);
    }

    /// Whether this many times the limit have passed.
    fn has_used_time(&self, limits: u32) -> bool {
        match self.time_limit.get() {
            None => false,
            Some(TimeLimit::Real(limit)) => self.began.elapsed() / limits >= *limit,
            Some(TimeLimit::Cpu(limit)) => {
                Duration::from_millis(self.cpu_ms.load(Relaxed)) / limits >= *limit
            }
        }
    }

    /// Whether a search that has work left must end. The result then says so.
    pub fn must_stop_for_time(&self) -> bool {
        let must_stop = !self.has_failed() && self.has_used_time(1);
        self.has_run_out_of_time.fetch_or(must_stop, Relaxed);
        must_stop
    }

    pub fn has_run_out_of_time(&self) -> bool {
        self.has_run_out_of_time.load(Relaxed)
    }

    /// A failure that was found at the end of the time still gets as long again for its report.
    fn is_report_overdue(&self) -> bool {
        self.has_used_time(2)
    }

    /// Prints a line that the user must see even if the test passes.
    pub fn tell(&self, line: &str) {
        print_now(Some(format!("{}: {line}\n", self.test)));
    }

    pub fn count_run(&self, cost_us: u64) {
        self.charge(cost_us);
        let elapsed = self.began.elapsed();
        print_now(self.failure_at(elapsed));
        print_now(self.line_at(elapsed));
    }

    pub fn charge(&self, cost_us: u64) {
        self.spent_us.fetch_add(cost_us, Relaxed);
    }

    pub fn spent_us(&self) -> u64 {
        self.spent_us.load(Relaxed)
    }

    /// How many average runs one stage can afford.
    pub fn runs_per_stage(&self) -> u64 {
        let runs = lock(&self.state).0;
        STAGE_US * runs / self.spent_us().max(1)
    }

    pub fn limit_stage(&self) -> Limit<'_> {
        Limit {
            effort: self,
            until_us: self.spent_us() + STAGE_US,
        }
    }

    /// Whether the search for a simpler failure than the first one must end.
    pub fn has_searched_enough(&self) -> bool {
        (self.failed_at_us.get())
            .is_some_and(|at_us| self.spent_us() > at_us + STAGE_US || self.is_report_overdue())
    }

    pub fn has_failed(&self) -> bool {
        self.failed_at_us.get().is_some()
    }

    /// Prints the first failure, so that a test which is ended while it shrinks has still shown it.
    pub fn announce(&self, replay: &Replay) {
        if self.failed_at_us.set(self.spent_us()).is_ok()
            && let Some(what) = &replay.violation
        {
            let (test, key) = (&self.test, &replay.key);
            let what = safe_for_logs(what.lines().next().unwrap_or_default());
            *lock(&self.unprinted_failure) = Some(format!(
                "{test}: found a failure, with {REPLAY}='{key}': {what}\n"
            ));
            print_now(self.failure_at(self.began.elapsed()));
        }
    }

    fn failure_at(&self, elapsed: Duration) -> Option<String> {
        lock(&self.unprinted_failure).take_if(|_| elapsed >= QUIET)
    }

    fn line_at(&self, elapsed: Duration) -> Option<String> {
        let (runs, due) = &mut *lock(&self.state);
        *runs += 1;
        if elapsed < *due {
            return None;
        }
        *due = elapsed + INTERVAL.max(elapsed / 4);
        let (runs, seconds) = (plural(*runs, "run"), elapsed.as_secs());
        let test = &self.test;
        let doing = if self.has_failed() {
            "shrinking"
        } else {
            "exploring"
        };
        Some(format!(
            "{test}: {doing}, {runs} of the store in {seconds} s\n"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_failure_is_printed_once_and_limits_the_search() {
        let mut effort = Effort::new();
        // So that no real time passes.
        effort.began += Duration::from_hours(24);
        effort.charge(10 * STAGE_US);
        for key in ["4:none", "5:none"] {
            effort.announce(&Replay {
                stages: Vec::new(),
                trace: String::new(),
                key: key.into(),
                violation: Some("lost".into()),
            });
        }
        let [None, Some(line), None] =
            [0, 1, 2].map(|at| effort.failure_at(Duration::from_secs(at)))
        else {
            panic!("it is not printed once, after a second");
        };
        assert!(line.ends_with("AFTERIMAGE_REPLAY='4:none': lost\n"));
        assert!(!effort.has_searched_enough());
        effort.charge(STAGE_US + 1);
        assert!(effort.has_searched_enough());
    }

    #[test]
    fn a_limit_on_cpu_time_ignores_real_time() {
        let effort = Effort::new();
        effort.limit_time(TimeLimit::Cpu(Duration::from_millis(1)));
        assert!(!effort.must_stop_for_time() && !effort.has_run_out_of_time());
        effort.count_cpu_time(1);
        assert!(effort.must_stop_for_time() && effort.has_run_out_of_time());
        assert!(!effort.limit_stage().is_reached());
        effort.count_cpu_time(1);
        assert!(effort.limit_stage().is_reached());
        assert!(effort.after_failure().has_searched_enough());
    }

    #[test]
    fn a_line_comes_only_after_a_while_and_then_ever_more_rarely() {
        let log = Effort::new();
        let lines = [1, 10, 19, 100, 124, 125].map(|at| log.line_at(Duration::from_secs(at)));
        let printed = lines.each_ref().map(Option::is_some);
        assert_eq!(printed, [false, true, false, true, false, true]);
        let line = lines[1].as_ref().unwrap();
        assert!(line.ends_with("rarely: exploring, 2 runs of the store in 10 s\n"));
    }
}
