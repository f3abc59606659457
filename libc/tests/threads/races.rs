//! Small races, which the default options must find.

use std::fs::{self, File};
use std::io::Write;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use afterimage_disk::explore::{Acks, Explore, Outcome};

use super::{assert_finds, assert_says, both, by_default, explore_with, line};
use crate::stores::{group_commit, open_log, put};

#[test]
fn a_reader_meets_a_compaction_within_a_few_schedules() {
    let explored = by_default(|| {
        fs::write("/sim/old", "").unwrap();
        let current = Mutex::new("/sim/old");
        let read = || {
            let name = *current.lock().unwrap();
            fs::read(name).unwrap();
        };
        both(read, || {
            fs::write("/sim/new", "").unwrap();
            fs::remove_file(std::mem::replace(&mut *current.lock().unwrap(), "/sim/new")).unwrap();
        });
    });
    assert_finds(
        &explored,
        &[
            "old  not found by thread 1",
            "gives way to thread 2",
            "look for a race",
        ],
    );
    assert!(
        !by_default(|| fs::write("/sim/new", "").map(|()| panic!()).unwrap())
            .to_string()
            .contains("not found")
    );
    assert!(explored.schedules < 20, "{}", explored.schedules);
}

#[test]
fn two_free_locks_in_either_order_are_tried_first() {
    let explored = by_default(|| {
        let locks = [Mutex::new(()), Mutex::new(())];
        let take = |first: usize| drop((locks[first].lock(), locks[1 - first].lock()));
        both(|| take(0), || take(1));
    });
    assert_finds(&explored, &["deadlock", "waits for a mutex"]);
    assert_eq!(explored.schedules, 2);
}

#[test]
fn two_free_c_mutexes_in_either_order_are_found() {
    let explored = by_default(|| {
        let locks =
            [(); 2].map(|()| Box::into_raw(Box::new(libc::PTHREAD_MUTEX_INITIALIZER)) as usize);
        // SAFETY: both are initialised, and never freed.
        let take = |first: usize| unsafe {
            for call in [libc::pthread_mutex_lock, libc::pthread_mutex_unlock] {
                assert_eq!(call(locks[first] as _) | call(locks[1 - first] as _), 0);
            }
        };
        both(|| take(0), || take(1));
    });
    assert_finds(&explored, &["deadlock", "a mutex that thread 2 holds"]);
}

#[test]
fn a_lost_update_is_found_and_its_fix_is_exhausted() {
    let with = |add: fn(&AtomicU64)| {
        by_default(move || {
            let count = AtomicU64::new(0);
            both(|| add(&count), || add(&count));
            assert_eq!(count.into_inner(), 2, "lost");
        })
    };
    let explored = with(|it| it.store(it.load(Relaxed) + 1, Relaxed));
    assert_finds(&explored, &["lost", &line("races", line!() - 1)]);
    let fixed = with(|it| _ = it.fetch_add(1, Relaxed));
    assert_says(
        &fixed,
        &[
            "schedules: all with at most",
            "atomics",
            "no file call in any schedule: thread 2",
        ],
    );
    assert!(!fixed.to_string().contains("INCOMPLETE"), "{fixed}");
}

#[test]
fn the_last_thread_is_preempted_for_the_first_one_too() {
    let explored = by_default(|| {
        let value = AtomicU64::new(0);
        thread::scope(|scope| {
            scope.spawn(|| assert_ne!(value.load(SeqCst), 1, "seen"));
            scope.spawn(|| (1..=2).for_each(|it| value.store(it, SeqCst)));
        });
    });
    assert_finds(&explored, &["seen"]);
}

#[test]
fn a_flag_that_is_set_without_its_mutex_loses_a_wake_up() {
    let explored = by_default(|| {
        let (mutex, changed, stops) = (Mutex::new(()), Condvar::new(), AtomicBool::new(false));
        let close = || (stops.store(true, SeqCst), changed.notify_all()).1;
        both(close, || {
            drop(changed.wait_while(mutex.lock().unwrap(), |()| !stops.load(SeqCst)));
        });
    });
    assert_finds(&explored, &["deadlock", "a condition variable"]);
}

#[test]
fn a_wait_that_is_not_repeated_is_woken_without_a_cause() {
    let explored = by_default(|| {
        let (is_done, changed) = (Mutex::new(false), Condvar::new());
        let wait = || {
            let guard = is_done.lock().unwrap();
            assert!(*guard || *changed.wait(guard).unwrap(), "too early");
        };
        both(wait, || {
            *is_done.lock().unwrap() = true;
            changed.notify_all();
        });
    });
    assert_finds(&explored, &["too early", "a spurious wake-up"]);
}

/// Without a fault, all schedules make the same file calls.
fn wakes_before_it_publishes_its_error(acks: &Acks<u8>) -> Outcome {
    let (file, has_failed, (wake, woken)) = (open_log()?, AtomicBool::new(false), mpsc::channel());
    let writer = || {
        if woken.recv().is_ok() && !has_failed.load(SeqCst) {
            acks.ack(1);
        }
    };
    both(writer, || {
        let result = (&file).write_all(&[1]).and_then(|()| file.sync_data());
        wake.send(()).unwrap();
        has_failed.store(result.is_err(), SeqCst);
    });
    Ok(())
}

#[test]
fn a_race_on_an_error_path_is_found() {
    let (faults, workload) = (
        Explore::new().io_faults(true),
        wakes_before_it_publishes_its_error,
    );
    assert_finds(&explore_with(faults, |it| it, workload), &["1 is lost"]);
    assert_finds(
        &explore_with(faults, |it| it.schedules(100), workload),
        &["1 is lost"],
    );
}

#[test]
fn a_worker_on_a_timer_runs_after_the_workload_or_is_named() {
    let workload = |acks: &Acks<u8>| {
        thread::Builder::new().name("cleaner".into()).spawn(|| {
            loop {
                thread::sleep(Duration::from_secs(5));
                File::create("/sim/log").unwrap();
            }
        })?;
        put(1, acks)
    };
    assert_finds(
        &explore_with(Explore::new(), |it| it, workload),
        &["1 is lost", "linger"],
    );
    let hasty = explore_with(
        Explore::new(),
        |it| it.linger(Duration::from_secs(4)).schedules(4),
        workload,
    );
    assert_says(
        &hasty,
        &[
            "no file call in any schedule: thread 2 \"cleaner\"",
            "timer of 5s",
        ],
    );
}

#[test]
fn a_budget_gives_the_same_with_any_jobs_and_names_what_it_left_out() {
    let [one, two] = [1, 2].map(|jobs| {
        let explore = Explore::new().io_faults(true).jobs(jobs);
        explore_with(
            explore,
            |it| it.effort(0.01),
            |acks| {
                (1..20)
                    .try_for_each(|key| put(key, acks))
                    .and_then(|()| crate::stores::flusher(false, acks))
            },
        )
    });
    assert_says(
        &one,
        &["lack of `effort`: some I/O faults", "INCOMPLETE, a sample"],
    );
    assert_eq!(one.to_string(), two.to_string());
}

#[test]
fn the_race_in_a_group_commit_needs_one_switch() {
    let explored = explore_with(Explore::new(), |it| it, |acks| group_commit(true, acks));
    assert_eq!(
        explored
            .explored
            .failure
            .unwrap()
            .crashes
            .matches('>')
            .count(),
        1
    );
}

#[test]
fn a_budget_that_suffices_checks_the_states_of_the_exhaustive_search() {
    let mount = afterimage_libc::mount("/sim");
    let all = mount.schedule_threads(Explore::new());
    let [budgeted, exhaustive] = [all, all.schedules(1)].map(|it| {
        let torn = |key, acks: &Acks<u8>| {
            Ok(fs::write("/sim/other", [key; 600])?).and_then(|()| put(key, acks))
        };
        let explored = it.run_with_recovery(
            |_, acks| torn(1, acks),
            |_, acked, acks| super::require(acked).and_then(|()| put(2, acks)),
        );
        explored.assert();
        (
            explored.explored.counts.distinct_images,
            explored.explored.not_covered,
        )
    });
    assert_eq!(budgeted, exhaustive);
}

#[test]
fn a_long_computation_can_finish_before_a_worker_begins() {
    let explored = by_default(|| {
        let (count, has_begun) = (AtomicU64::new(0), AtomicBool::new(false));
        let compute = || {
            while count.fetch_add(1, SeqCst) < 10_000 {}
            assert!(has_begun.load(SeqCst), "not begun");
        };
        both(compute, || has_begun.store(true, SeqCst));
    });
    assert_finds(&explored, &["not begun", "goes on"]);
}

#[test]
fn a_slow_call_outlasts_several_timers() {
    let explored = by_default(|| {
        let (sender, receiver) = mpsc::channel();
        let wait = || {
            assert!(
                (0..20).any(|_| receiver.recv_timeout(Duration::from_millis(10)).is_ok()),
                "given up"
            );
        };
        both(wait, || _ = sender.send(open_log().is_ok()));
    });
    assert_finds(&explored, &["given up", "holds it back"]);
}

#[test]
fn optimized_code_is_also_preempted_after_an_atomic() {
    let explored = by_default(|| {
        let words = [AtomicU64::new(0), AtomicU64::new(0)];
        // SAFETY: it is `words[0].fetch_add(1, Release); words[1].store(1, Release)`, as optimized.
        let write = || unsafe {
            std::arch::asm!("lock inc qword ptr [{0}]", "mov qword ptr [{0} + 8], 1", in(reg) words.as_ptr());
        };
        both(write, || {
            assert!(words[0].load(SeqCst) <= words[1].load(SeqCst), "between");
        });
    });
    assert_finds(&explored, &["between"]);
}

#[test]
fn a_wait_with_a_timeout_is_woken_without_a_cause() {
    // The timer is the only one, so it must not fire first.
    let explored = by_default(|| {
        let (lock, never) = (Mutex::new(()), Condvar::new());
        let wait = || {
            let (_guard, wait) = never
                .wait_timeout(lock.lock().unwrap(), Duration::from_secs(9))
                .unwrap();
            assert!(wait.timed_out(), "too early");
        };
        both(|| (), wait);
    });
    assert_finds(&explored, &["too early", "a spurious wake-up", ">wake"]);
}

#[test]
fn a_reader_is_held_back_while_a_job_passes_through_several_workers() {
    let explored = by_default(|| {
        let (version, rounds) = (AtomicU64::new(0), 6);
        let (request, requests) = mpsc::channel();
        let (answer, answers) = mpsc::channel();
        let version = &version;
        thread::scope(|scope| {
            // Each wait of this thread would give the reader its turn again.
            scope.spawn(move || {
                for () in requests {
                    version.fetch_add(1, SeqCst);
                    thread::yield_now();
                    answer.send(()).unwrap();
                }
            });
            scope.spawn(move || {
                for _ in 0..rounds {
                    request.send(()).unwrap();
                    answers.recv().unwrap();
                }
            });
            let pinned = version.load(SeqCst);
            assert!(version.load(SeqCst) < pinned + rounds, "collected");
        });
    });
    assert_finds(&explored, &["collected", "is held back"]);
    let key = explored.explored.failure.unwrap().crashes;
    assert_eq!(key.matches('>').count(), 1, "{key}");
}

#[test]
fn a_worker_keeps_up_with_its_client_while_a_reader_is_held_back() {
    let explored = by_default(|| {
        let (newest, flushes) = (&AtomicU64::new(0), &AtomicU64::new(0));
        let (request, requests) = mpsc::channel();
        thread::scope(|scope| {
            // A worker that lags joins all requests into one flush.
            scope.spawn(move || {
                let mut flushed = 0;
                for () in requests {
                    let version = newest.load(SeqCst);
                    flushes.fetch_add(u64::from(version > flushed), SeqCst);
                    flushed = version;
                }
            });
            scope.spawn(move || {
                for _ in 0..8 {
                    newest.fetch_add(1, SeqCst);
                    request.send(()).unwrap();
                }
            });
            let pinned = flushes.load(SeqCst);
            assert!(flushes.load(SeqCst) < pinned + 8, "collected");
        });
    });
    assert_finds(&explored, &["collected", "is held back"]);
}

#[test]
fn a_periodic_worker_that_counts_after_its_sync_is_found() {
    let workload = |acks: &Acks<u8>| {
        let shared = Arc::new((open_log()?, AtomicU64::new(0), AtomicU64::new(0)));
        let of_worker = shared.clone();
        thread::spawn(move || {
            let (log, written, synced) = &*of_worker;
            loop {
                thread::sleep(Duration::from_millis(250));
                if synced.load(SeqCst) < written.load(SeqCst) {
                    log.sync_data().unwrap();
                    synced.store(written.load(SeqCst), SeqCst);
                }
            }
        });
        let (log, written, synced) = &*shared;
        for key in 1..=2 {
            (&*log).write_all(&[key])?;
            written.fetch_add(1, SeqCst);
        }
        if synced.load(SeqCst) < 2 {
            log.sync_data()?;
        }
        acks.ack(2);
        Ok(())
    };
    assert_finds(
        &explore_with(Explore::new(), |it| it, workload),
        &["2 is lost"],
    );
}

#[test]
fn two_plain_restarts_come_before_most_single_crashes() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount
        .schedule_threads(Explore::new())
        .effort(0.05)
        .run_with_recovery(
            |_, acks| {
                (1..=30).try_for_each(|key| put(key, acks))?;
                Ok(File::create("/sim/closed")
                    .and_then(|_| open_log())
                    .map(drop)?)
            },
            |_, acked, acks| {
                // The mark of a clean close is never removed.
                if fs::exists("/sim/closed")? {
                    open_log()?.set_len(30)?;
                }
                super::require(acked).and_then(|()| put(40, acks))
            },
        );
    assert_finds(&explored, &["40 is lost"]);
    let checks = explored.explored.counts.recoveries;
    assert!(checks < 30, "{checks}");
}
