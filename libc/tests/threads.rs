//! `Mount::schedule_threads`.

mod as_on_linux;
mod clock;
mod races;
mod reports;
mod workers;

use std::hash::{BuildHasher, RandomState};
use std::hint::{black_box, spin_loop};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant, SystemTime};
use std::{env, fs, thread};

use afterimage_disk::explore::{Acks, Explore, ExploredSchedules, Outcome};
use afterimage_libc::{ExploreThreads, mount};

use crate::stores::{flusher, group_commit, open_log, put, require};

#[track_caller]
fn explore(schedules: u64, workload: impl Fn(&Acks<u8>) -> Outcome + Sync) -> ExploredSchedules {
    explore_with(
        Explore::new().depth(1),
        |it| it.schedules(schedules),
        workload,
    )
}

#[track_caller]
fn explore_with(
    explore: Explore,
    configure: impl Fn(ExploreThreads<'_>) -> ExploreThreads<'_>,
    workload: impl Fn(&Acks<u8>) -> Outcome + Sync,
) -> ExploredSchedules {
    configure(mount("/sim").schedule_threads(explore))
        .run(|_, acks| workload(acks), |_, acked| require(acked))
}

/// As `explore_after`, with the default options.
#[track_caller]
fn by_default(work: impl Fn() + Sync) -> ExploredSchedules {
    explore_with(
        Explore::new(),
        |it| it,
        |acks| put(1, acks).map(|()| work()),
    )
}

fn both(own: impl FnOnce(), other: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let other = scope.spawn(other);
        own();
        other.join().unwrap();
    });
}

/// Runs `work` in a workload that is otherwise correct.
#[track_caller]
fn explore_after(schedules: u64, work: impl Fn() + Sync) -> ExploredSchedules {
    explore(schedules, |acks| {
        work();
        put(1, acks)
    })
}

#[track_caller]
fn assert_finds(explored: &ExploredSchedules, words: &[&str]) {
    let text = explored.to_string();
    let has_all = words.iter().all(|word| text.contains(word));
    assert!(explored.explored.failure.is_some() && has_all, "{text}");
}

#[track_caller]
fn assert_says(explored: &ExploredSchedules, words: &[&str]) {
    explored.assert();
    assert!(
        words.iter().all(|word| explored.to_string().contains(word)),
        "{words:?}"
    );
}

fn line(file: &str, number: u32) -> String {
    format!("{file}.rs:{number}")
}

#[test]
fn a_race_in_a_group_commit_is_found_shrunk_and_replayed() {
    let explored = explore(16, |acks| group_commit(true, acks));
    let words = [
        "is lost",
        "\"first\" at tests/stores.rs:",
        "\"second\" at tests/stores.rs:",
    ];
    assert_finds(&explored, &words);
    let failure = explored.explored.failure.unwrap();
    if env::var_os("AFTERIMAGE_REPLAY").is_some() {
        return print!("replayed: {}\n{}", failure.what, failure.trace);
    }
    assert!(failure.explanation.contains("sync"), "{failure}");
    assert!(
        (1..=4).contains(&failure.crashes.matches('>').count()),
        "{failure}"
    );
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap(), "--nocapture"])
        .env("AFTERIMAGE_REPLAY", &failure.crashes)
        .output();
    let printed = String::from_utf8(output.unwrap().stdout).unwrap();
    let expected = format!("replayed: {}\n{}", failure.what, failure.trace);
    assert!(printed.contains(&expected), "{printed}");
}

#[test]
fn the_race_needs_a_switch_and_its_fix_passes_with_any_number_of_jobs() {
    explore(1, |acks| group_commit(true, acks)).assert();
    let [one, two] = [1, 2].map(|jobs| {
        let mount = mount("/sim");
        mount
            .schedule_threads(Explore::new().jobs(jobs))
            .schedules(16)
            .run_with_recovery(
                |_, acks| group_commit(false, acks),
                |_, acked, acks| require(acked).and_then(|()| flusher(false, acks)),
            )
    });
    one.assert();
    assert_eq!((one.schedules, one.threads), (16, 3));
    assert!(one.distinct_schedules > 3, "{one}");
    assert_eq!(one.to_string(), two.to_string());
}

#[test]
fn an_answer_before_the_sync_is_found() {
    assert_finds(&explore(16, |acks| flusher(true, acks)), &["is lost"]);
    explore(16, |acks| flusher(false, acks)).assert();
}

#[test]
fn a_recovery_is_scheduled_too() {
    let mount = mount("/sim");
    let explored = mount
        .schedule_threads(Explore::new())
        .schedules(1)
        .run_with_recovery(
            |_, acks| (11..19).try_for_each(|key| put(key, acks)),
            |_, acked, acks| require(acked).and_then(|()| flusher(true, acks)),
        );
    assert_finds(&explored, &["is lost"]);
}

#[test]
fn injected_faults_reach_the_process() {
    let mount = mount("/sim");
    let explored = mount.schedule_threads(Explore::new().io_faults(true)).run(
        |_, acks| {
            let mut file = open_log()?;
            file.write_all(&[1])?;
            file.sync_data().or_else(|_| file.sync_data())?;
            acks.ack(1);
            Ok(())
        },
        |_, acked| require(acked),
    );
    assert_finds(&explored, &["1 is lost"]);
}

#[test]
fn a_worker_s_assertion_is_no_report_of_a_fault() {
    let explore = |on_error: fn(std::io::Error)| {
        let workload = |acks: &Acks<u8>| {
            let worker = thread::spawn(move || open_log().map_err(on_error).is_ok());
            if !worker.join().unwrap_or(false) {
                return Err(std::io::Error::other("the worker is gone").into());
            }
            put(1, acks)
        };
        let faults = Explore::new().depth(1).io_faults(true);
        explore_with(faults, |threads| threads.schedules(1), workload)
    };
    let asserting = explore(|_| panic!("the log is missing"));
    assert_finds(&asserting, &["vacuous: ", "the log is missing"]);
    let unwrapping = explore(|error| panic!("{error:?}"));
    assert_says(&unwrapping, &["that ended with the injected error"]);
    assert_eq!(unwrapping.explored.excused.with_own_error, 0);
    assert_says(&explore(drop), &["such as \"the worker is gone\""]);
}

#[test]
fn clocks_random_numbers_and_identities_repeat() {
    let run = || {
        explore(2, |acks| {
            let (began, mut random) = (Instant::now(), [0; 8]);
            fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
            thread::sleep(Duration::from_secs(3600));
            assert_eq!(began.elapsed().as_secs(), 3600);
            assert_eq!(thread::available_parallelism()?.get(), 4);
            let values = (
                (SystemTime::now(), Instant::now(), std::process::id()),
                (random, RandomState::new().hash_one(1)),
                fs::read("/proc/sys/kernel/random/uuid")?,
            );
            fs::write("/sim/values", format!("{values:?}"))?;
            put(1, acks)
        })
    };
    let (one, other) = (run(), run());
    one.assert();
    assert_eq!(one.digest, other.digest);
}

#[test]
fn addresses_repeat_or_the_report_says_that_they_may_not() {
    let write = |_| fs::write("/sim/at", format!("{:p}", Box::new(1))).unwrap();
    let explored = explore_after(4, || thread::scope(|it| drop(it.spawn(|| write(())))));
    explored.assert();
    assert_eq!(
        explored.to_string().contains("ASLR"),
        explored.has_random_addresses
    );
}

#[test]
fn a_run_that_does_not_repeat_is_reported_with_the_first_difference() {
    let explored = explore_after(1, || {
        // SAFETY: every such CPU has it.
        let cycles = unsafe { std::arch::x86_64::_rdtsc() };
        fs::write(format!("/sim/at-{cycles}"), "").unwrap();
    });
    assert_finds(&explored, &["not deterministic", "one:   thread 1", "at-"]);
}

#[test]
fn timeouts_pipes_and_polling_loops_take_simulated_time() {
    let explored = explore_after(8, || {
        let (_sender, receiver) = mpsc::channel::<()>();
        receiver.recv_timeout(Duration::from_secs(600)).unwrap_err();
        let (mut reader, mut writer) = UnixStream::pair().unwrap();
        let worker = thread::spawn(move || {
            thread::sleep(Duration::from_secs(5));
            writer.write_all(b"x").unwrap();
        });
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert_eq!(read, b"x");
        while !worker.is_finished() {
            thread::yield_now();
        }
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(20) {}
    });
    explored.assert();
}

#[test]
fn a_timer_may_fire_before_a_slow_thread_is_done() {
    let explored = explore_after(64, || {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || sender.send(open_log().is_ok()));
        receiver.recv_timeout(Duration::from_millis(500)).unwrap();
    });
    assert_finds(&explored, &["Timeout"]);
}

#[test]
fn a_deadlock_says_who_waits_for_what() {
    let at = line!();
    let explored = explore_after(16, || {
        let locks = [Mutex::new(()), Mutex::new(())];
        let take = |first: usize| {
            let _held = locks[first].lock();
            open_log().unwrap();
            drop(locks[1 - first].lock());
        };
        thread::scope(|scope| {
            [0, 1]
                .map(|it| scope.spawn(move || take(it)))
                .map(|it| it.join().is_ok())
        });
    });
    let lock = format!("thread 3 at tests/{}", line("threads", at + 6));
    let words = [
        "deadlock",
        &lock,
        "waits for a mutex",
        "waits for the end of thread 2",
    ];
    assert_finds(&explored, &words);
}

#[test]
fn the_holder_of_a_c_mutex_is_named() {
    let explored = explore_after(1, || {
        let mutex = Box::into_raw(Box::new(libc::PTHREAD_MUTEX_INITIALIZER)) as usize;
        // SAFETY: it is initialised, and never freed.
        let lock = move || unsafe { libc::pthread_mutex_lock(mutex as *mut _) };
        lock();
        thread::spawn(lock).join().unwrap();
    });
    assert_finds(&explored, &["waits for a mutex that thread 1 holds"]);
}

#[test]
fn a_loop_without_calls_gives_way() {
    let explored = explore(4, |acks| {
        let turn = AtomicU64::new(0);
        let play = |own: u64| {
            for round in 0..2 {
                while turn.load(SeqCst) != 2 * round + own {
                    spin_loop();
                }
                put((2 * round + own) as u8 + 1, acks).unwrap();
                turn.fetch_add(1, SeqCst);
            }
        };
        thread::scope(|scope| [1, 0].map(|own| drop(scope.spawn(move || play(own)))));
        Ok(())
    });
    explored.assert();
}

#[test]
fn a_loop_without_calls_and_atomics_gives_way() {
    let explored = explore_after(2, || {
        let turn = AtomicU64::new(0);
        // SAFETY: only one thread runs at a time. An optimized atomic load is the same instruction.
        both(
            || while unsafe { black_box(turn.as_ptr()).read() } == 0 {},
            || turn.store(1, SeqCst),
        );
    });
    explored.assert();
}

#[test]
fn a_loop_that_holds_a_lock_most_of_the_time_lets_it_go() {
    let explored = explore_after(4, || {
        let is_done = Mutex::new(false);
        let check = |is_done: &bool| (0..20).fold(*is_done, |it, _| black_box(it));
        thread::scope(|scope| {
            scope.spawn(|| *is_done.lock().unwrap() = true);
            while !check(&is_done.lock().unwrap()) {}
        });
    });
    explored.assert();
}

#[test]
fn a_loop_that_nobody_ends_is_a_deadlock() {
    let explored = explore_after(1, || while !black_box(false) {});
    let place = line("threads", line!() - 1);
    assert_finds(&explored, &["deadlock", &place, "spins"]);
}

#[test]
fn a_loop_that_counts_is_named_with_the_remedy() {
    let count = AtomicU64::new(1);
    let tick = || (0..u64::MAX).for_each(|_| thread::sleep(Duration::from_secs(60)));
    let spin = || while count.fetch_add(1, SeqCst) > 0 {};
    let explored = explore_after(1, || both(spin, tick));
    assert_finds(&explored, &[&line("threads", line!() - 2), "yield_now"]);
}

#[test]
fn a_call_that_blocks_in_the_kernel_is_named() {
    // SAFETY: it takes no arguments.
    let explored = explore_after(1, || _ = unsafe { libc::pause() });
    assert_finds(&explored, &[&line("threads", line!() - 1), "not scheduled"]);
}

#[test]
fn a_wait_beside_a_timer_that_never_ends_is_reported() {
    let explored = explore_after(1, || {
        let tick = || (0..u64::MAX).for_each(|_| thread::sleep(Duration::from_secs(1)));
        thread::spawn(tick).join().unwrap();
    });
    assert_finds(&explored, &["no progress", "waits for the end of thread 2"]);
}

#[test]
fn a_workers_panic_refusal_or_abort_fails_the_run() {
    let with_worker = |work: fn()| explore_after(1, || drop(thread::spawn(work).join()));
    assert_finds(
        &with_worker(|| panic!("unheard")),
        &["thread 2 panicked", "unheard"],
    );
    let refused = with_worker(|| drop(env::set_current_dir("/sim")));
    assert_finds(&refused, &["not simulated: chdir", "(thread 2)"]);
    let aborted = with_worker(|| {
        // SAFETY: it takes a valid limit.
        unsafe { libc::setrlimit(libc::RLIMIT_CORE, &std::mem::zeroed()) };
        eprintln!("last words");
        std::process::abort()
    });
    assert_finds(&aborted, &["SIGABRT", "last words"]);
}

#[test]
#[should_panic = "Create each runtime and pool inside the closures"]
fn a_thread_from_before_the_exploration_is_refused() {
    let (_sender, receiver) = mpsc::channel::<()>();
    thread::spawn(move || receiver.recv());
    let _ = explore_after(1, || ());
}

#[test]
#[should_panic = "can't run within a node"]
fn a_node_of_another_simulator_is_refused() {
    let _ = crate::on(&afterimage_disk::disk::SimFs::new(1), || {
        explore_after(1, || ())
    });
}
