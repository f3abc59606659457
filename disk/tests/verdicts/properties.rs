//! Properties of the search on random programs. `AFTERIMAGE_VERDICT_CASES` sets how many, or a range
//! of seeds, as in `148..149`.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use afterimage_disk::disk::{Profile, SimFs};
use afterimage_disk::explain::{
    Checkpoint, CrashState, Finding, Kind, Options, SearchOutcome, resume_search,
};
use afterimage_disk::recording::{Op, Outline, Recording};
use afterimage_disk::rng::{SimRng, hash};

use super::program::{event, random};
use super::{Check, Files, files, naive, on};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// A sync that one of these lacks is tried for all of them. Where two different syncs would each
/// do, that may decide which is named.
const SERIES: [&str; 3] = ["wal-2", "wal-1", "wal-3"];

/// Runs a property on each seed, and fails with all that break it.
fn for_each_case(property: impl Fn(u64, Profile) -> Result<(), String>) {
    let cases = std::env::var("AFTERIMAGE_VERDICT_CASES").unwrap_or_else(|_| "24".to_owned());
    let (first, end) = cases.split_once("..").unwrap_or(("0", &cases));
    let profiles = [
        Profile::EXT4_ORDERED,
        Profile::POSIX_WORST,
        Profile::XFS,
        Profile::BTRFS,
    ];
    let mut broken = Vec::new();
    for seed in first.parse().unwrap()..end.parse::<u64>().unwrap() {
        let profile = profiles[seed as usize % profiles.len()];
        if let Err(what) = property(seed, profile) {
            let recording = random(seed, NAMES, false);
            let ops: Vec<_> = recording.events.iter().map(|event| &event.op).collect();
            broken.push(format!("seed {seed} on {profile}: {what}\n    {ops:?}"));
        }
    }
    assert!(
        broken.is_empty(),
        "{} cases:\n{}",
        broken.len(),
        broken.join("\n")
    );
}

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(otherwise)
}

/// A random check that reads some of the three files. Each must be as it was at the last
/// acknowledgement or later. Some checks also reject a version that the program writes.
fn check_for(seed: u64, names: [&'static str; 3]) -> impl Fn(&SimFs, usize) -> bool + Sync {
    let moments = naive::moments(&random(seed, names, false), Profile::POSIX_WORST);
    let versions: Vec<(Files, usize)> = moments
        .iter()
        .map(|(disk, acks)| (files(disk), *acks))
        .collect();
    let mut rng = SimRng::new(seed, "check");
    let (read, rejects_empty) = (1 + rng.below(7), rng.below(4) == 0);
    move |disk, acks| {
        let found = files(disk);
        let mut read = (0..3)
            .filter(|index| read >> index & 1 == 1)
            .map(|index| names[index]);
        read.all(|name| {
            let is_rejected = rejects_empty && found.get(name).is_some_and(|(len, _)| *len == 0);
            let mut later = versions.iter().filter(|(_, then)| *then >= acks);
            !is_rejected && later.any(|(version, _)| version.get(name) == found.get(name))
        })
    }
}

/// Whether anything is found, and what is to be synced: a file by its index in `names`.
fn verdict(
    recording: &Recording,
    outcome: &SearchOutcome,
    names: [&str; 3],
) -> (bool, BTreeSet<String>) {
    let (findings, outline) = (&outcome.explained.findings, Outline::of(recording));
    let paths = findings.iter().flat_map(|found| {
        let named = found
            .missing
            .iter()
            .take(
                found
                    .missing
                    .len()
                    .min(if found.one_is_enough { 1 } else { usize::MAX }),
            );
        named
            .map(|sync| sync.path.clone())
            .chain(found.other_paths(recording, &outline))
    });
    let neutral = |path: &str| {
        names
            .iter()
            .position(|name| *name == path)
            .map_or(path, |index| NAMES[index])
            .to_owned()
    };
    (
        !findings.is_empty(),
        paths.map(|path| neutral(&path)).collect(),
    )
}

#[test]
fn a_complete_search_checks_every_state_of_the_naive_enumeration() {
    for_each_case(|seed, profile| {
        let recording = random(seed, NAMES, false);
        let checked = Mutex::new(BTreeSet::new());
        let passes = |disk: &SimFs, acks| {
            checked.lock().unwrap().insert((disk.image_hash(), acks));
            true
        };
        let coverage = Check::new(&passes).search(&recording, on(profile)).coverage;
        assert!(coverage.is_complete() && !coverage.tested_nothing());
        assert_eq!(
            coverage.acknowledgements_tested,
            recording.printed().count() as u64
        );
        let checked = checked.into_inner().unwrap();
        let mut states = naive::states(&recording, profile).into_iter();
        let missed = states.find(|(disk, acks)| !checked.contains(&(disk.image_hash(), *acks)));
        missed.map_or(Ok(()), |(disk, acks)| {
            Err(format!("missed {:?}, {acks}", files(&disk)))
        })
    });
}

#[test]
fn the_verdict_on_an_arbitrary_check_is_that_of_the_naive_enumeration() {
    for_each_case(|seed, profile| {
        let recording = random(seed, NAMES, false);
        let initial = naive::moments(&recording, profile)[0].0.image_hash();
        let passes = |disk: &SimFs, acks: usize| {
            let image = disk.image_hash();
            image == initial || !hash(&[seed, image, acks as u64]).is_multiple_of(25)
        };
        let outcome = Check::new(&passes).search(&recording, on(profile));
        let findings = &outcome.explained.findings;
        let fails = naive::states(&recording, profile)
            .iter()
            .any(|(disk, acks)| !passes(disk, *acks));
        ensure(!fails || !findings.is_empty(), || "a false pass".to_owned())?;
        findings
            .iter()
            .try_for_each(|found| is_true(&recording, found, &passes))
    });
}

#[test]
fn the_verdict_and_its_syncs_do_not_depend_on_what_is_irrelevant() {
    const OTHER_NAMES: [&str; 3] = ["wal", "index", "manifest"];
    for_each_case(|seed, profile| {
        let search = |names, with_log, is_verbose, jobs| {
            let (recording, passes) = (random(seed, names, with_log), check_for(seed, names));
            let check = Check {
                is_verbose,
                ..Check::new(&passes)
            };
            let outcome = check.search(
                &recording,
                Options {
                    jobs,
                    ..on(profile)
                },
            );
            verdict(&recording, &outcome, names)
        };
        let plain = search(NAMES, false, false, 1);
        assert_eq!(search(SERIES, false, false, 1).0, plain.0);
        let variants = [
            ("an unrelated log", search(NAMES, true, false, 1)),
            ("other names", search(OTHER_NAMES, false, false, 1)),
            ("other messages", search(NAMES, false, true, 1)),
            ("more jobs", search(NAMES, false, false, 3)),
        ];
        variants.into_iter().try_for_each(|(what, other)| {
            ensure(other == plain, || {
                format!("{plain:?}, but with {what} {other:?}")
            })
        })
    });
}

/// The recording with everything synced before each of these events.
fn synced_before(recording: &Recording, is_place: impl Fn(usize) -> bool) -> Recording {
    let mut synced = recording.clone();
    for place in (0..recording.events.len())
        .rev()
        .filter(|place| is_place(*place))
    {
        synced.events.insert(place, event(Op::SyncAll));
    }
    synced
}

/// Whether a finding describes the state that its crash ID gives, and its advice holds.
fn is_true(
    recording: &Recording,
    found: &Finding,
    passes: super::Passes<'_>,
) -> Result<(), String> {
    let (crash, kind) = (&found.crash, found.kind_name());
    assert_eq!(crash, &found.smallest);
    assert!([found.profile, Profile::POSIX_WORST].contains(&crash.profile));
    let state = CrashState::of(recording, &crash.to_string().parse().unwrap()).unwrap();
    ensure(!passes(&state.disk, state.promised), || {
        format!("{crash} ({kind}) passes")
    })?;
    let left = files(&state.disk);
    for loss in &found.lost {
        let len = left.get(&*loss.path).map(|(len, _)| *len);
        let holds = match loss.state {
            "is missing" => len.is_none(),
            "is empty" => len == Some(0),
            _ => len.is_some(),
        };
        ensure(holds, || {
            format!("{crash}: {loss:?}, but it leaves {left:?}")
        })?;
    }
    // Garbage is drawn from the number of its operation, so the syncs would change its bytes.
    if found.kind == Kind::MissingSync || found.unexplained || !crash.garbage.is_empty() {
        return Ok(());
    }
    // Event n is event 2n + 1 there.
    let synced = synced_before(recording, |_| true);
    let mut same = crash.clone();
    same.at *= 2;
    for effects in [&mut same.lost, &mut same.garbage] {
        let moved = std::mem::take(effects).into_iter().map(|mut effect| {
            effect.event = 2 * effect.event + 1;
            effect
        });
        effects.extend(moved);
    }
    let state = CrashState::of(&synced, &same).unwrap();
    ensure(!passes(&state.disk, state.promised), || {
        format!("syncs prevent {crash} ({kind})")
    })
}

#[test]
fn explanations_and_proofs_are_true() {
    for_each_case(|seed, profile| {
        let names = if seed % 5 < 2 { SERIES } else { NAMES };
        let (recording, passes) = (random(seed, names, seed % 3 == 0), check_for(seed, names));
        let options = Options {
            then_posix: true,
            ..on(profile)
        };
        let explained = Check::new(&passes).search(&recording, options).explained;
        explained
            .findings
            .iter()
            .try_for_each(|found| is_true(&recording, found, &passes))?;
        let mut findings = explained.findings;
        findings.retain(|found| found.profile == profile);
        if findings.iter().any(|found| found.kind != Kind::MissingSync) {
            return Ok(());
        }
        assert_eq!(
            explained.proof.is_some(),
            !findings.is_empty(),
            "seed {seed}"
        );
        let cured = synced_before(&recording, |at| {
            findings.iter().any(|found| found.places.contains(&at))
        });
        let mut states = naive::states(&cured, profile).into_iter();
        ensure(states.all(|(disk, acks)| passes(&disk, acks)), || {
            "the syncs are not enough".to_owned()
        })
    });
}

#[test]
fn a_search_stops_before_any_check_and_claims_no_more_than_it_has_shown() {
    for_each_case(|seed, profile| {
        let (recording, passes) = (random(seed, NAMES, false), check_for(seed, NAMES));
        let whole = Check::new(&passes)
            .search(&recording, on(profile))
            .explained;
        let checks_max = SimRng::new(seed, "stop").below(whole.progress.checks);
        let check = Check {
            checks_max,
            ..Check::new(&passes)
        };
        let SearchOutcome {
            explained,
            coverage,
            ..
        } = check.search(&recording, on(profile));
        assert_eq!(check.checks.load(Ordering::Relaxed), checks_max);
        assert!(checks_max > 0 || coverage.tested_nothing());
        let is_pass = explained.findings.is_empty();
        let is_hidden = coverage.left_out.is_empty() && coverage.extras_left_out.is_empty();
        ensure(!is_pass || !is_hidden, || {
            "nothing is said to be left out".to_owned()
        })?;
        explained
            .findings
            .iter()
            .try_for_each(|found| is_true(&recording, found, &passes))
    });
}

#[test]
fn a_resumed_search_ends_like_one_that_was_never_stopped_and_repeats_no_pass() {
    for_each_case(|seed, profile| {
        let (recording, passes) = (random(seed, NAMES, false), check_for(seed, NAMES));
        let whole = Check::new(&passes).search(&recording, on(profile));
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
            resume_search(&recording, on(profile), &check, earlier)
        };
        let half = whole.explained.progress.checks / 2;
        let stopped = resume(half, &Checkpoint::default()).checkpoint.unwrap();
        let resumed = resume(u64::MAX, &stopped);
        assert!(stopped.is_reached(&resumed.explained.progress));
        ensure(format!("{resumed:?}") == format!("{whole:?}"), || {
            format!("{resumed:?} is not {whole:?}")
        })
    });
}
