//! Replay keys, and what counts as a failure.

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc;
use std::time::{Duration, SystemTime};
use std::{env, fs, panic, thread};

use afterimage_disk::explore::{Acks, Explore, Outcome};

use super::{assert_finds, assert_says, both, explore, explore_after, explore_with};
use crate::stores::{group_commit, open_log, put, require};

/// What the present test prints in a child process with this variable.
pub fn printed_with(name: &str, value: &str) -> String {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    String::from_utf8(
        command
            .envs([(name, value), ("IS_CHILD", "1")])
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[test]
fn a_key_that_does_not_fit_fails_and_a_seed_changes_the_schedules() {
    let explored = explore(8, |acks| group_commit(false, acks));
    if env::var_os("IS_CHILD").is_some() {
        return print!("{} {explored}", explored.explored.failure.is_some());
    }
    for (key, words) in [
        (
            "threads=2.1>3 end:none",
            "false the crashes in AFTERIMAGE_REPLAY pass",
        ),
        (
            "threads=2.1>9 end:none",
            "true the replay key does not fit this build: the thread switch 2.1>9",
        ),
        ("threads=2.1>3~0000 end:none", "take other steps"),
    ] {
        let printed = printed_with("AFTERIMAGE_REPLAY", key);
        assert!(printed.contains(words), "{printed}");
    }
    // A few schedules of so small a store can have the same file calls by chance.
    assert!((1..10).any(|seed| {
        let printed = printed_with("AFTERIMAGE_SEED", &seed.to_string());
        assert!(
            printed.contains(&format!("AFTERIMAGE_SEED={seed}")),
            "{printed}"
        );
        !printed.contains(&format!("{:016x}", explored.digest))
    }));
}

#[test]
fn a_stall_is_shown_and_can_be_turned_off() {
    let workload = |acks: &Acks<u8>| {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || sender.send(open_log().is_ok()));
        receiver.recv_timeout(Duration::from_millis(500))?;
        put(1, acks)
    };
    assert_finds(
        &explore_with(Explore::new(), |it| it, workload),
        &[": a stall of", "`stall_max`"],
    );
    let patient = explore_with(
        Explore::new(),
        |it| it.stall_max(Duration::ZERO).effort(0.1),
        workload,
    );
    assert_says(&patient, &["all with at most", "no stalls"]);
}

#[test]
fn a_workers_panic_passes_only_if_the_store_catches_it_for_good() {
    let on_worker = |work: fn()| explore_after(2, || drop(thread::spawn(work).join()));
    let caught = on_worker(|| drop(panic::catch_unwind(|| panic!("in a callback"))));
    assert_says(
        &caught,
        &["the store caught a panic: thread 2", "in a callback"],
    );
    let resumed = on_worker(|| both(|| panic!("in a scope"), || ()));
    assert_finds(&resumed, &["thread 2 panicked", "in a scope"]);
}

#[test]
fn the_clock_does_not_go_back_at_a_restart() {
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let work = |acks: &Acks<Duration>| {
        thread::sleep(Duration::from_hours(24));
        Ok(open_log().map(|_| acks.ack(now()))?)
    };
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run_with_recovery(
        |_, acks| work(acks),
        |_, acked, acks| {
            assert!(
                acked
                    .iter()
                    .all(|then| *then < now() && std::fs::exists("/sim/log").unwrap())
            );
            require(&[]).and_then(|()| work(acks))
        },
    );
    explored.assert();
}

#[test]
fn a_panic_may_be_caught_after_the_closure_has_returned() {
    let explored = explore_with(
        Explore::new(),
        |it| it.linger(Duration::ZERO).schedules(30),
        |acks| {
            put(1, acks)?;
            let (sender, receiver) = mpsc::channel::<()>();
            thread::spawn(|| panic::catch_unwind(move || panic!("{sender:?}")));
            receiver.recv().unwrap_err();
            Ok(())
        },
    );
    assert_says(&explored, &["caught a panic"]);
}

#[test]
fn a_lingering_worker_is_named_if_it_is_cut_off_or_fails() {
    let ticking = |rounds: u32| {
        explore_after(1, || {
            drop(thread::spawn(move || {
                (0..rounds).for_each(|_| thread::sleep(Duration::from_millis(100)));
                panic!("at last")
            }));
        })
    };
    assert_finds(&ticking(100), &["at last", "`linger`"]);
    assert_says(&ticking(1000), &["still active at the end"]);
}

#[test]
fn a_race_in_a_recovery_is_found_and_replayed() {
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run(
        |_, acks| put(1, acks),
        |_, acked| {
            let count = AtomicU64::new(0);
            let add = || count.store(count.load(SeqCst) + 1, SeqCst);
            both(add, add);
            assert!(acked.is_empty() || count.into_inner() == 2, "one is lost");
            require(acked)
        },
    );
    if env::var_os("IS_CHILD").is_some() {
        return print!("{explored}");
    }
    assert_finds(&explored, &["look for a race there", "threads=plain/"]);
    let printed = printed_with(
        "AFTERIMAGE_REPLAY",
        &explored.explored.failure.unwrap().crashes,
    );
    assert!(printed.contains("one is lost"), "{printed}");
}

#[test]
fn the_key_of_a_later_exploration_replays() {
    explore(2, |acks| put(1, acks)).assert();
    let explored = explore(16, |acks| group_commit(true, acks));
    if env::var_os("IS_CHILD").is_some() {
        return print!("replayed: {explored}");
    }
    let failure = explored.explored.failure.unwrap();
    let printed = printed_with("AFTERIMAGE_REPLAY", &failure.crashes);
    let expected = format!("replayed: {}\n{}", failure.what, failure.trace);
    assert!(printed.contains(&expected), "{printed}");
}

/// Without a switch it ends well. Most switches show its first bug, and those within `add` the second.
fn has_two_races(acks: &Acks<u8>) -> Outcome {
    let (count, is_late) = (AtomicU64::new(0), AtomicU64::new(0));
    put(1, acks)?;
    let add = || count.store(count.load(SeqCst) + 1, SeqCst);
    let own = || {
        open_log().unwrap();
        is_late.store(count.load(SeqCst), SeqCst);
        add();
    };
    both(own, add);
    match (is_late.into_inner(), count.into_inner()) {
        (1, _) => Err("overtaken".into()),
        (_, 1) => Err("an update is lost".into()),
        _ => Ok(()),
    }
}

#[test]
fn a_known_failure_does_not_hide_the_next() {
    let knowing = |texts| {
        explore_with(
            Explore::new().known(texts),
            |it| it.effort(0.1),
            has_two_races,
        )
    };
    assert_finds(&knowing(&[]), &["overtaken"]);
    assert_finds(&knowing(&["overtaken"]), &["an update is lost"]);
    let both_known = knowing(&["overtaken", "update is lost"]);
    assert_says(&both_known, &["ONLY KNOWN FAILURES FOUND"]);
}

#[test]
fn a_search_that_a_limit_ends_can_be_refused() {
    let demanding = Explore::new().require_complete(true);
    let workload = |acks: &Acks<u8>| group_commit(false, acks);
    let few = explore_with(demanding, |it| it.schedules(2), workload);
    assert_finds(&few, &["INCOMPLETE", "some schedules"]);
    let hasty = explore_with(demanding, |it| it.time_limit(Duration::ZERO), workload);
    assert_finds(&hasty, &["INCOMPLETE", "`time_limit` was reached"]);
    assert_eq!(hasty.schedules, 1);
    explore_with(demanding, |it| it, |acks| put(1, acks)).assert();
}

#[test]
fn a_loss_is_searched_on_ext4_before_the_report_says_what_happens_there() {
    let mount = afterimage_libc::mount("/sim");
    let scheduled = mount.schedule_threads(Explore::new()).run(
        |_, acks| {
            fs::create_dir("/sim/wal")?;
            fs::write("/sim/wal/tmp", "object")?;
            fs::rename("/sim/wal/tmp", "/sim/wal/1")?;
            acks.ack(1);
            Ok(())
        },
        |_, acked| match fs::read("/sim/wal/1") {
            Err(_) if !acked.is_empty() => Err("the object is lost".into()),
            _ => Ok(()),
        },
    );
    let text = scheduled.explored.failure.expect("it is lost").explanation;
    assert!(text.contains("also occurs on ext4-ordered"), "{text}");
}
