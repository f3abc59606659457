//! A recording with a limit on its unsynced data has fewer crash states than one without. Each must
//! be a possible one, and they must still show what is not synced.

use std::collections::BTreeMap;

use afterimage_disk::disk::{Fates, Part, Profile, SimFs, Unit};
use afterimage_disk::explain::{CrashSpec, CrashState};
use afterimage_disk::recording::{Op, Recording, finished};
use afterimage_disk::rng::SimRng;
use proptest::prelude::*;

use crate::script::Script;

const BLOCK: usize = 4096;

fn limited(script: &Script, blocks: u64) -> Recording {
    let mut recording = script.on(&[]).unwrap();
    recording.limit_unsynced(blocks * BLOCK as u64);
    recording
}

fn fill(script: &mut Script, path: &str, blocks: u8, first_byte: u8) {
    for block in 0..blocks {
        let offset = u64::from(block) * BLOCK as u64;
        script.write(path, offset, &[first_byte + block; BLOCK]);
    }
}

fn left(disk: &SimFs, fates: &Fates) -> BTreeMap<String, Vec<u8>> {
    let disk = disk.fork();
    disk.power_cut_unreported(fates);
    disk.cached_files()
}

fn is_garbage(unit: &Unit) -> bool {
    matches!(unit.part, Part::Garbage(_))
}

#[test]
fn a_large_write_hides_no_missing_sync() {
    for how in ["new", "overwritten", "truncated", "sparse"] {
        let mut script = Script::new();
        if how != "new" {
            let (file, len) = (script.file("large"), 40 * BLOCK as u64);
            match how {
                "sparse" => drop(script.op(Op::SetLen { file, len })),
                _ => fill(&mut script, "large", 40, 1),
            }
        }
        script.write("value", 0, b"1").op(Op::SyncAll);
        script.write("next", 0, b"2").sync("next");
        script.rename("next", "value");
        if how == "truncated" {
            let (file, len) = (script.file("large"), 0);
            script.op(Op::SetLen { file, len });
        }
        fill(&mut script, "large", 40, 100);
        for profile in Profile::ALL {
            let disk = finished(&limited(&script, 8), profile).unwrap();
            assert!(disk.has_written_back());
            let plain = finished(&script.on(&[]).unwrap(), profile).unwrap();
            let files = left(&disk, &Fates::Lose);
            assert_eq!(files["value"], b"1", "{how}, {profile}");
            assert!(files == left(&plain, &Fates::Lose), "{how}, {profile}");
        }
    }
}

#[test]
fn overwrites_persist_without_an_earlier_rename() {
    let mut script = Script::new();
    fill(&mut script, "large", 20, 1);
    script
        .write("old", 0, b"1")
        .op(Op::SyncAll)
        .rename("old", "new");
    let rename = script.recording.events.len() - 1;
    fill(&mut script, "large", 20, 100);
    let (file, data_only) = (script.file("large"), true);
    let mut scripts = [script.clone(), script.clone(), script];
    scripts[1].op(Op::Sync { file, data_only });
    scripts[2].op(Op::Sync { file, data_only }).only(0..1);
    for script in scripts {
        let mut crash = CrashSpec::kill(Profile::EXT4_ORDERED, script.recording.events.len());
        crash.lost_events.insert(rename);
        let state = CrashState::of(&limited(&script, 8), &crash).unwrap();
        let files = state.disk.cached_files();
        assert_eq!((files["large"][0], files.contains_key("old")), (100, true));
    }
}

#[test]
fn the_latest_writes_are_lost_one_by_one_and_the_older_ones_together() {
    let mut script = Script::new();
    script.file("large");
    fill(script.op(Op::SyncAll), "large", 100, 1);
    let (plain, limited) = (script.on(&[]).unwrap(), limited(&script, 16));
    for profile in Profile::ALL {
        assert!(!finished(&plain, profile).unwrap().has_written_back());
        let blocks_left = |lost: usize| {
            let mut crash = CrashSpec::kill(profile, plain.events.len());
            crash.lost_events.extend(crash.at - lost..crash.at);
            let state = CrashState::of(&limited, &crash).unwrap();
            state.disk.cached_files()["large"].len() / BLOCK
        };
        let left = [0, 1, 8, 18, 100].map(blocks_left);
        assert_eq!(left, [100, 99, 92, 0, 0], "{profile}");
    }
}

#[test]
fn a_sync_makes_the_old_changes_durable_if_it_builds_on_them() {
    let (mut of_dir, mut of_range) = (Script::new(), Script::new());
    for script in [&mut of_dir, &mut of_range] {
        script.write("large", 0, &[1; BLOCK]).op(Op::SyncAll);
    }
    let (file, len) = (of_dir.file("large"), 0);
    of_dir.op(Op::SetLen { file, len }).file("a/after");
    fill(&mut of_dir, "large", 20, 100);
    of_dir.op(Op::SyncDir { path: "a".into() });
    fill(&mut of_range, "large", 20, 100);
    of_range.sync("large").only(0..1);
    for script in [of_dir, of_range] {
        let disk = finished(&limited(&script, 8), Profile::XFS).unwrap();
        assert_eq!(left(&disk, &Fates::Lose)["large"][0], 100);
    }
}

/// `synced_after`: for each of the two files, the step after which a sync of it is added.
fn program(steps: &[(u8, bool, u64, usize)], synced_after: [Option<u8>; 2]) -> Script {
    let mut script = Script::new();
    fill(&mut script, "x", 2, 200);
    script.write("y", 0, &[199; 100]).op(Op::SyncAll);
    let mut paths = ["x".to_owned(), "y".to_owned()];
    for (number, (kind, is_y, offset, len)) in (1..).zip(steps.iter().copied()) {
        let path = &mut paths[usize::from(is_y)];
        let (file, offset) = (script.file(path), offset * 1500);
        match kind {
            0..=7 => script.write(path, offset, &vec![number; len * 2048]),
            8 => script.op(Op::SetLen { file, len: offset }),
            9 | 10 => {
                let old = std::mem::replace(path, format!("a/{number}"));
                script.rename(&old, path)
            }
            11 => script.write(&format!("b/{number}"), 0, b"small"),
            12 => script.op(Op::SyncDir { path: "b".into() }),
            13 => script.op(Op::Sync {
                file,
                data_only: true,
            }),
            14 => script.sync(path).only(offset..offset + 100),
            _ => {
                // On ext4, a rename that replaces a file allocates the delayed blocks.
                let old = std::mem::replace(path, format!("a/{number}"));
                script.file(path);
                script.rename(&old, path)
            }
        };
        for (path, after) in paths.iter().zip(synced_after) {
            if after == Some(number) {
                script.sync(path);
            }
        }
    }
    script
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn each_state_after_write_back_is_possible_without_it(
        profile in proptest::sample::select(Profile::ALL.to_vec()),
        steps in prop::collection::vec((0..16u8, any::<bool>(), 0..10u64, 1..3usize), 4..12),
        cuts in prop::collection::vec((0..8u32, any::<u64>()), 6),
    ) {
        let script = program(&steps, [None; 2]);
        let disk = finished(&limited(&script, 1), profile).unwrap();
        let mut predictor = disk.predictor();
        let units = predictor.units().to_vec();
        let mut choices = vec![vec![false; units.len()]];
        choices.extend(cuts.into_iter().map(|(rarity, seed)| {
            let mut coins = SimRng::new(seed, "kept");
            let is_kept = |unit| coins.below(1 << rarity) == 0 && !is_garbage(unit);
            units.iter().map(is_kept).collect()
        }));
        for kept in choices {
            let cut = disk.fork();
            cut.power_cut_unreported(&Fates::Explicit(predictor.keep(&kept)));
            prop_assert_eq!(cut.image_hash(), predictor.hash(&kept));
            // A block that the kernel has written back can tear later, as it can after a sync.
            let after = || [None].into_iter().chain((1..=steps.len() as u8).map(Some));
            let mut syncs = after().flat_map(|x| after().map(move |y| [x, y]));
            let files = cut.cached_files();
            let is_possible = syncs.any(|syncs| {
                let recording = program(&steps, syncs).on(&[]).unwrap();
                finished(&recording, profile).unwrap().can_leave(&files, &[])
            });
            prop_assert!(is_possible, "{}", predictor.keep(&kept));
        }
        let all = Vec::from_iter(units.iter().map(|unit| !is_garbage(unit)));
        prop_assert!(left(&disk, &Fates::Explicit(predictor.keep(&all))) == disk.cached_files());
    }
}
