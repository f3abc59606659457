//! The real time that shrinking takes: its limit, and what the user sees meanwhile.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "no run sees this clock"
)]

use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use afterimage_disk::lines::safe_for_logs;

use super::FailedSeed;

const LINE_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Progress {
    began: Instant,
    limit: Option<Duration>,
    is_shown: bool,
    next_line: Duration,
    runs: u32,
}

impl Progress {
    pub fn begin(failure: &FailedSeed, limit: Option<Duration>, is_shown: bool) -> Self {
        let progress = Progress {
            began: Instant::now(),
            limit,
            is_shown,
            next_line: Duration::ZERO,
            runs: 0,
        };
        let FailedSeed {
            seed,
            message,
            replay,
            ..
        } = failure;
        progress.show(&format!(
            "seed {seed} failed: {message}\nreplay without shrinking: {replay}"
        ));
        progress
    }

    pub fn is_out_of_time(&self) -> bool {
        self.limit
            .is_some_and(|limit| self.began.elapsed() >= limit)
    }

    pub fn before_run(&mut self, faults: usize) {
        let (elapsed, runs) = (self.began.elapsed(), self.runs);
        if elapsed >= self.next_line {
            self.next_line = elapsed + LINE_EVERY;
            let limit = self.limit.map(|limit| format!(" of {limit:?}"));
            self.show(&format!(
                "shrinking: {faults} faults and steps left after {runs} runs, {}s{}",
                elapsed.as_secs(),
                limit.unwrap_or_default()
            ));
        }
        self.runs += 1;
    }

    fn show(&self, text: &str) {
        if self.is_shown {
            let test = thread::current();
            let name = test.name().unwrap_or("the test");
            print_now(&format!("{name}: {}\n", safe_for_logs(text)));
        }
    }
}

/// Not `eprint!`, which the harness holds back until the test ends, and hides if it passes.
fn print_now(text: &str) {
    io::stderr()
        .write_all(text.as_bytes())
        .expect("write to standard error");
}
