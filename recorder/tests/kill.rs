//! Tests of `kill_at`, which runs a program on a real directory and kills it right before file
//! operation number `at` (from 1; with 0, never).
#![allow(clippy::disallowed_methods)] // Real programs and files.

use std::ffi::OsString;
use std::fs;
use std::process::Command;

use afterimage_prerequisites::require;
use afterimage_recorder::kill::{Killed, kill_at};
use afterimage_recorder::recording::End;
use tempfile::{TempDir, tempdir};

use crate::machine::ptrace;
use crate::recorder::support::tree::tree;

struct Run {
    dir: TempDir,
    killed: Killed,
    printed: String,
}

fn run(command: &[&str], at: u32) -> Run {
    let dir = tempdir().unwrap();
    let command: Vec<OsString> = command.iter().map(Into::into).collect();
    let mut printed = Vec::new();
    let killed = kill_at(&command, dir.path(), at, &mut |bytes| printed.extend(bytes));
    let printed = String::from_utf8(printed).unwrap();
    Run {
        dir,
        killed: killed.unwrap(),
        printed,
    }
}

fn ended(operations: u32) -> Killed {
    let end = End::Exit(0);
    Killed::Ended { operations, end }
}

/// `steps.c` does `count` file operations of many kinds. Killing it before operation `at` must
/// leave the same files and output as letting it do `at - 1`.
#[test]
fn a_killed_program_has_done_what_it_did_before() {
    require!(ptrace());
    let built = tempdir().unwrap();
    let program = built.path().join("steps");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kill/steps.c");
    let cc = Command::new("cc")
        .arg(source)
        .arg("-o")
        .arg(&program)
        .status();
    assert!(cc.unwrap().success());
    let all = i32::MAX as u32;
    let steps = |count: u32, at| {
        let elsewhere = built.path().join("elsewhere");
        run(
            &[
                program.to_str().unwrap(),
                &count.to_string(),
                elsewhere.to_str().unwrap(),
            ],
            at,
        )
    };

    let whole = steps(all, 0);
    let Killed::Ended {
        operations,
        end: End::Exit(0),
    } = whole.killed
    else {
        panic!("{:?}", whole.killed);
    };
    assert_eq!(
        whole.printed.lines().next_back(),
        Some(&*operations.to_string())
    );
    let mut names = Vec::new();
    for at in 1..=operations {
        let expected = steps(at - 1, 0);
        let killed = steps(all, at);
        let Killed::Before(name) = killed.killed else {
            panic!("not killed at {at}: {:?}", killed.killed);
        };
        assert_eq!(killed.printed, expected.printed, "before {name}");
        assert_eq!(
            tree(killed.dir.path()),
            tree(expected.dir.path()),
            "before {name}"
        );
        names.push(name);
    }
    assert_eq!(steps(all, operations + 1).killed, ended(operations));
    insta::assert_snapshot!(names.join("\n"), @r"
    create a
    write a
    write a
    write a
    write a
    set the length of a to 15
    set the length of a to 12
    sync a
    sync a
    allocate space in a
    write a
    sync a
    write a
    sync a
    create directory d
    create d/b
    write d/b
    write d/b
    write d/b
    begin to write d/b back
    sync all files
    sync all files
    sync d
    link a -> c
    create link s
    rename c -> d/c
    rename s <-> d/c
    delete s
    create directory e
    remove directory e
    set the length of d/b to 0
    create fifo
    create socket socket
    create a file without a name in .
    write a file without a name
    link t
    delete t
    write t
    sync a
    ");
}

/// `threads.rs` creates 160 files from two processes with four threads each. They share one count.
#[test]
fn threads_and_processes_stop_at_the_same_operation() {
    require!(ptrace());
    let built = tempdir().unwrap();
    let program = built.path().join("threads");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kill/threads.rs");
    let rustc = Command::new("rustc")
        .args(["--edition=2024", source, "-o"])
        .arg(&program)
        .status();
    assert!(rustc.unwrap().success());
    let program = program.to_str().unwrap();
    for at in [1, 2, 33, 80, 119, 160] {
        let Run { dir, killed, .. } = run(&[program], at);
        assert!(matches!(killed, Killed::Before(_)), "{killed:?}");
        assert_eq!(tree(dir.path()).lines().count() as u32, at - 1);
    }
    assert_eq!(run(&[program], 161).killed, ended(160));
}

/// Operations of child processes count, and the endless loop in the background is killed too.
#[test]
fn scripts_are_killed_with_all_that_they_started() {
    require!(ptrace());
    let script = "(while :; do :; done) & mkdir a; echo 1; mkdir a 2>/dev/null; mv a b; echo 2; touch b/c; echo 3";
    let expected = [("", 0), ("1\n", 1), ("1\n2\n", 1), ("1\n2\n3\n", 2)];
    for (at, (printed, count)) in (1..).zip(expected) {
        let run = run(&["sh", "-c", script], at);
        assert_eq!(run.printed, printed, "{:?}", run.killed);
        assert_eq!(tree(run.dir.path()).lines().count(), count);
        assert_eq!(run.killed == ended(3), at == 4);
    }
}

/// The output is a terminal, so that C programs flush each line, but `isatty` must deny it.
#[test]
fn the_output_does_not_look_like_a_terminal() {
    require!(ptrace());
    let run = run(&["sh", "-c", "test -t 1 || echo none"], 0);
    assert_eq!(run.printed, "none\n");
}

/// A rename from outside fails with `EXDEV`, as it does while recording, so `mv` copies the file.
#[test]
fn nothing_is_moved_in_from_elsewhere() {
    require!(ptrace());
    let elsewhere = tempdir().unwrap();
    let file = elsewhere.path().join("file");
    fs::write(&file, "text").unwrap();
    let run = run(&["mv", file.to_str().unwrap(), "moved"], 2);
    assert!(
        matches!(&run.killed, Killed::Before(name) if name == "write moved"),
        "{:?}",
        run.killed
    );
    assert!(file.exists());
    assert_eq!(fs::read(run.dir.path().join("moved")).unwrap(), b"");
}

#[test]
fn what_is_not_done_to_files_of_the_directory_does_not_count() {
    require!(ptrace());
    let elsewhere = tempdir().unwrap();
    let script = "echo 1; echo 2 >/dev/null; cat / 2>/dev/null; ls | cat; echo 3 > \"$0\"; exit 7";
    let file = elsewhere.path().join("file");
    let run = run(&["sh", "-c", script, file.to_str().unwrap()], 1);
    let end = End::Exit(7);
    assert_eq!(run.killed, Killed::Ended { operations: 0, end });
    assert_eq!(run.printed, "1\n");
    assert_eq!(fs::read(file).unwrap(), b"3\n");
}

#[test]
fn signals_reach_the_program() {
    require!(ptrace());
    let script = "trap 'echo trapped; mkdir a' USR1; kill -USR1 $$; kill -TERM $$; mkdir b";
    let run = run(&["sh", "-c", script], 2);
    assert_eq!(run.printed, "trapped\n");
    let end = End::Signal(15);
    assert_eq!(run.killed, Killed::Ended { operations: 1, end });
}

#[test]
fn a_program_that_is_not_there_is_an_error() {
    require!(ptrace());
    let dir = tempdir().unwrap();
    let start = |command: &[OsString]| kill_at(command, dir.path(), 1, &mut |_| {}).unwrap_err();
    assert_eq!(start(&[]).to_string(), "no program to run");
    let error = start(&["./nothing".into()]).to_string();
    assert_eq!(
        error,
        "./nothing can't be started: No such file or directory (os error 2)"
    );
}

/// A directory with files in it can't be deleted or replaced, but a link to it can.
#[test]
fn a_link_to_a_full_directory_is_replaced_and_deleted() {
    require!(ptrace());
    let script = "mkdir d d/e; ln -s d a; ln -s d b; mv -T a b; rm b";
    assert_eq!(run(&["sh", "-c", script], 0).killed, ended(6));
}

/// The kernel calls a file without a name `#INODE`, but other names may have a `#` too.
#[test]
fn a_deleted_file_is_shown_by_its_old_name() {
    require!(ptrace());
    let script = "exec 3> 'a#1'; rm 'a#1'; echo x >&3";
    let killed = run(&["sh", "-c", script], 3).killed;
    assert_eq!(killed, Killed::Before("write a#1".into()));
}
