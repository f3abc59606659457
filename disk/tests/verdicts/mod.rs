//! Tests that the search's verdicts are true: on random programs against a naive enumeration
//! (`properties`), and on programs that once got a wrong one (`examples`). `cost` counts its checks.

mod case;
mod cost;
mod examples;
mod known;
mod naive;
mod program;
mod properties;
mod runner;
mod truth;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use afterimage_disk::disk::{Kind, Profile, SimFs};
use afterimage_disk::explain::{
    CheckError, CheckRequest, Options, Progress, SearchOutcome, StateChecker, Verdict,
    search_recording,
};
use afterimage_disk::recording::Recording;

/// The length and the hash of each file.
type Files = BTreeMap<String, (u64, u64)>;

fn files(disk: &SimFs) -> Files {
    let entries = disk.entries().into_iter();
    let files = entries.filter_map(|entry| match entry.kind {
        Kind::File { len, hash } => Some((entry.path, (len, hash))),
        _ => None,
    });
    files.collect()
}

/// Whether a disk is right after this many acknowledgements.
type Passes<'a> = &'a (dyn Fn(&SimFs, usize) -> bool + Sync);

struct Check<'a> {
    passes: Passes<'a>,
    /// Whether the message describes the state. Otherwise it is always the same.
    is_verbose: bool,
    checks_max: u64,
    checks: AtomicU64,
}

impl<'a> Check<'a> {
    fn new(passes: Passes<'a>) -> Self {
        Check {
            passes,
            is_verbose: false,
            checks_max: u64::MAX,
            checks: AtomicU64::new(0),
        }
    }

    fn search(&self, recording: &Recording, options: Options) -> SearchOutcome {
        let outcome = search_recording(recording, options, self);
        assert!(outcome.error.is_none(), "{:?}", outcome.error);
        outcome
    }
}

impl StateChecker for Check<'_> {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        self.checks.fetch_add(1, Ordering::Relaxed);
        Ok(match (self.passes)(request.disk, request.acknowledged) {
            true => Verdict::Pass,
            false if self.is_verbose => Verdict::Fail(format!("{:x}", request.disk.image_hash())),
            false => Verdict::Fail("failed".to_owned()),
        })
    }

    fn go_on(&self, _: &Progress) -> bool {
        self.checks.load(Ordering::Relaxed) < self.checks_max
    }

    fn may_reject_initial_files(&self) -> bool {
        true
    }
}

fn on(profile: Profile) -> Options {
    Options {
        profile,
        ..Options::default()
    }
}

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(otherwise)
}
