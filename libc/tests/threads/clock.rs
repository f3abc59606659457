//! The simulated time, within a process and between two.

use std::time::{Duration, Instant, SystemTime};
use std::{env, fs, thread};

use afterimage_disk::explore::{Explore, ExploredSchedules};
use afterimage_libc::{ExploreThreads, mount};

use super::reports::printed_with;
use super::{assert_finds, assert_says, explore_after};
use crate::stores::{put, require};

const MINUTE: Duration = Duration::from_secs(60);

/// The check fails if `is_fatal` holds for the time since the acknowledgement. The workload goes on for
/// long after that.
fn restarting(
    configure: impl Fn(ExploreThreads<'_>) -> ExploreThreads<'_>,
    is_fatal: fn(Duration) -> bool,
) -> ExploredSchedules {
    configure(mount("/sim").schedule_threads(Explore::new())).run(
        |_, acks| {
            crate::stores::open_log()?;
            acks.ack(SystemTime::now());
            thread::sleep(5 * MINUTE);
            Ok(())
        },
        |_, acked| match acked {
            [then] if is_fatal(then.elapsed()?) => Err("a bad time".into()),
            [_] => Ok(fs::metadata("/sim/log").map(drop)?),
            _ => require(&[]),
        },
    )
}

#[test]
fn a_restart_may_be_quick_or_slow_and_its_key_replays() {
    let quick = restarting(|it| it, |time| time < Duration::from_millis(10));
    if env::var_os("IS_CHILD").is_some() {
        return print!("{quick}");
    }
    let shown = "after a downtime of 0 seconds";
    assert_finds(&quick, &[shown, "@0s", "down for 0 seconds"]);
    let printed = printed_with(
        "AFTERIMAGE_REPLAY",
        &quick.explored.failure.unwrap().crashes,
    );
    assert!(
        printed.contains("a bad time") && printed.contains(shown),
        "{printed}"
    );
    let is_late = |time| time > Duration::from_hours(48);
    for slow in [
        restarting(|it| it, is_late),
        restarting(|it| it.schedules(1), is_late),
    ] {
        assert_finds(&slow, &["after a downtime of 3 days", "`downtime`"]);
    }
}

#[test]
fn the_downtime_can_be_bounded() {
    let explored = restarting(
        |it| it.downtime(MINUTE..=10 * MINUTE),
        |time| !(MINUTE..11 * MINUTE).contains(&time),
    );
    assert_says(&explored, &["samples from 1 minute to 10 minutes"]);
}

#[test]
fn the_clock_does_not_run_away_from_a_busy_thread() {
    let mount = mount("/sim");
    let explored = mount
        .schedule_threads(Explore::new().depth(1))
        .schedules(1)
        .run(
            |_, acks| {
                let began = Instant::now();
                (0..10_000).for_each(|_| _ = Instant::now());
                (0..1000).for_each(|_| thread::yield_now());
                assert!(began.elapsed() < Duration::from_millis(50));
                put(1, acks)
            },
            |_, acked| require(acked),
        );
    explored.assert();
}

#[test]
fn a_loop_that_yields_reaches_its_deadline() {
    let explored = explore_after(1, || {
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(300) {
            thread::yield_now();
        }
    });
    explored.assert();
}
