//! Tests `engine::inspect` against the engine: `verify` must predict what an open does, and a
//! repair must give a store that opens. `history::crashed(seed)` makes a disk after a random
//! workload and a crash, and `damage` corrupts it. A problem either makes the open fail
//! (`Refuses`), makes a later read fail (`FailsOnRead`), or is fixed by the open (`Heals`).

mod damage;
mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::inspect::{
    Action, Effect, Inspector, Problem, ProblemKind, Repair, Verified,
};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::{Report, Store};
use afterimage_engine::{Error, Index, Result, Term};
use afterimage_sim::disk::{CrashPoint, CrashTrigger, Fates, SimFs};
use afterimage_sim::rng::SimRng;
use afterimage_testing::{Op, StoreExt, hooked, open_seeded};

use history::{DIR, entry, open_store};

/// Verifies a copy of the disk, and checks that this changes nothing.
fn verify(disk: &SimFs) -> Verified {
    let copy = disk.fork();
    let process = copy.boot();
    let read_only = hooked(process.clone(), move |call| {
        assert!(!call.changes_disk(), "{call:?}");
        // Locking would create a missing lock file, which is a change too.
        if call.op == Op::Lock {
            process.open(call.path).expect("the lock file exists");
        }
        Ok(())
    });
    let before = copy.image_hash();
    let inspector = Inspector::open(Arc::new(read_only), Path::new(DIR)).unwrap();
    inspector.dump(|_| Ok::<_, Error>(())).unwrap();
    let verified = inspector.verify().unwrap();
    assert_eq!(copy.image_hash(), before);
    verified
}

#[derive(Debug, PartialEq, Eq)]
struct Contents {
    first: Index,
    last: Index,
    terms: Vec<Term>,
    /// Its last index, and the length of its data.
    snapshot: Option<(Index, usize)>,
    term: Term,
}

fn read(store: &Store) -> Result<Contents> {
    let mut contents = Contents {
        first: store.first_index(),
        last: store.last_index(),
        terms: Vec::new(),
        snapshot: None,
        term: store.hard_state().term,
    };
    for found in store.read_log(4000)? {
        assert_eq!(found, entry(found.term.0, found.index.0), "a wrong byte");
        contents.terms.push(found.term);
    }
    if let Some((meta, data)) = store.read_snapshot()? {
        let last = meta.last_index;
        assert!(data.iter().all(|&b| b == last.0 as u8), "a wrong byte");
        contents.snapshot = Some((last, data.len()));
    }
    Ok(contents)
}

/// Opens a copy of the disk. Returns the result of that and, if it opened, of reading it all.
fn open(disk: &SimFs) -> (Result<Report>, Option<Result<Contents>>) {
    let salt = 1 << 40; // for random numbers that no earlier open has used
    match open_store(&disk.fork(), salt) {
        Ok((store, report)) => (Ok(report), Some(read(&store))),
        Err(e) => (Err(e), None),
    }
}

fn refuses(verified: &Verified) -> bool {
    has_problem(verified, Effect::Refuses)
}

fn has_problem(verified: &Verified, effect: Effect) -> bool {
    verified.problems.iter().any(|p| p.effect == effect)
}

/// Checks that `verify` foretells what an open does. `what` names the case in a failure.
fn check_verify(disk: &SimFs, what: &str) -> Verified {
    let verified = verify(disk);
    let (opened, contents) = open(disk);
    assert_eq!(refuses(&verified), opened.is_err(), "{what}: {verified:#?}");
    // No place is reported twice.
    let mut places = BTreeSet::new();
    for problem in &verified.problems {
        let missing = (problem.path == Path::new(DIR)).then(|| problem.what.to_string());
        let is_new = places.insert((&problem.path, problem.offset, missing));
        assert!(is_new, "{what}: {verified:#?}");
    }
    match (&verified.opens, &opened) {
        (Ok(predicted), Ok(report)) => {
            assert_eq!(predicted.first_index, report.first_index, "{what}");
            assert_eq!(predicted.last_index, report.last_index, "{what}");
            assert_eq!(predicted.hard_state, report.hard_state, "{what}");
            assert_eq!(predicted.snapshot, report.snapshot, "{what}");
            assert_eq!(predicted.proven_index, report.proven_index, "{what}");
            assert_eq!(predicted.torn_tail, report.torn_tail, "{what}");
            assert_eq!(predicted.ambiguous_tail, report.ambiguous_tail, "{what}");
            assert_eq!(predicted.bad_hard_state_slot, report.bad_hard_state_slot);
        }
        (Err(predicted), Err(error)) => {
            assert_eq!(predicted.to_string(), error.to_string(), "{what}");
        }
        (predicted, opened) => panic!("{what}: {predicted:?} but {opened:?}"),
    }
    if let Err(Error::Corrupt {
        path,
        offset,
        what: found,
    }) = &opened
    {
        use afterimage_engine::Corruption::{BrokenChain, Committed, DurableRecord, Gap};
        let misses_entries = matches!(
            found,
            BrokenChain | DurableRecord | Gap { .. } | Committed { .. }
        );
        // An open names the file at which it misses entries. `verify` then names the directory.
        let named = |p: &Problem| {
            let is_there = p.path == *path && p.offset == *offset;
            p.effect == Effect::Refuses && (is_there || misses_entries && p.path == Path::new(DIR))
        };
        assert!(verified.problems.iter().any(named), "{what}: {verified:#?}");
    }
    if let Some(contents) = contents {
        let read_fails = has_problem(&verified, Effect::FailsOnRead);
        assert_eq!(
            contents.is_err(),
            read_fails,
            "{what}: {contents:?} {verified:#?}"
        );
    }
    verified
}

fn repairer(disk: &SimFs) -> Inspector {
    Inspector::open_to_repair(disk.boot(), Path::new(DIR)).expect("it is a log directory")
}

fn repair(disk: &SimFs, backup: &str) -> Result<Repair> {
    let mut inspector = repairer(disk);
    let repair = inspector.propose()?;
    if repair.is_possible() {
        inspector.back_up(&PathBuf::from(backup))?;
        // Temporary files get random names, which must differ from those that an interrupted
        // attempt left. The two attempts use backup paths of different lengths.
        let salt = backup.len() as u64 * 1000;
        inspector.carry_out(&repair, &CountingEnv::after(salt))?;
    }
    Ok(repair)
}

/// Repairs a copy of the disk. Checks the backup, and that the store opens with only the announced
/// loss. A repair is *possible* if the store would open after it, even with problems left in
/// `unmended`. If it is not possible, nothing may change.
fn check_repair(disk: &SimFs, verified: &Verified, what: &str) -> Repair {
    let (before, contents) = open(disk);
    let repaired = disk.fork();
    // Make everything durable, so that the power cut below can lose only the repair's writes.
    repaired.power_cut(&Fates::KeepAll);
    let files = |disk: &SimFs, dir: &str| {
        let mut files = disk.cached_files();
        files.retain(|name, _| name.starts_with(dir) && !name.ends_with("LOCK"));
        files.into_values().collect::<Vec<_>>()
    };
    let original = files(disk, "raft/");
    let repair = repair(&repaired, "/backup").expect("no I/O error");
    let changes = !repair.actions.is_empty();
    assert_eq!(
        verified.is_clean(),
        !changes && repair.unmended.is_empty(),
        "{what}: {repair:#?}"
    );
    if !repair.is_possible() {
        assert_eq!(files(&repaired, "raft/"), original, "{what}: changed");
        return repair;
    }
    assert_eq!(files(&repaired, "backup/"), original, "{what}: bad backup");
    // The repair must survive a power cut that loses everything unsynced.
    repaired.power_cut(&Fates::Lose);
    let after = check_verify(&repaired, what);
    assert_eq!(
        after.is_clean(),
        repair.unmended.is_empty(),
        "{what}: {repair:#?} {after:#?}"
    );
    let (report, now) = open(&repaired);
    let report = report.unwrap_or_else(|e| panic!("{what}: {e} after {repair:#?}"));
    if let Some(loss) = &repair.loss {
        assert_eq!(report.last_index, loss.from.prev(), "{what}: {loss:?}");
    }
    // If the store was readable before the repair, its contents must not change.
    if let (Ok(before), Some(Ok(contents)), Some(Ok(now))) = (&before, contents, &now) {
        assert_eq!(before.last_index, report.last_index, "{what}: {repair:#?}");
        assert_eq!(&contents, now, "{what}");
    }
    repair
}

#[test]
fn verify_says_what_an_open_does_after_any_crash() {
    let mut torn = 0;
    for seed in 0..1000 {
        let disk = history::crashed(seed);
        let what = format!("seed {seed}");
        if !has_files(&disk) {
            continue;
        }
        let verified = check_verify(&disk, &what);
        for problem in &verified.problems {
            assert!(
                matches!(problem.what, ProblemKind::TornTail { .. }),
                "{what}: a crash alone left {problem:?}"
            );
            torn += 1;
        }
        check_repair(&disk, &verified, &what);
    }
    // Torn tails are rare: the cut must hit the write of a batch that spans several sectors.
    assert!(torn >= 5, "{torn}");
}

#[test]
fn verify_says_what_an_open_does_with_rot_and_repair_mends_it() {
    let mut seen = BTreeMap::new();
    for seed in 0..1500 {
        let disk = history::crashed(seed);
        let mut rng = SimRng::new(seed, "damage");
        let damages = damage::damage(&disk, &mut rng);
        let what = format!("seed {seed}, {damages:?}");
        if !has_files(&disk) {
            continue;
        }
        let verified = check_verify(&disk, &what);
        let repair = check_repair(&disk, &verified, &what);
        for case in cases(&verified, &repair) {
            *seen.entry(case).or_insert(0) += 1;
        }
    }
    assert_eq!(seen.values().filter(|&&n| n >= 5).count(), 9, "{seen:?}");
}

/// Which of the nine cases that must be tested this directory and its repair show.
fn cases(verified: &Verified, repair: &Repair) -> Vec<&'static str> {
    let outcomes = [
        ("refuses", refuses(verified)),
        ("fails on read", has_problem(verified, Effect::FailsOnRead)),
        ("heals", has_problem(verified, Effect::Heals)),
        ("not mended", !repair.is_possible()),
        ("mended", repair.is_possible() && refuses(verified)),
    ];
    let shown = outcomes.iter().filter(|(_, holds)| *holds);
    let actions = repair.actions.iter().map(|action| match action {
        Action::EndLog { .. } => "log ended",
        Action::Remove { why, .. } if why.contains("covers") => "covered file removed",
        Action::Remove { .. } => "other file removed",
        Action::RewriteSlot { .. } => "slot rewritten",
    });
    shown.map(|(case, _)| *case).chain(actions).collect()
}

/// A power cut may come before any of the store's files has a name.
fn has_files(disk: &SimFs) -> bool {
    let files = disk.cached_files();
    files.keys().any(|name| name.starts_with("raft/"))
}

#[test]
fn a_power_cut_in_a_repair_leaves_what_can_be_repaired() {
    let mut cuts = 0;
    for seed in 0..150 {
        let disk = history::crashed(seed);
        damage::damage(&disk, &mut SimRng::new(seed, "damage"));
        if !disk.cached_files().contains_key("raft/hardstate") {
            continue;
        }
        let uninterrupted = disk.fork();
        let proposed = repair(&uninterrupted, "/backup").expect("no I/O error");
        if !proposed.is_possible() || proposed.actions.is_empty() {
            continue;
        }
        let (_, expected) = open(&uninterrupted);
        for nth in 1.. {
            let cut = disk.fork();
            cut.arm_crash(CrashTrigger {
                pattern: "*".parse().expect("a pattern"),
                nth,
                point: CrashPoint::ALL[nth as usize % 3],
            });
            let _ = repair(&cut, "/backup");
            if !cut.crash_fired() {
                break;
            }
            cut.power_cut(&Fates::Random(seed * 1000 + nth));
            cuts += 1;
            let what = format!("seed {seed}, cut {nth}, {proposed:#?}");
            repair(&cut, "/backup-2").unwrap_or_else(|e| panic!("{what}: {e}"));
            let (report, found) = open(&cut);
            report.unwrap_or_else(|e| panic!("{what}: {e}"));
            match (&found, &expected) {
                (Some(Ok(found)), Some(Ok(expected))) => assert_eq!(found, expected, "{what}"),
                (found, expected) => assert_eq!(
                    matches!(found, Some(Err(_))),
                    matches!(expected, Some(Err(_))),
                    "{what}"
                ),
            }
        }
    }
    assert!(cuts > 500, "{cuts}");
}

/// If the snapshot is gone and the log lacks the entries that it covered, the data is lost for
/// good. No repair may be offered.
#[test]
fn a_log_whose_snapshot_is_lost_is_not_repaired() {
    let mut seen = 0;
    for seed in 0..300 {
        let disk = history::crashed(seed);
        let snapshot = Path::new("raft/snapshot");
        if disk.boot().unlink(snapshot).is_err() {
            continue;
        }
        let what = format!("seed {seed}");
        let verified = check_verify(&disk, &what);
        let repair = check_repair(&disk, &verified, &what);
        let lost = |p: &Problem| matches!(p.what, ProblemKind::NoSnapshot { .. });
        if verified.problems.iter().any(lost) {
            assert!(!repair.is_possible(), "{what}: {repair:#?}");
            seen += 1;
        }
    }
    assert!(seen >= 5, "{seen}");
}

#[test]
fn a_backup_that_does_not_fit_changes_nothing() {
    let disk = history::crashed(3);
    disk.power_cut(&Fates::KeepAll);
    let files = |disk: &SimFs| {
        let mut files = disk.cached_files();
        files.retain(|_, bytes| !bytes.is_empty());
        files
    };
    let before = files(&disk);
    disk.limit_space(Some(512));
    let inspector = repairer(&disk);
    let full = inspector.back_up(Path::new("/backup"));
    assert!(full.is_err_and(|e| e.is_no_space()));
    assert_eq!(files(&disk), before);
    // Once there is space, the failed attempt does not block the next one.
    disk.limit_space(None);
    inspector
        .back_up(Path::new("/backup"))
        .expect("there is space");
    let exists = inspector.back_up(Path::new("/backup"));
    assert!(exists.is_err(), "it is never overwritten");
}

#[test]
fn the_error_for_a_locked_directory_names_the_holder() {
    let disk = SimFs::new(1);
    let fs = disk.boot();
    let store = open_seeded(fs.clone(), 0, DIR, history::options(1024));
    let refused = Inspector::open(fs.clone(), Path::new(DIR)).expect_err("it is open");
    assert!(
        refused.to_string().contains("held by incarnation 1"),
        "{refused}"
    );
    drop(store);
    Inspector::open(fs.clone(), Path::new(DIR)).expect("it is free");
    let none = Inspector::open(fs, Path::new("/")).expect_err("no log there");
    assert!(matches!(none, Error::NotALog { .. }), "{none}");
}
