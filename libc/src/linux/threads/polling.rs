//! How much simulated time passes while a thread neither works nor waits.
//!
//! Such a thread may put time stamps on its data, and then the clock must not run away. Or it polls until
//! a deadline, which it must reach. Its calls look the same, so they are short at first and grow only
//! in a very long row: 100,000 calls take 0.1 s, a million take 41 s, and two million take hours.

const CALL_NS: u64 = 1000;
/// After this many calls, each is a little longer than the last.
const STEADY_CALLS: u64 = 100_000;
/// After this many, their length also doubles at each `STEADY_CALLS`, up to a limit.
const GROWING_CALLS: u64 = 1_000_000;
const DOUBLINGS_MAX: u64 = 16;
/// A yield counts as this many calls, so that a loop of yields reaches a late deadline within the limit
/// on steps.
pub(super) const CALLS_PER_YIELD: u64 = 16;
const SLICE_NS: u64 = 20_000;

/// The length of the `nth` call in a row.
pub(super) fn call_ns(nth: u64) -> u64 {
    let doublings = (nth.saturating_sub(GROWING_CALLS) / STEADY_CALLS).min(DOUBLINGS_MAX);
    (CALL_NS + nth.saturating_sub(STEADY_CALLS) / 10) << doublings
}

/// The length of the `nth` time slice in a row. A thread without calls has no deadline of its own, so
/// its slices grow only in order to reach the timer of another thread.
pub(super) fn slice_ns(nth: u64, until_timer_ns: Option<u64>) -> u64 {
    SLICE_NS + (nth.pow(2) / 10).min(until_timer_ns.unwrap_or(0))
}
