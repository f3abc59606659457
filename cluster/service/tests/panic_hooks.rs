//! A service can't hide a panic.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::{panic, thread};

use afterimage_prerequisites::require;
use afterimage_service::{Node, Outcome};

use crate::journal::{Journal, serve};
use crate::{KILL, assert_has, cluster, machines, place_of, plan};

/// The node goes on serving after `start`.
fn run_after(start: fn()) -> Outcome {
    let main = |node: Node| {
        start();
        serve(node.dir())
    };
    (cluster().nodes(1, main).set(Journal::connect)).run_plan(&plan(KILL))
}

fn panic_in_task() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let task = runtime.spawn(async { panic!("out of sight") }); // the task
    runtime.block_on(task).unwrap_err();
}

#[track_caller]
fn assert_whole_report(outcome: &Outcome) {
    let start = "FAIL no-panic: n1 has panicked at";
    let parts = [start, &place_of("the task"), "out of sight"];
    assert_has(outcome.expect_violation(), &parts);
}

#[test]
fn hooks_that_replace_the_standard_one_hide_nothing() {
    require!(machines());
    assert_whole_report(&run_after(|| {
        panic::set_hook(Box::new(|_| tracing::error!("a task has failed")));
        panic::set_hook(Box::new(|_| ()));
        panic_in_task();
    }));
}

#[test]
fn a_hook_from_before_the_run_hides_nothing() {
    require!(machines());
    if std::env::var_os("AFTERIMAGE_ROLE").is_some() {
        panic::set_hook(Box::new(|_| ()));
    }
    assert_whole_report(&run_after(panic_in_task));
}

#[test]
#[allow(unsafe_code)]
fn a_redirected_standard_error_hides_nothing() {
    require!(machines());
    assert_whole_report(&run_after(|| {
        let file = File::create("/tmp/log").unwrap();
        // SAFETY: no pointer is passed, and the standard error stays open.
        assert_eq!(unsafe { libc::dup2(file.as_raw_fd(), 2) }, 2);
        panic_in_task();
    }));
}

#[test]
fn a_hook_that_keeps_the_standard_one_hides_only_the_message() {
    require!(machines());
    let outcome = run_after(|| {
        let standard = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if thread::current().name() == Some("main") {
                standard(info);
            }
        }));
        panic_in_task();
    });
    let start = "FAIL no-panic: n1 has panicked at or below";
    assert_has(outcome.expect_violation(), &[start, &place_of("the task")]);
}

#[test]
fn a_cancellation_by_unwinding_is_no_panic() {
    require!(machines());
    let cancel = || drop(panic::catch_unwind(|| panic::resume_unwind(Box::new(()))));
    run_after(cancel).assert();
}
