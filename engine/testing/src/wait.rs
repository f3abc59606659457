//! Waits for another thread with a deadline, so that a test fails instead of hanging.

use std::time::{Duration, Instant};

/// Polls `condition` until it holds. Panics after a minute; `what` describes the condition.
#[track_caller]
#[allow(clippy::disallowed_methods, reason = "the deadline is in real time")]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_mins(1);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::yield_now();
    }
}
