//! The same programs get the same verdicts from this crate, both recorders and a simulated machine.
#![allow(unsafe_code, clippy::disallowed_methods)]

#[cfg(target_arch = "x86_64")]
mod machine;
mod pages;
#[cfg(target_arch = "x86_64")]
mod probes;
#[cfg(target_arch = "x86_64")]
mod support_page;

use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::{env, fs, thread};

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::Explore;
use afterimage_prerequisites::require;
use afterimage_recorder::{Backend, Program, Test, record};
use pages::{PROGRAMS, create};
use tempfile::TempDir;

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

/// Returns false unless this process was started to run one of the programs.
fn run_chosen_program() -> bool {
    let Ok(name) = env::var("RECORDED_PROGRAM") else {
        return false;
    };
    let (.., program) = PROGRAMS.iter().find(|it| it.0 == name).unwrap();
    create(Path::new("./f"));
    program(Path::new("./f"));
    println!("saved");
    true
}

/// The command that runs the calling test, and the directory that holds its executable.
fn calling_test() -> Result<(TempDir, [String; 4]), String> {
    // Looking up source lines would take most of the time.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (binary, test) = (dir.path().join("program"), thread::current());
    let mut strip = Command::new(afterimage_prerequisites::program("strip")?);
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
    Ok((dir, command.map(String::from)))
}

/// Records the calling test, which then runs one of the programs.
fn recorded_by(backend: Backend) {
    if run_chosen_program() {
        return;
    }
    require!(record(
        &Program::new(["true"]).recorder(backend),
        &AtomicBool::new(false)
    ));
    let (_dir, command) = require!(calling_test());
    for (name, is_durable, _) in PROGRAMS {
        // A second run would empty the file, and the other two ways have none.
        let test = Test::new(&command)
            .no_later_saves()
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

#[cfg(target_arch = "x86_64")]
#[test]
fn on_a_machine() {
    if run_chosen_program() {
        return;
    }
    for (name, is_durable, _) in PROGRAMS {
        let disk = afterimage_disk::disk::SimFs::with_profile(1, Profile::EXT4_ORDERED);
        require!(machine::run_on_machine(&disk, ("RECORDED_PROGRAM", name)));
        assert_eq!(disk.durable_files()["f"][0] == 7, is_durable, "{name}");
    }
}
