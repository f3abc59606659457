//! The same programs get the same verdicts from this crate and from both recorders.
#![allow(unsafe_code, clippy::disallowed_methods)]

mod pages;

use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::{env, fs, thread};

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::Explore;
use afterimage_prerequisites::require;
use afterimage_recorder::{Backend, Program, Test, record};
use pages::{PROGRAMS, create};

const LOST: &str = "the record is lost";

fn check(dir: &Path, is_acked: bool) -> Result<(), String> {
    let has_record = fs::read(dir.join("f")).is_ok_and(|bytes| bytes.first() == Some(&7));
    (has_record || !is_acked).then_some(()).ok_or(LOST.into())
}

#[test]
fn in_the_mount() {
    let (_mount, path) = (afterimage_libc::mount("/sim"), Path::new("/sim/f"));
    for (name, is_durable, program) in PROGRAMS {
        let explored = Explore::new().profile(Profile::EXT4_ORDERED).depth(1).run(
            |_, acks| {
                create(path);
                program(path);
                acks.ack(());
                Ok(())
            },
            |_, acked| Ok(check(Path::new("/sim"), !acked.is_empty())?),
        );
        assert_eq!(explored.failure.is_none(), is_durable, "{name}: {explored}");
        if let Some(failure) = explored.failure {
            // The explanation comes from a recording, which must have the ranges too.
            assert!(
                failure.what.contains(LOST) && failure.explanation.contains("verified"),
                "{name}: {failure}"
            );
        }
    }
}

/// Records the calling test, which then runs one of the programs.
fn recorded_by(backend: Backend) {
    if let Ok(name) = env::var("RECORDED_PROGRAM") {
        let (.., program) = PROGRAMS.iter().find(|it| it.0 == name).unwrap();
        create(Path::new("./f"));
        program(Path::new("./f"));
        return println!("saved");
    }
    require!(record(
        &Program::new(["true"]).recorder(backend),
        &AtomicBool::new(false)
    ));
    // Looking up source lines would take most of the time.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (binary, test) = (dir.path().join("program"), thread::current());
    let mut strip = Command::new(require!(afterimage_prerequisites::program("strip")));
    strip
        .arg("-o")
        .arg(&binary)
        .arg(env::current_exe().unwrap());
    assert!(strip.status().unwrap().success());
    let command = [
        binary.to_str().unwrap(),
        "--exact",
        test.name().unwrap(),
        "--nocapture",
    ];
    for (name, is_durable, _) in PROGRAMS {
        let test = Test::new(command)
            .recorder(backend)
            .env("RECORDED_PROGRAM", name)
            .jobs(1)
            .check(|dir, lines| check(dir, lines.iter().any(|it| it.ends_with("saved"))));
        let (passes, text) = test.run().unwrap();
        assert_eq!(
            (passes, text.contains(LOST)),
            (is_durable, !is_durable),
            "{name}: {text}"
        );
    }
}

#[test]
fn recorded_by_fuse() {
    recorded_by(Backend::Fuse);
}

#[test]
fn recorded_by_ptrace() {
    recorded_by(Backend::Ptrace);
}
