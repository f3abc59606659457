//! A thread pool that delivers results in input order, so that `--jobs` does not change a report.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;

use afterimage_disk::parallel::{ThreadRefused, spawn_workers};

/// Calls `work(n)` for each `n` in `0..total` on `jobs` threads. Calls `take(n, result)` on the
/// calling thread, in the order of `n` and without gaps.
///
/// Once `keep_going` returns false, nothing new is started. Work under way is finished, and its
/// results are taken. If `take` breaks, all later results are dropped, and its value is returned.
pub fn in_order<T: Send, B>(
    jobs: usize,
    total: u64,
    keep_going: impl Fn() -> bool + Sync,
    work: impl Fn(u64) -> T + Sync,
    mut take: impl FnMut(u64, T) -> ControlFlow<B>,
) -> Option<B> {
    let stop = AtomicBool::new(false);
    let next = Mutex::new(0_u64);
    // Check and increment under one lock, so that every claimed number is run.
    let claim = || {
        let mut next = next.lock().unwrap_or_else(PoisonError::into_inner);
        let number = *next;
        let may_start = number < total && !stop.load(Ordering::Relaxed) && keep_going();
        may_start.then(|| {
            *next += 1;
            number
        })
    };
    thread::scope(|scope| {
        // The channel is bounded: if a pager holds up the output, the work waits too.
        let (sender, receiver) = mpsc::sync_channel(2 * jobs);
        let (claim, work, stop) = (&claim, &work, &stop);
        spawn_workers(scope, jobs, move || {
            let _guard = StopOnPanic(stop);
            while let Some(number) = claim() {
                // The results before a refusal are still taken.
                let result = ThreadRefused::caught(|| work(number));
                // The receiver is gone if `take` broke. The result is not needed then.
                if sender.send((number, result)).is_err() {
                    return;
                }
            }
        });
        let mut pending = BTreeMap::new();
        let mut next_to_take = 0;
        for (number, result) in receiver {
            pending.insert(number, result);
            while let Some(result) = pending.remove(&next_to_take) {
                let result = result.unwrap_or_else(|refused| refused.raise());
                if let ControlFlow::Break(value) = take(next_to_take, result) {
                    stop.store(true, Ordering::Relaxed);
                    return Some(value);
                }
                next_to_take += 1;
            }
        }
        None
    })
}

/// Stops the other threads if one panics. Otherwise they might run for an hour before the panic is
/// reported.
struct StopOnPanic<'a>(&'a AtomicBool);

impl Drop for StopOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU64;

    fn taken(jobs: usize, total: u64, break_at: u64) -> Vec<u64> {
        let mut taken = Vec::new();
        in_order(
            jobs,
            total,
            || true,
            // Uneven work, so that threads overtake each other.
            |number| (0..(number * 7919) % 5000).fold(number, |a, _| std::hint::black_box(a)),
            |number, result| {
                assert_eq!(number, result);
                taken.push(number);
                if number == break_at {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            },
        );
        taken
    }

    #[test]
    fn results_come_in_order_and_end_at_the_break_with_any_number_of_threads() {
        for jobs in [1, 2, 7] {
            assert_eq!(taken(jobs, 200, u64::MAX), (0..200).collect::<Vec<_>>());
            assert_eq!(taken(jobs, u64::MAX, 57), (0..=57).collect::<Vec<_>>());
            assert!(taken(jobs, 0, 0).is_empty());
        }
    }

    #[test]
    fn what_was_started_is_taken_when_no_more_is_wanted() {
        let started = AtomicU64::new(0);
        let mut taken = 0;
        in_order(
            4,
            u64::MAX,
            || started.load(Ordering::SeqCst) < 100,
            |number| {
                started.fetch_add(1, Ordering::SeqCst);
                number
            },
            |number, _| {
                assert_eq!(number, taken);
                taken += 1;
                ControlFlow::<()>::Continue(())
            },
        );
        assert_eq!(taken, started.into_inner());
        assert!(taken >= 100, "{taken}");
    }

    #[test]
    #[should_panic(expected = "a scoped thread panicked")]
    fn a_panic_ends_the_work() {
        in_order(
            2,
            u64::MAX,
            || true,
            |number| assert!(number != 10, "planted"),
            |_, ()| ControlFlow::<()>::Continue(()),
        );
    }
}
