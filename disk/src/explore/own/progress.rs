//! Tells the user that a long exploration is alive.

use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::numbers::plural;

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct ProgressLog {
    test: String,
    began: Instant,
    /// The number of runs so far, and when the next line is due.
    state: Mutex<(u64, Duration)>,
}

impl ProgressLog {
    #[allow(clippy::disallowed_methods, reason = "no result depends on it")]
    pub fn new() -> Self {
        ProgressLog {
            // The test harness names each thread after its test.
            test: std::thread::current().name().unwrap_or("main").to_owned(),
            began: Instant::now(),
            state: Mutex::new((0, INTERVAL)),
        }
    }

    pub fn count_run(&self) {
        if let Some(line) = self.line_at(self.began.elapsed()) {
            // The harness would keep the output of `eprintln!` until the test ends. A closed stream
            // must not fail the test.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }

    fn line_at(&self, elapsed: Duration) -> Option<String> {
        let (runs, due) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *runs += 1;
        if elapsed < *due {
            return None;
        }
        *due = elapsed + INTERVAL.max(elapsed / 4);
        let (runs, seconds) = (plural(*runs, "run"), elapsed.as_secs());
        let test = &self.test;
        Some(format!(
            "{test}: exploring, {runs} of the store in {seconds} s\n"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_comes_only_after_a_while_and_then_ever_more_rarely() {
        let log = ProgressLog::new();
        let lines = [1, 10, 19, 100, 124, 125].map(|at| log.line_at(Duration::from_secs(at)));
        let printed = lines.each_ref().map(Option::is_some);
        assert_eq!(printed, [false, true, false, true, false, true]);
        let line = lines[1].as_ref().unwrap();
        assert!(line.ends_with("rarely: exploring, 2 runs of the store in 10 s\n"));
    }
}
