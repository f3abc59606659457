//! Large recordings: one whose bytes are in a file behaves like one in memory.
#![allow(clippy::disallowed_methods)] // Real files.

use std::ops::ControlFlow;
use std::sync::Arc;

use afterimage_disk::disk::{Kind, Profile, SimFs};
use afterimage_disk::explain::{CrashSpec, CrashState};
use afterimage_disk::recording::{
    Allocate, DataFile, Existing, FileId, Node, Op, Recording, Spilled, finished,
};
use proptest::prelude::*;

use crate::script::Script;

/// Each sector is different, except for a run of zeros.
fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![seed as u8 | 1; len];
    for (number, part) in (seed << 16..).zip(bytes.as_chunks_mut::<200>().0) {
        part[..8].copy_from_slice(&number.to_le_bytes());
    }
    bytes[len / 2..len / 2 + len / 8].fill(0);
    bytes
}

fn backed(whole: &Recording, memory_max: u64) -> Recording {
    let file = DataFile::new(tempfile::tempfile().unwrap());
    file.append(&whole.data).unwrap();
    Recording {
        spilled: Some(Spilled::new(Arc::new(file), memory_max)),
        data: Vec::new(),
        ..whole.clone()
    }
}

/// With the file `old`, which has these extents.
fn with_old_file(extents: &[(u64, usize)]) -> Script {
    let (mut script, file) = (Script::new(), FileId(0));
    let data = &mut script.recording.data;
    let extents = extents.iter().map(|(offset, len)| {
        data.extend(noise(*offset, *len));
        (*offset, data.len() - len..data.len())
    });
    let (len, extents) = (500_000, extents.collect());
    script.recording.before.push(Existing {
        path: "old".into(),
        mode: 0o644,
        node: Node::File { file, len, extents },
    });
    script.files.insert("old".into(), file);
    script
}

/// All that can be seen of a disk, by each way of reading it.
fn seen(disk: &SimFs) -> impl PartialEq + use<> {
    let mut extents = Vec::new();
    for entry in disk.entries() {
        if let Kind::File { .. } = entry.kind {
            let _ = disk.extents(entry.id, 50_000, |offset, bytes| {
                extents.push((offset, bytes.to_vec()));
                ControlFlow::<()>::Continue(())
            });
        }
    }
    (
        disk.image_hash(),
        disk.entries(),
        disk.pending(),
        extents,
        disk.cached_files(),
    )
}

fn offsets() -> impl Strategy<Value = u64> {
    prop_oneof![0..600_000u64, (0..40u64).prop_map(|group| group << 14)]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        max_shrink_iters: 50,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn paging_changes_no_crash_state(
        profile in proptest::sample::select(Profile::ALL.to_vec()),
        old in prop::collection::vec((offsets(), 1..200_000usize), 0..4),
        unsynced_max in prop::option::of(100_000..500_000u64),
        steps in prop::collection::vec((0..10u8, any::<bool>(), offsets(), 1..500_000usize, any::<bool>()), 12..24),
    ) {
        let (mut script, mut crash) = (with_old_file(&old), CrashSpec::kill(profile, 0));
        for (seed, (kind, is_old, offset, len, is_lost)) in (1..).zip(steps) {
            let path = if is_old { "old" } else { "new" };
            let file = script.file(path);
            match kind {
                0..=4 => script.write(path, offset, &noise(seed, len)),
                5 => script.write(path, offset, &noise(seed, len % 700 + 1)),
                6 => script.op(Op::SetLen { file, len: offset }),
                7 => script.op(Op::Allocate { file, offset, len: len as u64, how: Allocate::PunchHole }),
                _ => script.sync(path),
            };
            crash.at = script.recording.events.len();
            crash.lost_events.extend(is_lost.then_some(crash.at - 1));
        }
        let mut whole = script.on(&[]).unwrap();
        if let Some(max) = unsynced_max {
            whole.limit_unsynced(max);
        }
        let backed = backed(&whole, u64::MAX);
        let running = |recording| seen(&finished(recording, profile).unwrap());
        prop_assert!(running(&backed) == running(&whole));
        let left = |recording| seen(&CrashState::of(recording, &crash).unwrap().disk);
        prop_assert!(left(&backed) == left(&whole));
    }
}

#[test]
fn where_the_bytes_are_shows_in_no_file_and_no_fingerprint() {
    let mut script = with_old_file(&[(0, 3000)]);
    let mut whole = script.write("new", 7, b"first").on(&[]).unwrap();
    let mut backed = backed(&whole, u64::MAX);
    assert!(backed.data.is_empty());
    // As the recording of a recovery is appended.
    for recording in [&mut whole, &mut backed] {
        let mut event = recording.events[1].clone();
        let Op::Write { data, .. } = &mut event.op else {
            panic!("{event:?}")
        };
        *data = recording.push_bytes(b"more");
        recording.events.push(event);
    }
    assert_eq!(backed.fingerprint(), whole.fingerprint());
    let file = tempfile::NamedTempFile::new().unwrap();
    backed.save(file.path()).unwrap();
    assert_eq!(Recording::load(file.path()).unwrap(), whole);
    let copy = backed.clone();
    assert_eq!(backed.into_memory().unwrap(), whole);
    let on_disk = |recording| seen(&finished(recording, Profile::XFS).unwrap());
    assert!(on_disk(&copy) == on_disk(&whole));
}

#[test]
fn a_replay_that_needs_too_much_memory_is_refused() {
    let mut script = with_old_file(&[(0, 2 << 20)]);
    let (file, len) = (FileId(0), 0);
    let whole = script.op(Op::SetLen { file, len }).on(&[]).unwrap();
    finished(&backed(&whole, 8 << 20), Profile::XFS).unwrap();
    let error = finished(&backed(&whole, 3 << 19), Profile::XFS).unwrap_err();
    let expected = "2 MiB of unsynced changes need more than the memory limit of 1.5 MiB";
    assert!(error.to_string().starts_with(expected), "{error}");
}
