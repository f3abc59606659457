//! A recording with several disks: each behaves as if the others were not there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use afterimage_disk::disk::{Part, Profile, SimFs};
use afterimage_disk::explain::{
    CrashChecker, CrashSpec, CrashState, EventEffect, Options, explain,
};
use afterimage_disk::explore::Level;
use afterimage_disk::recording::{FileId, Op, Recording};
use proptest::prelude::*;

use crate::script::Script;

impl Script {
    fn step(&mut self, dir: &str, (kind, name, offset, byte): (u8, u8, u64, u8)) {
        let (path, other) = (format!("{dir}/{name}"), format!("{dir}/{}", 1 - name));
        match kind {
            0..=2 => self.write(&path, offset * 1500, &[byte; 1500]),
            3 => self.sync(&path),
            4 => self.rename(&path, &other),
            5 => self.op(Op::SyncDir { path: dir.into() }),
            6 => self.op(Op::SyncAll).within(Some(dir)),
            _ => {
                let (file, len) = (self.file(&path), offset * 1000);
                self.op(Op::SetLen { file, len })
            }
        };
    }
}

/// The files after a power cut at the end that loses all it can.
fn durable(recording: &Recording) -> BTreeMap<String, Vec<u8>> {
    let mut crash = CrashSpec::kill(Profile::EXT4_ORDERED, recording.events.len());
    crash.lost_events.extend(0..crash.at);
    let state = CrashState::of(recording, &crash).unwrap();
    state.disk.cached_files()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// The reference is the model of one disk, given only the events of one directory.
    #[test]
    fn a_disk_is_left_as_if_it_were_alone(
        profile in proptest::sample::select(Profile::ALL.to_vec()),
        steps in prop::collection::vec((0..2usize, (0..8u8, 0..2u8, 0..5u64, 1..255u8), 0..6u8), 1..20),
        b_is_a_disk: bool,
    ) {
        let (mut both, mut alone) = (Script::new(), [Script::new(), Script::new()]);
        let mut crashes = [(); 3].map(|()| CrashSpec::kill(profile, 0));
        for (disk, step, fate) in steps {
            for (script, crash) in [(&mut both, 2), (&mut alone[disk], disk)] {
                script.step(["a", "b"][disk], step);
                let crash = &mut crashes[crash];
                let events = crash.at..script.recording.events.len();
                crash.at = events.end;
                match [Part::Size, Part::Sector(1)].get(usize::from(fate)) {
                    Some(&part) => crash.lost.extend(events.map(|event| EventEffect { event, part })),
                    None if fate < 5 => crash.lost_events.extend(events),
                    None => (),
                }
            }
        }
        let left = |script: &Script, disks, crash| {
            CrashState::of(&script.on(disks).unwrap(), crash).unwrap().disk.cached_files()
        };
        let mut expected = left(&alone[0], &[], &crashes[0]);
        expected.extend(left(&alone[1], &[], &crashes[1]));
        let disks: &[&str] = if b_is_a_disk { &["a", "b"] } else { &["a"] };
        prop_assert!(left(&both, disks, &crashes[2]) == expected);
    }
}

#[test]
fn sync_covers_all_disks_and_syncfs_one() {
    let paths = |place| {
        let mut script = Script::new();
        script
            .write("a/f", 0, b"1")
            .write("b/f", 0, b"2")
            .write("f", 0, b"3");
        script.op(Op::SyncAll).within(place);
        Vec::from_iter(durable(&script.on(&["a", "b"]).unwrap()).into_keys())
    };
    assert_eq!(paths(None), ["a/f", "b/f", "f"]);
    assert_eq!(paths(Some("b/f")), ["b/f"]);
    assert_eq!(paths(Some("")), ["f"]);
}

#[test]
fn a_file_without_a_name_is_on_the_disk_of_its_directory() {
    let (mut script, file) = (Script::new(), FileId(9));
    script.write("a/f", 0, b"1").write("f", 0, b"2");
    script
        .op(Op::CreateUnnamed { file, mode: 0o600 })
        .within(Some("a"));
    script.files.insert("unnamed".into(), file);
    script.write("unnamed", 0, b"3").sync("unnamed");
    let left = durable(&script.on(&["a"]).unwrap());
    assert_eq!(Vec::from_iter(left.into_keys()), ["a/f"]);
}

#[test]
fn a_disk_that_the_program_creates_needs_no_sync_of_another() {
    let mut script = Script::new();
    let (path, mode) = ("c".to_owned(), 0o755);
    script.write("f", 0, b"1").op(Op::CreateDir { path, mode });
    script.write("c/f", 0, b"2").sync("c/f");
    let left = durable(&script.on(&["./c/"]).unwrap());
    assert_eq!(Vec::from_iter(left.into_keys()), ["c/f"]);
}

#[test]
fn a_new_block_shows_no_bytes_of_another_disk() {
    let shows_b = |disks| {
        let mut script = Script::new();
        script.write("b/f", 0, &[7; 4096]).sync("b/f");
        let file = script.file("b/f");
        script
            .op(Op::SetLen { file, len: 0 })
            .write("a/f", 0, &[1; 4096]);
        let crash = "6-5d0:7g0:7@posix-worst".parse().unwrap();
        let state = CrashState::of(&script.on(disks).unwrap(), &crash).unwrap();
        let left = state.disk.cached_files();
        left["a/f"].chunks(512).any(|sector| sector == [7; 512])
    };
    assert!(shows_b(&[]));
    assert!(!shows_b(&["a", "b"]));
}

/// Collects how many files each state has in `a` and in `b`.
struct Counts(Mutex<BTreeSet<(usize, usize)>>);

impl CrashChecker for Counts {
    fn check(&self, disk: &SimFs, _: usize) -> Result<(), String> {
        let files = disk.cached_files();
        let in_a = files.keys().filter(|path| path.starts_with("a/")).count();
        self.0.lock().unwrap().insert((in_a, files.len() - in_a));
        Ok(())
    }
}

#[test]
fn the_power_fails_on_each_disk_alone() {
    let mut script = Script::new();
    for name in 0..6 {
        script.file(&format!("a/{name}"));
        script.file(&format!("b/{name}"));
    }
    let (counts, level) = (Counts(Mutex::default()), Level::Prefixes);
    let options = Options {
        level,
        ..Options::default()
    };
    let explained = explain(&script.on(&["a", "b"]).unwrap(), options, &counts).unwrap();
    assert!(explained.complete);
    let counts = counts.0.into_inner().unwrap();
    for kept in 0..=6 {
        assert!(counts.contains(&(kept, 6)), "{kept} of a: {counts:?}");
        assert!(counts.contains(&(6, kept)), "{kept} of b: {counts:?}");
    }
}

#[test]
fn what_separate_disks_do_not_permit_is_refused() {
    #[track_caller]
    fn refuses(disk: &str, program: fn(&mut Script) -> &mut Script, expected: &str) {
        let error = program(&mut Script::new()).on(&[disk]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    refuses(
        "a",
        |it| it.rename("f", "a/f"),
        r#"operation 2 renames "f" to "a/f" on another"#,
    );
    refuses(
        "a",
        |it| {
            let (file, path) = (it.file("a/f"), "b/f".into());
            it.op(Op::Link { file, path })
        },
        "EXDEV",
    );
    refuses(
        "a",
        |it| it.op(Op::RemoveDir { path: "a".into() }),
        "stays in its place",
    );
    refuses("a", |it| it.op(Op::SyncAll), "its disk is unknown");
    refuses("c", |it| it, "does not exist");
    for outside in ["", ".", "/a", "../a", "a/../b"] {
        refuses(outside, |it| it, "must be a relative path");
    }
}
