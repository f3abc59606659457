//! Threads under `allow_threads`, which no scheduler orders.

use std::io::Write;
use std::sync::{Mutex, OnceLock, mpsc};
use std::{fs, thread};

use afterimage_disk::explore::Explore;
use afterimage_libc::mount;

use crate::stores::{flusher, open_log, put, require};

#[test]
fn a_pool_that_outlives_its_run_fails_the_test() {
    let (mount, pool) = (mount("/sim").allow_threads(), OnceLock::new());
    // It would keep the first run's disk, where no crash loses the value.
    let write_value = || {
        let (jobs, answers) = &*pool
            .get_or_init(|| {
                let ((jobs, queue), (answer, answers)) = (mpsc::channel(), mpsc::channel());
                let work = move |()| answer.send(fs::write("/sim/value", "x")).unwrap();
                thread::spawn(move || queue.iter().for_each(work));
                Mutex::new((jobs, answers))
            })
            .lock()
            .unwrap();
        jobs.send(()).unwrap();
        let _ignored = answers.recv();
    };
    let explored = Explore::new().run(
        |_, acks| {
            write_value();
            put(1, acks)
        },
        |_, acked| require(acked),
    );
    let what = explored.failure.unwrap().what;
    assert!(what.contains("a run that has ended"), "{what}");
    assert!(!mount.take_escapes().is_empty());
}

#[test]
fn an_answer_before_the_sync_is_found_each_time() {
    let _mount = mount("/sim").allow_threads();
    for answers_first in [[true; 30].as_slice(), &[false]].concat() {
        let explore = Explore::new().depth(1);
        let explored = explore.run(|_, acks| flusher(answers_first, acks), |_, it| require(it));
        assert_eq!(explored.failure.is_some(), answers_first, "{explored}");
    }
}

#[test]
fn a_store_whose_workers_make_all_calls_is_not_vacuous() {
    fn elsewhere<T: Send>(work: impl FnOnce() -> T + Send) -> T {
        thread::scope(|scope| scope.spawn(work).join().unwrap())
    }
    let _mount = mount("/sim").allow_threads();
    // An event loop wakes its workers with real writes and reads.
    let wake = || {
        let (mut reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(b"x").unwrap();
        std::io::Read::read_exact(&mut reader, &mut [0]).unwrap();
    };
    let explored = Explore::new().depth(1).run_with_recovery(
        |_, acks| {
            wake();
            elsewhere(|| put(1, acks))
        },
        |_, acked, acks| {
            wake();
            elsewhere(|| require(acked).and_then(|()| put(2, acks)))
        },
    );
    explored.assert();
}

#[test]
fn a_workers_refusal_comes_before_its_consequences() {
    let mount = mount("/sim");
    let explored = Explore::new().run::<u8, _, _>(
        |_, _| {
            let (answer, answers) = mpsc::channel();
            thread::spawn(move || open_log().map(|_| answer.send(())));
            Ok(answers.recv()?)
        },
        |_, acked| require(acked),
    );
    let what = explored.failure.unwrap().what;
    assert!(what.contains("schedule_threads"), "{what}");
    assert!(!what.contains("closed channel"), "{what}");
    assert_eq!(mount.take_escapes().len(), 1);
}

#[test]
fn a_signal_that_no_filter_has_sent_ends_the_process() {
    use std::os::unix::process::ExitStatusExt;
    if std::env::var_os("IS_SECOND_PROCESS").is_some() {
        let _mount = mount("/sim");
        // SAFETY: they take a valid limit, and a number.
        unsafe {
            libc::setrlimit(libc::RLIMIT_CORE, &std::mem::zeroed());
            libc::raise(libc::SIGSYS);
        }
        return;
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env("IS_SECOND_PROCESS", "1")
        .output();
    assert_eq!(output.unwrap().status.signal(), Some(libc::SIGSYS));
}

#[test]
fn a_c11_thread_belongs_to_its_node() {
    unsafe extern "C" {
        fn thrd_create(thread: &mut usize, start: extern "C" fn(usize) -> i32, arg: usize) -> i32;
        fn thrd_join(thread: usize, result: &mut i32) -> i32;
    }
    extern "C" fn work(arg: usize) -> i32 {
        fs::write("/c11/a", "x").map_or(0, |()| -(arg as i32))
    }
    let (_mount, mut thread, mut result) = (mount("/c11").allow_threads(), 0, 0);
    // SAFETY: these are the signatures of `threads.h`.
    crate::on(&afterimage_disk::disk::SimFs::new(1), || unsafe {
        assert_eq!(thrd_create(&mut thread, work, 5), 0);
        thrd_join(thread, &mut result);
    });
    assert_eq!(result, -5);
}
