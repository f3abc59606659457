//! Compares `log verify` with a real open, on the directories that generated plans leave: as they
//! are, and with each file in turn deleted or tampered with. `AFTERIMAGE_VERIFY_SEEDS` sets how many.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::inspect::{Effect, Inspector, ProblemKind};
use afterimage_engine::store::{MemberStore, Options, Report, Store};
use afterimage_engine::{Error, Host, Job};
use afterimage_sim::disk::{Fates, SimFs};
use afterimage_sim::execute::env::SimEnv;
use afterimage_sim::plan::{MEMBER_STORE, NODE, STORE};
use afterimage_sim::rng::SimRng;
use afterimage_sim::run::RunOptions;

use super::Single;
use super::tamper::Tampering::{
    self, Delete, Flip, Garble, NewerVersion, OtherLog, Rename, Shorten,
};
use crate::check::on_disk::copies::names;
use crate::generate::plan_of_seed;
use crate::node::DIR;

fn inspector(disk: &SimFs) -> Inspector {
    Inspector::open(disk.fork().boot(), Path::new(DIR)).unwrap()
}

/// `began_alone` is `None` for a plain store.
fn open(disk: &SimFs, began_alone: Option<bool>) -> Result<(Store, Report), Error> {
    let host = Host {
        fs: disk.fork().boot(),
        env: Arc::new(SimEnv::new(1, "verify")),
    };
    let options = Options {
        segment_bytes: 1024,
        reserve_bytes: 0,
        ..Options::default()
    };
    let dir = Path::new(DIR);
    match began_alone {
        None => Store::open(host, dir, options).run(),
        Some(alone) => Job::new(MemberStore::open(host, dir, options, NODE, alone, 1 << 20)).run(),
    }
}

/// The disk after the first steps of a seed's plan, and a power cut.
fn disk_of(scenario: &str, seed: u64, rng: &mut SimRng) -> SimFs {
    let mut plan = plan_of_seed(scenario, seed, false).unwrap();
    plan.steps.truncate(rng.between(10, 60) as usize);
    let mut single = Single::new(&plan, &RunOptions::default());
    single.run_plan();
    let disk = single.disk.fork();
    disk.power_cut(&Fates::Random(seed));
    disk
}

/// The files that a problem names, except for real remains of a torn write: the loss of a newer
/// segment can bring those to light.
fn blamed(disk: &SimFs) -> BTreeSet<String> {
    let files = disk.cached_files();
    let problems = inspector(disk).verify().unwrap().problems;
    let names = problems.iter().filter_map(|problem| {
        let name = problem.path.to_str()?.trim_start_matches('/');
        let mut rest = files.get(name)?.iter().skip(problem.offset as usize);
        let is_torn =
            matches!(problem.what, ProblemKind::TornTail { .. }) && rest.any(|it| *it != 0);
        (!is_torn).then(|| name.to_owned())
    });
    names.collect()
}

fn check_blame(disk: &SimFs, before: &SimFs, what: &str) {
    let (now, then) = (disk.cached_files(), before.cached_files());
    for name in blamed(disk)
        .iter()
        .filter(|it| now.get(*it) == then.get(*it))
    {
        assert!(
            blamed(before).contains(name),
            "{what}: {name} is intact: {:?}",
            inspector(disk).verify()
        );
    }
}

/// Calls `check` with each damaged disk, the disk before the tampering, and a description.
fn for_each_disk(scenario: &str, mut check: impl FnMut(&SimFs, &SimFs, &str)) {
    const WAYS: [Tampering; 7] = [Flip, Flip, Garble, Shorten, Rename, OtherLog, NewerVersion];
    let seeds = std::env::var("AFTERIMAGE_VERIFY_SEEDS").map_or(12, |it| it.parse().unwrap());
    for seed in 0..seeds {
        let rng = &mut SimRng::new(seed, "verify");
        let before = disk_of(scenario, seed, rng);
        let names = names(&before);
        if !names.iter().any(|name| name == "hardstate") {
            continue;
        }
        check(&before, &before, &format!("{scenario} {seed}"));
        for name in names
            .iter()
            .filter(|it| *it != "LOCK" && !it.ends_with(".tmp"))
        {
            let is_empty = before.cached_files()[&format!("raft/{name}")].is_empty();
            for way in [Delete, *rng.pick(&WAYS)].into_iter().filter(|_| !is_empty) {
                let disk = before.fork();
                // The plan may have made the sector unreadable.
                let what = way
                    .apply(&*disk.boot(), name, rng)
                    .unwrap_or("is unreadable");
                disk.sync_all();
                check(&disk, &before, &format!("{scenario} {seed}: {name} {what}"));
            }
        }
    }
}

#[test]
fn verify_agrees_with_a_plain_open_and_blames_no_intact_file() {
    let mut seen = BTreeSet::new();
    for_each_disk(STORE, |disk, before, what| {
        let verified = inspector(disk).verify().unwrap();
        let refuses = verified
            .problems
            .iter()
            .any(|it| it.effect == Effect::Refuses);
        let opened = open(disk, None).map(|(_, report)| report.last_index);
        assert_eq!(refuses, opened.is_err(), "{what}: {verified:?}");
        assert_eq!(
            verified.opens.as_ref().ok().map(|it| it.last_index),
            opened.ok(),
            "{what}"
        );
        seen.insert(refuses);
        check_blame(disk, before, what);
    });
    assert_eq!(seen.len(), 2);
}

#[test]
fn verify_agrees_with_the_open_of_a_member() {
    let mut seen = BTreeSet::new();
    for_each_disk(MEMBER_STORE, |disk, before, what| {
        check_blame(disk, before, what);
        let inspector = inspector(disk);
        let opened = open(disk, Some(false))
            .map(|(store, report)| (report.last_index, MemberStore(&store).doubt()));
        let start = match inspector.verify_member() {
            Some(Ok(start)) => start,
            Some(Err(error)) => {
                seen.insert("refuses");
                return assert_eq!(error.to_string(), opened.expect_err(what).to_string());
            }
            None => {
                let is_clean = inspector.verify().unwrap().is_clean();
                return assert!(!is_clean || matches!(opened, Ok((_, None))), "{what}");
            }
        };
        assert_eq!(
            (start.last_index, start.doubt),
            opened.expect(what),
            "{what}: {start:?}"
        );
        if start.salvages {
            assert_eq!(
                start.refuses_if_alone,
                open(disk, Some(true)).is_err(),
                "{what}"
            );
        }
        let known = inspector.member().unwrap().and_then(|it| it.doubt);
        if start.salvages || start.doubt != known {
            let is_clean = inspector.verify().unwrap().is_clean();
            assert!(!is_clean || !start.problems.is_empty(), "{what}: {start:?}");
            seen.insert(if is_clean {
                "only a member notices"
            } else {
                "salvages"
            });
        }
    });
    assert_eq!(seen.len(), 3, "{seen:?}");
}
