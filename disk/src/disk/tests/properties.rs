//! Property tests of the simulated disk on random scripts (`mod.rs` has their syntax), followed by
//! fixed scripts for rare cases. A `Rig` is a disk with a process that runs the script.
//!
//! `Fates` decide which pending (unsynced) effects survive a power cut. A `Keep` lists the
//! survivors explicitly.

use std::ops::{ControlFlow, Range};

use proptest::prelude::*;

use super::*;

/// One line of a script. There are only a few names, so that operations often hit the same file.
fn step() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec!["a", "b", "c", "d/a", "d/b", "e/a"]);
    // These include directories.
    let path = prop::sample::select(vec!["a", "b", "d", "e", "d/a", "d/e", "e/d"]);
    let two = (path.clone(), path.clone());
    let range = (name.clone(), 0..4000u32, 1..9000u32);
    let blocks = (name.clone(), 0..3u32, 1..3u32);
    let bytes = (b'A'..=b'Z', 1..2500u32).prop_map(|(byte, len)| format!("{}{len}", byte as char));
    prop_oneof![
        3 => name.clone().prop_map(|name| format!("create {name}")),
        2 => path.clone().prop_map(|dir| format!("mkdir {dir}")),
        1 => path.clone().prop_map(|dir| format!("rmdir {dir}")),
        3 => two.clone().prop_map(|(from, to)| format!("rename {from} {to}")),
        1 => two.clone().prop_map(|(a, b)| format!("exchange {a} {b}")),
        2 => two.prop_map(|(from, to)| format!("link {from} {to}")),
        1 => path.clone().prop_map(|path| format!("symlink x {path}")),
        1 => path.prop_map(|path| format!("fifo {path}")),
        1 => (name.clone(), bytes.clone())
            .prop_map(|(name, bytes)| format!("tmpfile {name} {bytes}")),
        1 => Just("sync_all".to_owned()),
        1 => range.clone().prop_map(|(name, at, len)| format!("punch {name} @{at} {len}")),
        1 => range.clone().prop_map(|(name, at, len)| format!("zero {name} @{at} {len}")),
        1 => range.clone().prop_map(|(name, at, len)| format!("sync {name} @{} {len}", at * 2)),
        1 => range.prop_map(|(name, at, len)| format!("keep_len {name} @{at} {len}")),
        1 => blocks.clone()
            .prop_map(|(name, at, len)| format!("insert {name} @{} {}", at * 4096, len * 4096)),
        1 => blocks
            .prop_map(|(name, at, len)| format!("collapse {name} @{} {}", at * 4096, len * 4096)),
        6 => (name.clone(), bytes.clone())
            .prop_map(|(name, bytes)| format!("write {name} {bytes}")),
        3 => (name.clone(), 0..4000u32, bytes)
            .prop_map(|(name, at, bytes)| format!("write {name} @{at} {bytes}")),
        2 => (name.clone(), 0..4000u32).prop_map(|(name, len)| format!("set_len {name} {len}")),
        1 => (name.clone(), 1..4000u32).prop_map(|(name, len)| format!("allocate {name} {len}")),
        3 => name.clone().prop_map(|name| format!("sync {name}")),
        1 => name.clone().prop_map(|name| format!("fail_sync {name}")),
        2 => (name.clone(), name.clone()).prop_map(|(from, to)| format!("rename {from} {to}")),
        2 => name.prop_map(|name| format!("unlink {name}")),
        2 => Just("sync_dir".to_owned()),
        1 => prop::sample::select(vec!["d", "e", "d/e"]).prop_map(|dir| format!("sync_dir {dir}")),
        1 => Just("kill".to_owned()),
        1 => Just("evict".to_owned()),
    ]
}

fn script(lines: Range<usize>) -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(step(), lines)
}

fn profile() -> impl Strategy<Value = Profile> {
    prop::sample::select(Profile::ALL.to_vec())
}

/// Runs the steps on a new disk. Errors, such as a write to a missing file, are ignored.
fn run_steps(profile: Profile, steps: &[String]) -> Rig {
    let mut rig = Rig::on(SimFs::with_profile(1, profile));
    for line in steps {
        let _ = rig.step(line);
        rig.disk.disarm_fails();
    }
    rig
}

fn all_fates(seed: u64) -> [Fates; 3] {
    [Fates::Lose, Fates::KeepAll, Fates::Random(seed)]
}

proptest! {
    // PROPTEST_CASES can ask for more cases.
    #![proptest_config(ProptestConfig {
        cases: ProptestConfig::default().cases.max(5000),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// The `Keep` in a crash's report, printed and parsed again, reproduces that crash.
    #[test]
    fn explicit_fates_reproduce_random_ones(
        profile in profile(),
        steps in script(0..40),
        seed in any::<u64>(),
    ) {
        let rig = run_steps(profile, &steps);
        for fates in all_fates(seed) {
            let (drawn, replayed) = (rig.disk.fork(), rig.disk.fork());
            let report = drawn.power_cut(&fates);
            let keep: Keep = report.keep.to_string().parse().unwrap();
            prop_assert_eq!(&keep, &report.keep);
            let again = replayed.power_cut(&Fates::Explicit(keep));
            prop_assert_eq!(&again, &report);
            prop_assert_eq!(drawn.durable_files(), replayed.durable_files());
            prop_assert_eq!(drawn.image_hash(), replayed.image_hash());
            prop_assert_eq!(drawn.cached_files(), replayed.cached_files());
            let unreported = after_cut(&rig.disk, &fates);
            prop_assert_eq!(drawn.durable_files(), unreported.durable_files());
            prop_assert_eq!(drawn.pending(), []);
            prop_assert_eq!(report.kept + report.lost > 0, !rig.disk.pending().is_empty());
        }
    }

    /// The predictor computes the disk's hash after a power cut without carrying the cut out.
    #[test]
    fn the_predictor_knows_what_a_power_cut_leaves(
        profile in profile(),
        steps in script(0..40),
        seed in any::<u64>(),
        subsets in prop::collection::vec(prop::collection::vec(any::<bool>(), 64), 4),
    ) {
        let rig = run_steps(profile, &steps);
        let mut predictor = rig.disk.predictor();
        prop_assert_eq!(predictor.units(), rig.disk.pending());
        let built = |fates: &Fates| after_cut(&rig.disk, fates).image_hash();
        for fates in all_fates(seed) {
            prop_assert_eq!(rig.disk.outcome_hash(&fates), built(&fates));
            prop_assert_eq!(predictor.hash_of(&fates), built(&fates));
        }
        for subset in subsets {
            let coins = subset.iter().copied().cycle();
            let kept: Vec<bool> = coins.take(predictor.units().len()).collect();
            let keep = Fates::Explicit(predictor.keep(&kept));
            prop_assert_eq!(predictor.hash(&kept), built(&keep));
        }
    }

    /// `can_leave` and `outcomes` (a hash of each possible content, up to a limit) both include the
    /// files that an actual power cut leaves. Their argument `&[]` says that no path is ignored.
    #[test]
    fn a_content_that_was_left_can_be_left(
        profile in profile(),
        steps in script(0..20),
        subset in prop::collection::vec(any::<bool>(), 64),
    ) {
        let disk = run_steps(profile, &steps).disk;
        let units = disk.pending().into_iter().zip(subset.into_iter().cycle());
        // Neither of them considers sectors of random garbage.
        let kept = units.filter(|(unit, kept)| *kept && !unit.part.is_garbage());
        let fork = after_cut(&disk, &Fates::Explicit(kept.map(|(unit, _)| unit).collect()));
        let left = fork.durable_files();
        prop_assert!(disk.can_leave(&left, &[]), "{}", show(&left));
        if let Some(outcomes) = disk.outcomes(&[], 5000) {
            // Nothing is pending after the cut, so its only outcome is the hash of `left`.
            let hash_of_left = fork.outcomes(&[], 1).unwrap();
            prop_assert!(outcomes.is_superset(&hash_of_left), "{} is not counted", show(&left));
        }
    }

    /// A `Keep` of another disk is ignored where it does not apply.
    #[test]
    fn foreign_fates_keep_only_pending_effects(
        profile in profile(),
        steps in script(0..30),
        others in script(0..30),
        seed in any::<u64>(),
    ) {
        let keep = run_steps(profile, &others).disk.power_cut(&Fates::Random(seed)).keep;
        let disk = run_steps(profile, &steps).disk;
        let pending = disk.pending();
        let report = disk.power_cut(&Fates::Explicit(keep));
        for unit in report.keep.units() {
            prop_assert!(pending.contains(&unit), "{:?} was not pending", unit);
        }
    }

    #[test]
    fn synced_data_survives(
        profile in profile(),
        before in script(0..30),
        after_it in script(0..20),
        seed in any::<u64>(),
    ) {
        let mut rig = run_steps(profile, &before);
        if rig.disk.is_read_only() {
            rig.disk.power_cut(&Fates::Random(seed));
            rig = Rig::on(rig.disk);
        }
        rig.run("create safe; write safe S1500; sync safe; sync_dir");
        for line in &after_it {
            let _ = rig.step(line);
        }
        for fates in all_fates(seed) {
            let left = files_after(&rig.disk, &fates);
            prop_assert_eq!(left.get("safe").map(Vec::as_slice), Some(&[b'S'; 1500][..]));
        }
    }

    /// Losing all pending effects leaves the durable files, and keeping all leaves the cached
    /// files. The exception is pages that a failed sync marked as clean.
    #[test]
    fn lose_leaves_the_disk_and_keep_all_the_cache(profile in profile(), steps in script(0..40)) {
        let disk = run_steps(profile, &steps).disk;
        if profile.log == MetadataLog::None {
            prop_assert_eq!(files_after(&disk, &Fates::Lose), disk.durable_files());
        }
        let has_failed_sync = steps.iter().any(|line| line.starts_with("fail_sync"));
        if !has_failed_sync {
            prop_assert_eq!(files_after(&disk, &Fates::KeepAll), disk.cached_files());
        }
    }

    #[test]
    fn a_fork_is_independent(steps in script(0..30), more in script(1..20), seed in any::<u64>()) {
        let rig = run_steps(Profile::POSIX_WORST, &steps);
        let before = (rig.disk.durable_files(), rig.disk.cached_files(), rig.disk.pending());
        let mut fork = Rig::on(rig.disk.fork());
        for line in &more {
            let _ = fork.step(line);
        }
        fork.disk.power_cut(&Fates::Random(seed));
        let now = (rig.disk.durable_files(), rig.disk.cached_files(), rig.disk.pending());
        prop_assert_eq!(before, now);
    }

    /// The incremental hash depends only on the content.
    #[test]
    fn equal_images_hash_alike(steps in script(0..40), seed in any::<u64>()) {
        let disk = run_steps(Profile::POSIX_WORST, &steps).disk;
        disk.power_cut(&Fates::Random(seed));
        let copy = copied_to_new_disk(&disk);
        prop_assert_eq!(copy.durable_files(), disk.durable_files());
        prop_assert_eq!(copy.image_hash(), disk.image_hash());
    }
}

/// The hash is right when the old name of a renamed file is reused, or its directory removed. The
/// random tests reach this about once in 40,000 cases.
#[test]
fn the_old_name_of_a_renamed_file_is_removed_before_it_is_reused() {
    for steps in [
        "mkdir d; create d/a; rename d/a a; rename a d/a; sync_dir",
        "mkdir d; symlink x d/a; rename d/a a; rmdir d; sync_dir",
    ] {
        for profile in Profile::ALL {
            let disk = Rig::after_on(profile, steps).disk;
            for seed in 0..20 {
                let fork = disk.fork();
                fork.power_cut(&Fates::Random(seed));
                assert_eq!(fork.image_hash(), disk.outcome_hash(&Fates::Random(seed)));
                assert_eq!(fork.image_hash(), copied_to_new_disk(&fork).image_hash());
            }
        }
    }
}

/// Truncated bytes that remain on the disk, past the end of the file, must not affect the hash. The
/// random tests reach this about once in a million cases.
#[test]
fn bytes_past_the_end_of_a_file_are_not_hashed() {
    let steps = "create c; write c A1674; sync_all; set_len c 0; fail_sync c; evict; sync c";
    let disk = Rig::after_on(Profile::POSIX_WORST, steps).disk;
    let fork = disk.fork();
    fork.power_cut(&Fates::Lose);
    assert_eq!(disk.outcome_hash(&Fates::Lose), fork.image_hash());
}

/// The filesystem's journal may end with the zeroing, without the new file length. `can_leave` must
/// allow that. The random tests reach this about once in a million cases.
#[test]
fn blocks_may_be_zeroed_as_the_last_thing_that_is_durable() {
    let steps = "create a; write a @2560 A1537; zero a @1 8191";
    let disk = Rig::after_on(Profile::EXT4_ORDERED, steps).disk;
    for seed in 0..2000 {
        let fork = disk.fork();
        fork.power_cut(&Fates::Random(seed));
        let left = fork.durable_files();
        assert!(disk.can_leave(&left, &[]), "seed {seed}: {}", show(&left));
    }
}

/// The write can't survive without the new file length, but the hole punched after it can.
/// `outcomes` must include that. The random tests reach this about once in a million cases.
#[test]
fn a_version_may_be_left_where_the_one_before_it_may_not() {
    let steps = "tmpfile a A1130; sync_all; write a A1431; punch a @1024 1025";
    let disk = Rig::after_on(Profile::BTRFS, steps).disk;
    let outcomes = disk.outcomes(&[], 5000).unwrap();
    for seed in 0..200 {
        let fork = disk.fork();
        fork.power_cut(&Fates::Random(seed));
        let left = fork.outcomes(&[], 1).unwrap();
        assert!(outcomes.is_superset(&left), "seed {seed}");
    }
}

/// A new disk with the same entries.
fn copied_to_new_disk(disk: &SimFs) -> SimFs {
    let copy = SimFs::new(2);
    let process = copy.process();
    let mut path_by_id: BTreeMap<u64, String> = BTreeMap::new();
    for entry in disk.entries() {
        let path = Path::new(&entry.path);
        if let Some(known) = path_by_id.insert(entry.id, entry.path.clone()) {
            process.link(Path::new(&known), path).unwrap();
            continue;
        }
        match entry.kind {
            Kind::Dir => process.create_dir(path).unwrap(),
            Kind::File { len, .. } => {
                let file = process.create_file(path).unwrap();
                file.set_len(len).unwrap();
                let piece_max = 700;
                let done = disk.extents(entry.id, piece_max, |offset, bytes| {
                    match file.write_all_at(bytes, offset) {
                        Ok(()) => ControlFlow::Continue(()),
                        Err(error) => ControlFlow::Break(error),
                    }
                });
                assert!(done.is_continue(), "{done:?}");
            }
            Kind::Symlink { target } => process.symlink(&target, path).unwrap(),
            Kind::Fifo => process.create_fifo(path).unwrap(),
            Kind::Socket => process.create_socket(path).unwrap(),
        }
    }
    copy.sync_all();
    copy
}

/// The same seed and operations give the same disk, to the last byte.
#[test]
fn a_run_repeats() {
    let run = || {
        let mut rig = Rig::on(SimFs::new(7));
        rig.disk.short_io("1/3".parse().unwrap());
        rig.disk.record_ops(true);
        rig.run("create f; write f A5000; write f B5000; create g; write g C700; unlink g");
        rig.run("write f D9000; sync_dir; rename f h");
        let names = rig.fs.list(Path::new("")).unwrap();
        let report = rig.disk.power_cut(&Fates::Random(3));
        (names, report, rig.disk.durable_files(), rig.disk.take_ops())
    };
    assert_eq!(run(), run());
}

/// Random fates also reach states that a coin toss per effect practically never would: exactly one
/// effect lost, or exactly one kept. Here, 40 sectors are pending.
#[test]
fn random_fates_find_single_effects() {
    let rig = Rig::after("create f; write f A20480; sync f; sync_dir; write f @0 B20480");
    let counts: Vec<(usize, usize)> = (0..400)
        .map(|seed| {
            let report = rig.disk.fork().power_cut(&Fates::Random(seed));
            (report.kept, report.lost)
        })
        .collect();
    for wanted in [(0, 40), (1, 39), (39, 1), (40, 0)] {
        assert!(counts.contains(&wanted), "{wanted:?} in none of 400 seeds");
    }
    assert!(counts.iter().any(|(kept, _)| (10..30).contains(kept)));
}

/// The random fates choose a write for a sector, but the filesystem's journal ends before it. The
/// sector falls back to the truncation, which survives with its length. The report must list that.
#[test]
fn the_report_lists_what_survived_and_not_what_was_chosen() {
    let profile = Profile::EXT4_ORDERED;
    let mut rig = Rig::after_on(
        profile,
        "create b; mkdir d; create c; write b A565; sync c; set_len b 1",
    );
    rig.run("unlink c; create c; write b A512");
    for seed in 0..2000 {
        let (drawn, replayed) = (rig.disk.fork(), rig.disk.fork());
        let report = drawn.power_cut(&Fates::Random(seed));
        let again = replayed.power_cut(&Fates::Explicit(report.keep.clone()));
        assert_eq!(again, report, "seed {seed}");
    }
}
