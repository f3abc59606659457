//! Properties of the search on random programs. `runner.rs` says how to choose the cases.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use afterimage_disk::disk::SimFs;
use afterimage_disk::explain::{
    Checkpoint, CrashState, FindingKind, Options, SearchOutcome, resume_search,
};
use afterimage_disk::recording::{Outline, Recording};
use afterimage_disk::rng::{SimRng, hash};

use super::case::{FEATURES, NAMES, Names, SERIES, features};
use super::runner::{Property, for_each_case};
use super::truth::{GARBAGE, MISSING_SYNC, UNEXPLAINED, UNPREVENTABLE, are_enough, is_true};
use super::{Check, ensure, files, naive, on};

const PASS: &str = "no finding";

#[test]
fn the_programs_have_every_feature() {
    let bounds = FEATURES.map(|feature| (feature, 2..=60));
    for_each_case(Property::Features, &bounds, |case, reached| {
        reached.extend(features(&case.recording(NAMES, false)));
        Ok(())
    });
}

#[test]
fn a_complete_search_checks_every_state_of_the_naive_enumeration() {
    const MANY: &str = "more than 20 states";
    for_each_case(Property::Complete, &[(MANY, 50..=100)], |case, reached| {
        let recording = case.recording(NAMES, false);
        let checked = Mutex::new(BTreeSet::new());
        let passes = |disk: &SimFs, acks| {
            checked.lock().unwrap().insert((disk.image_hash(), acks));
            true
        };
        let outcome = Check::new(&passes).search(&recording, on(case.profile));
        let coverage = outcome.coverage;
        let is_complete = coverage.is_complete()
            && !coverage.tested_nothing()
            && coverage.acknowledgements_tested == recording.printed().count() as u64;
        ensure(is_complete, || format!("{coverage:?}"))?;
        let checked = checked.into_inner().unwrap();
        let moments = naive::moments(&recording, case.profile);
        for (count, (disk, acks)) in naive::states(&moments).enumerate() {
            reached.extend((count == 20).then_some(MANY));
            ensure(checked.contains(&(disk.image_hash(), acks)), || {
                format!("missed {:?}, {acks}", files(&disk))
            })?;
        }
        Ok(())
    });
}

#[test]
fn the_verdict_on_an_arbitrary_check_is_that_of_the_naive_enumeration() {
    const FAILS: &str = "a state of the naive enumeration fails";
    let bounds = [
        (FAILS, 55..=90),
        (MISSING_SYNC, 45..=100),
        (UNPREVENTABLE, 20..=100),
        (GARBAGE, 0..=100),
        (UNEXPLAINED, 0..=5),
    ];
    for_each_case(Property::ArbitraryCheck, &bounds, |case, reached| {
        let recording = case.recording(NAMES, false);
        let moments = naive::moments(&recording, case.profile);
        let initial = moments[0].disk.image_hash();
        let passes = |disk: &SimFs, acks: usize| {
            let image = disk.image_hash();
            image == initial || !hash(&[case.seed, image, acks as u64]).is_multiple_of(25)
        };
        let outcome = Check::new(&passes).search(&recording, on(case.profile));
        let findings = &outcome.explained.findings;
        let fails = naive::states(&moments).any(|(disk, acks)| !passes(&disk, acks));
        reached.extend(fails.then_some(FAILS));
        ensure(!fails || !findings.is_empty(), || "a false pass".to_owned())?;
        findings
            .iter()
            .try_for_each(|found| is_true(&recording, found, &passes, reached))
    });
}

#[test]
fn every_crash_id_gives_the_very_files_that_failed() {
    const WRITE_BACK: &str = "a crash ID with a write-back";
    for_each_case(
        Property::CrashIds,
        &[(WRITE_BACK, 1..=30)],
        |case, reached| {
            let recording = case.recording(NAMES, false);
            // Only a loss fails, so no kill window hides the states after it.
            let moments = naive::moments(&recording, case.profile);
            let kills = Vec::from_iter(moments.iter().map(|moment| files(&moment.disk)));
            let passes = |disk: &SimFs, acks: usize| {
                !hash(&[case.seed, disk.image_hash(), acks as u64]).is_multiple_of(6)
                    || kills.contains(&files(disk))
            };
            let check = Check {
                is_verbose: true,
                ..Check::new(&passes)
            };
            let options = Options {
                then_posix: true,
                ..on(case.profile)
            };
            for found in check.search(&recording, options).explained.findings {
                let id = found.crash.to_string();
                reached.extend(id.contains('+').then_some(WRITE_BACK));
                let CrashState { disk, promised } =
                    CrashState::of(&recording, &id.parse()?).unwrap();
                let is_same = format!("{:x}", disk.image_hash()) == found.says;
                ensure(is_same && !passes(&disk, promised), || {
                    format!("{id} gives other files")
                })?;
            }
            Ok(())
        },
    );
}

/// Whether anything is found, and what is to be synced, with the files called as in `NAMES`.
fn verdict(
    recording: &Recording,
    outcome: &SearchOutcome,
    names: Names,
) -> (bool, BTreeSet<String>) {
    let (findings, outline) = (&outcome.explained.findings, Outline::of(recording));
    let paths = findings.iter().flat_map(|found| {
        let named = found.missing.iter();
        let named = named.take(if found.one_is_enough { 1 } else { usize::MAX });
        named
            .map(|sync| sync.path.clone())
            .chain(found.other_paths(recording, &outline))
    });
    let neutral = |path: &str| {
        let parts = path.split('/').map(|part| {
            let index = names.iter().position(|name| *name == part);
            index.map_or(part, |index| NAMES[index])
        });
        Vec::from_iter(parts).join("/")
    };
    (
        !findings.is_empty(),
        paths.map(|path| neutral(&path)).collect(),
    )
}

#[test]
fn the_verdict_and_its_syncs_do_not_depend_on_what_is_irrelevant() {
    const OTHER_NAMES: Names = ["wal", "index", "manifest"];
    let bounds = [(PASS, 4..=30), (MISSING_SYNC, 60..=100)];
    for_each_case(Property::Irrelevance, &bounds, |case, reached| {
        let search = |names, with_log, is_verbose, jobs| {
            let (recording, passes) = (case.recording(names, with_log), case.check(names));
            let check = Check {
                is_verbose,
                ..Check::new(&passes)
            };
            let options = Options {
                jobs,
                ..on(case.profile)
            };
            verdict(&recording, &check.search(&recording, options), names)
        };
        let plain = search(NAMES, false, false, 1);
        reached.extend((!plain.0).then_some(PASS));
        reached.extend((!plain.1.is_empty()).then_some(MISSING_SYNC));
        let variants = [
            ("an unrelated log", search(NAMES, true, false, 1)),
            ("other names", search(OTHER_NAMES, false, false, 1)),
            ("names of a series", search(SERIES, false, false, 1)),
            ("other messages", search(NAMES, false, true, 1)),
            ("more jobs", search(NAMES, false, false, 3)),
        ];
        let differ = variants.into_iter().filter(|(_, other)| *other != plain);
        let differ = Vec::from_iter(differ);
        ensure(differ.is_empty(), || {
            format!("{plain:?}, but with {differ:?}")
        })
    });
}

#[test]
fn explanations_and_proofs_are_true() {
    const PROOF: &str = "a proof that the syncs are enough";
    const NO_CURE: &str = "left out: syncs cannot make every state pass";
    let bounds = [
        (PASS, 4..=30),
        (PROOF, 15..=100),
        (NO_CURE, 0..=72),
        (MISSING_SYNC, 65..=100),
        (UNPREVENTABLE, 55..=100),
        (GARBAGE, 1..=100),
        (UNEXPLAINED, 0..=8),
    ];
    for_each_case(Property::Explanations, &bounds, |case, reached| {
        let names = if case.seed % 5 < 2 { SERIES } else { NAMES };
        let (recording, passes) = (case.recording(names, case.seed % 7 < 2), case.check(names));
        let options = Options {
            then_posix: true,
            ..on(case.profile)
        };
        let explained = Check::new(&passes).search(&recording, options).explained;
        let mut findings = explained.findings;
        findings
            .iter()
            .try_for_each(|found| is_true(&recording, found, &passes, reached))?;
        findings.retain(|found| found.profile == case.profile);
        if findings
            .iter()
            .any(|found| found.kind != FindingKind::MissingSync)
        {
            reached.insert(NO_CURE);
            return Ok(());
        }
        reached.insert(if findings.is_empty() { PASS } else { PROOF });
        ensure(explained.proof.is_some() != findings.is_empty(), || {
            format!(
                "{} findings, and the proof {:?}",
                findings.len(),
                explained.proof
            )
        })?;
        are_enough(&recording, case.profile, &findings, &passes)
    });
}

#[test]
fn a_search_stops_before_any_check_and_claims_no_more_than_it_has_shown() {
    let bounds = [
        (PASS, 5..=35),
        (MISSING_SYNC, 40..=100),
        (UNPREVENTABLE, 25..=100),
        (GARBAGE, 0..=100),
        (UNEXPLAINED, 0..=40),
    ];
    for_each_case(Property::Stopped, &bounds, |case, reached| {
        let (recording, passes) = (case.recording(NAMES, false), case.check(NAMES));
        let whole = Check::new(&passes)
            .search(&recording, on(case.profile))
            .explained;
        let checks_max = SimRng::new(case.seed, "stop").below(whole.progress.checks);
        let check = Check {
            checks_max,
            ..Check::new(&passes)
        };
        let SearchOutcome {
            explained,
            coverage,
            ..
        } = check.search(&recording, on(case.profile));
        assert_eq!(check.checks.load(Ordering::Relaxed), checks_max);
        assert!(checks_max > 0 || coverage.tested_nothing());
        let is_pass = explained.findings.is_empty();
        reached.extend(is_pass.then_some(PASS));
        let is_hidden = coverage.left_out.is_empty() && coverage.extras_left_out.is_empty();
        ensure(!is_pass || !is_hidden, || {
            "nothing is said to be left out".to_owned()
        })?;
        explained
            .findings
            .iter()
            .try_for_each(|found| is_true(&recording, found, &passes, reached))
    });
}

#[test]
fn a_resumed_search_ends_like_one_that_was_never_stopped_and_repeats_no_pass() {
    const SAVED: &str = "a state passed before the stop";
    for_each_case(Property::Resumed, &[(SAVED, 90..=100)], |case, reached| {
        let (recording, passes) = (case.recording(NAMES, false), case.check(NAMES));
        let whole = Check::new(&passes).search(&recording, on(case.profile));
        let passed = Mutex::new(BTreeSet::new());
        let passes_once = |disk: &SimFs, acks| {
            let is_pass = passes(disk, acks);
            assert!(!is_pass || passed.lock().unwrap().insert((disk.image_hash(), acks)));
            is_pass
        };
        let resume = |checks_max, earlier: &Checkpoint| {
            let check = Check {
                checks_max,
                ..Check::new(&passes_once)
            };
            resume_search(&recording, on(case.profile), &check, earlier)
        };
        let half = whole.explained.progress.checks / 2;
        let stopped = resume(half, &Checkpoint::default()).checkpoint;
        reached.extend((!passed.lock().unwrap().is_empty()).then_some(SAVED));
        let resumed = resume(u64::MAX, &stopped);
        assert!(stopped.is_reached(&resumed.explained.progress));
        ensure(format!("{resumed:?}") == format!("{whole:?}"), || {
            format!("{resumed:?} is not {whole:?}")
        })
    });
}
