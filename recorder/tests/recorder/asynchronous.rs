//! Under FUSE, each write of a program is one operation, whichever interface submits it. A program
//! that may act before a write is complete gets no complete search.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::Op;
use afterimage_recorder::{
    Backend, Changes, Check, Checking, Program, Resume, SearchOptions, leaves_out, record, search,
};

use super::fidelity::compile;
use super::support::recorded_program;
use crate::machine::{fuse, stacks};

static BINARY: LazyLock<PathBuf> = LazyLock::new(|| compile("writes", &["-pthread"]));

fn io_uring() -> Result<(), &'static str> {
    let probe = Command::new(&*BINARY).arg("probe-uring").status().unwrap();
    let missing = "io_uring with a queue that another process can read";
    probe.success().then_some(()).ok_or(missing)
}

fn run(steps: &str) -> Changes {
    let binary = [BINARY.to_str().unwrap()];
    let command = binary.into_iter().chain(steps.split_whitespace());
    recorded_program(&Program::new(command).recorder(Backend::Fuse))
}

/// The length of each write operation.
fn lengths(steps: &str) -> Vec<usize> {
    let mut lengths = Vec::new();
    for event in run(steps).events {
        match event.op {
            Op::Write { data, .. } if event.continues => *lengths.last_mut().unwrap() += data.len(),
            Op::Write { data, .. } => lengths.push(data.len()),
            _ => (),
        }
    }
    lengths
}

/// Makes adjacent writes, short ones and split ones, first singly and then as a batch.
fn assert_one_operation_each(call: &str, finish: &str) {
    let buffered = [1000, 1000, 16, 16, 9000, 9000, 3 << 20, 100];
    let direct = [512, 512, 512, 65536, 65536, 3 << 20, 4096, 4096];
    for (flags, expected) in [("", buffered), ("append", buffered), ("direct", direct)] {
        for between in [finish, ""] {
            let writes = expected.map(|len| format!(" {call}={len} ")).join(between);
            let steps = format!("{flags} open {writes} {finish}");
            assert_eq!(lengths(&steps), expected, "{steps}");
        }
    }
}

fn assert_complete(steps: &str, expected: bool) {
    let notes = run(steps).notes;
    let is_gap = |note: &String| leaves_out(note) && note.contains("asynchronous");
    assert_eq!(!notes.keys().any(is_gap), expected, "{steps}: {notes:?}");
}

#[test]
fn each_aio_write_is_one_operation() {
    require!(fuse());
    require!(stacks());
    assert_one_operation_each("aio", "submit collect");
    assert_one_operation_each("aiov", "submit collect");
}

#[test]
fn each_io_uring_write_is_one_operation() {
    require!(fuse());
    require!(stacks());
    require!(io_uring());
    assert_one_operation_each("uring", "enter");
    assert_one_operation_each("uringv", "enter");
}

#[test]
fn a_call_does_not_continue_an_aio_write() {
    require!(fuse());
    let writes = "aio=16 submit collect pwrite=16 ".repeat(10);
    assert_eq!(lengths(&format!("open {writes}")), [16; 20]);
}

#[test]
fn writes_of_a_batch_to_one_offset_are_told_apart() {
    require!(fuse());
    require!(stacks());
    let steps = "open-null aio=900 rewind open aio=300 aio=300 rewind aio=600 submit collect";
    assert_eq!(lengths(steps), [300, 300, 600]);
}

#[test]
fn calls_with_equal_arguments_are_one_operation_each() {
    require!(fuse());
    require!(stacks());
    for (flags, call, len) in [
        ("append", "pwrite", 9000),
        ("", "writev", 9000),
        ("", "sendfile", 200_000),
        ("", "splice", 9000),
        ("", "splice-at", 9000),
    ] {
        let steps = format!("{flags} open {}", format!("{call}={len} ").repeat(3));
        assert_eq!(lengths(&steps), [len; 3], "{steps}");
    }
}

#[test]
fn acting_before_an_aio_completion_makes_the_search_incomplete() {
    require!(fuse());
    require!(stacks());
    for (start, action) in [
        ("dsync open aio=512 submit", "print"),
        ("dsync open aio=2097152 submit", "rename"),
        ("dsync open aio=512 submit", "pwrite=512"),
        ("dsync open aio=512 submit", "aio=512 submit"),
        ("dsync open aio=512 submit-in-thread", "print"),
        ("open aio=512 submit", "fsync"),
        ("open aio=512 submit", "syncfs"),
        ("open aio=512 aio=512 submit collect-one", "fsync"),
    ] {
        assert_complete(&format!("direct {start} {action} collect"), false);
        assert_complete(&format!("direct {start} collect {action}"), true);
    }
}

#[test]
fn aio_that_hides_no_state_leaves_the_search_complete() {
    require!(fuse());
    require!(stacks());
    for steps in [
        "open aio=512 submit fsync print collect",
        "direct open aio=512 submit aio=512 submit pwrite=512 collect fsync print",
        "direct open aio=512 submit destroy fsync print",
    ] {
        assert_complete(steps, true);
    }
    // The ring of completions wraps around.
    let commits = "aio=512 submit collect print ".repeat(300);
    assert_complete(&format!("direct dsync open {commits}"), true);
}

#[test]
fn an_aio_sync_makes_the_search_incomplete() {
    require!(fuse());
    assert_complete("direct open aio=512 submit aio-fsync submit collect", false);
    assert_complete("open pwrite=512 aio-fsync submit print collect", false);
}

#[test]
fn io_uring_makes_the_search_incomplete() {
    require!(fuse());
    require!(io_uring());
    assert_complete("open uring=512 enter", false);
    assert_complete("direct open uring=512 enter", false);
    assert_complete("open pwrite=512 uring-fsync enter", false);
}

#[test]
fn a_recovery_that_syncs_before_a_completion_makes_the_search_incomplete() {
    require!(fuse());
    require!(stacks());
    let program = Program::new(["mkdir", "dir"]).recorder(Backend::Fuse);
    let recording = record(&program, &AtomicBool::new(false)).unwrap();
    for (steps, expected) in [("collect fsync", true), ("fsync collect", false)] {
        let binary = BINARY.display();
        let check = format!("cd \"$1\" && '{binary}' direct open aio=4096 submit {steps} #");
        let mut options = SearchOptions::new(Check::Command(check));
        options.depth = 2;
        options.time = Duration::from_hours(1);
        let result = search(
            &recording,
            &options,
            &Checking::default(),
            &Resume::default(),
            &|_| true,
        );
        let found = result.unwrap().found;
        assert_eq!(found.second.is_complete, expected, "{steps}");
    }
}
