//! Threads that outlive their closure.

use std::sync::{Arc, Barrier, Mutex, RwLock, mpsc};
use std::time::Duration;
use std::{fs, thread};

use afterimage_disk::explore::{Explore, ExploredSchedules};
use afterimage_libc::mount;

use super::{assert_finds, assert_says, explore_after};
use crate::stores::{put, require};

/// Two workers each take one lock, meet, and then take the other's. Further workers are idle or tick.
fn start_crossed<L: Send + Sync + 'static>(locks: [L; 2], hold: fn(&L, &dyn Fn())) {
    let shared = Arc::new((locks, Barrier::new(2)));
    for own in 0..2 {
        let shared = shared.clone();
        thread::spawn(move || {
            let (locks, barrier) = &*shared;
            hold(&locks[own], &|| {
                barrier.wait();
                hold(&locks[1 - own], &|| ());
            });
        });
    }
    thread::spawn(thread::park);
    thread::spawn(|| (0..u64::MAX).for_each(|_| thread::sleep(Duration::from_secs(100))));
}

fn start_crossed_mutexes() {
    start_crossed([(); 2].map(Mutex::new), |lock, work| {
        let _guard = lock.lock();
        work();
    });
}

fn with_recovery_that(start: impl Fn() + Sync) -> ExploredSchedules {
    let mount = mount("/sim");
    mount.schedule_threads(Explore::new()).schedules(1).run(
        |_, acks| put(1, acks),
        |_, acked| require(acked).map(|()| start()),
    )
}

#[test]
fn a_deadlock_is_found_although_nobody_waits_for_its_threads() {
    let explored = explore_after(1, start_crossed_mutexes);
    let holders = ["mutex that thread 2 holds", "mutex that thread 3 holds"];
    assert_finds(&explored, &["deadlock", holders[0], holders[1]]);
    let what = explored.explored.failure.unwrap().what;
    assert!(!what.contains("thread 4"), "{what}");
    assert_finds(&with_recovery_that(start_crossed_mutexes), &holders);
}

#[test]
fn a_deadlock_of_other_locks_is_found_too() {
    let read_write = explore_after(1, || {
        start_crossed([(); 2].map(RwLock::new), |lock, work| {
            // The first lock is free, so each thread reads its own and would write the other.
            let first = lock.try_write().map(drop).map(|()| lock.read());
            let _second = first.is_err().then(|| lock.write());
            work();
        });
    });
    assert_finds(&read_write, &["read-write lock that thread 3 holds"]);
    let of_c = explore_after(1, || {
        let new = |()| Box::into_raw(Box::new(libc::PTHREAD_MUTEX_INITIALIZER)) as usize;
        start_crossed([(); 2].map(new), |lock, work| {
            // SAFETY: it is initialised, and never freed.
            unsafe { libc::pthread_mutex_lock(*lock as _) };
            work();
        });
    });
    assert_finds(&of_c, &["deadlock", "mutex that thread 3 holds"]);
    let joined = explore_after(1, || {
        thread::spawn(|| {
            static LOCK: Mutex<()> = Mutex::new(());
            let _guard = LOCK.lock();
            thread::spawn(|| drop(LOCK.lock())).join()
        });
    });
    assert_finds(&joined, &["deadlock", "waits for the end of thread 3"]);
}

#[test]
fn idle_pools_are_no_deadlock() {
    let start_pool = || {
        let (jobs, queue) = mpsc::channel::<()>();
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..2 {
            let queue = queue.clone();
            thread::spawn(move || while queue.lock().unwrap().recv().is_ok() {});
        }
        jobs.send(()).unwrap();
        std::mem::forget(jobs);
    };
    for pools in 1..=2 {
        let explored = explore_after(8, || (0..pools).for_each(|_| start_pool()));
        explored.assert();
        assert!(!explored.to_string().contains("deadlock"), "{explored}");
    }
}

#[test]
fn a_deadlock_without_proof_makes_the_search_incomplete() {
    let waits_for_a_reply_under_a_lock = explore_after(2, || {
        static LOCK: Mutex<()> = Mutex::new(());
        let (reply, replies) = mpsc::channel();
        thread::spawn(move || {
            let _guard = LOCK.lock();
            thread::spawn(move || reply.send(LOCK.lock().is_ok()));
            replies.recv()
        });
    });
    let fills_both_channels = explore_after(2, || {
        let [(ask, questions), (answer, answers)] = [(); 2].map(|()| mpsc::sync_channel(0));
        for (outgoing, incoming) in [(ask, answers), (answer, questions)] {
            thread::spawn(move || outgoing.send(()).map(|()| incoming.recv()));
        }
    });
    for (explored, threads) in [
        (waits_for_a_reply_under_a_lock, "deadlock: thread 3"),
        (fills_both_channels, "deadlock: thread 2, thread 3"),
    ] {
        assert_says(&explored, &["INCOMPLETE, not tried: whether", threads]);
    }
}

#[test]
fn the_timers_of_a_recovery_fire_or_its_worker_is_named() {
    let cleaning_after = |delay| {
        with_recovery_that(|| {
            thread::spawn(move || {
                thread::sleep(delay);
                fs::remove_file("/sim/log")
            });
        })
    };
    assert_finds(&cleaning_after(Duration::from_secs(30)), &["1 is lost"]);
    assert_says(
        &cleaning_after(Duration::from_hours(1)),
        &["after a restart, no file call in any schedule: thread 2"],
    );
}

/// Waits under the name that `parking_lot` uses, whose futex does not show who holds the lock.
struct RawMutex;

impl RawMutex {
    #[inline(never)]
    fn lock_slow() {
        loop {
            thread::park();
        }
    }
}

#[test]
fn an_idle_sibling_does_not_excuse_a_lock_whose_holder_is_unknown() {
    let explored = explore_after(1, || {
        let (jobs, queue) = mpsc::channel::<()>();
        for queue in [None, None, Some(queue)] {
            thread::spawn(move || match queue {
                Some(queue) => queue.recv().unwrap(),
                None => RawMutex::lock_slow(),
            });
        }
        std::mem::forget(jobs);
    });
    let threads = "deadlock: thread 2, thread 3";
    assert_says(&explored, &["INCOMPLETE, not tried: whether", threads]);
}
