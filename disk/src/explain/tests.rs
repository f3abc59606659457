//! Tests each part of the search without those that build on it.

use super::cause::Reason;
use super::diagnosis::diagnose;
use super::passes::{PassLog, Stage, stages};
use super::timeline::{Syncs, Timeline};
use super::walker::{Subject, Walk, Walker};
use super::*;
use crate::recording::{Recording, SyncScope, Tape};
use afterimage_fs::Fs;

/// `b` must not exist without `a`.
struct InOrder;

impl StateChecker for InOrder {
    fn check(&self, request: &CheckRequest<'_>) -> Result<Verdict, CheckError> {
        let has = |path| request.disk.entries().iter().any(|it| it.path == path);
        let passes = has("a") || !has("b");
        Ok(passes.then_some(()).ok_or("no a".to_owned()).into())
    }
}

/// Runs a test on a program that creates the directories `a`, `x`, `b` and `y`.
fn with_walker(profile: Profile, test: impl FnOnce(&mut Walker<'_>)) {
    let tape = Tape::appending(SimFs::new(1).boot(), Recording::default());
    for path in ["a", "x", "b", "y"] {
        tape.create_dir(path.as_ref()).unwrap();
    }
    let (recording, earlier) = (tape.take(), Checkpoint::default());
    let timeline = |profile| Timeline::new(&recording, profile).unwrap();
    workers::Workers::run(&InOrder, 1, |workers| {
        let subject = Subject {
            events: &events::Events::of(&recording),
            verdicts: &verdicts::Verdicts::new(workers, &earlier),
            options: &Options::default(),
            unordered: &timeline(Profile::POSIX_WORST),
        };
        test(&mut Walker::new(subject, &timeline(profile)));
    });
}

fn next_failure(walker: &mut Walker<'_>, from: usize) -> Option<crash::FailedState> {
    let walk = Walk::of(from..5, Strategy::Likely);
    walker.find_failure(&Syncs::new(), &walk).unwrap().failure
}

#[test]
fn a_state_gets_its_verdict_once_and_none_after_a_stop() {
    with_walker(Profile::XFS, |walker| {
        let verdicts = walker.subject().verdicts;
        let moment = walker.timeline().moment(&Syncs::new(), 4).unwrap();
        let verdict = |id: &str| verdicts.check_crash(&moment, &id.parse().unwrap()).1;
        assert_eq!(verdict("4"), verdict("4-0"), "the journal keeps `a`");
        verdicts.stop(None);
        assert_eq!((verdict("4"), verdict("4-3")), (Some(Verdict::Pass), None));
        assert_eq!(verdicts.progress().checks, 1);
    });
}

#[test]
fn each_walker_has_its_own_profile_and_excuses() {
    with_walker(Profile::XFS, |walker| {
        assert!(next_failure(walker, 0).is_none());
        let mut unordered = walker.on_unordered();
        let found = next_failure(&mut unordered, 0).unwrap();
        unordered.excused().excuse(&found, &found);
        assert!(next_failure(&mut unordered, 0).is_none());
        assert!(next_failure(&mut walker.on_unordered(), 0).is_some());
    });
}

#[test]
fn a_diagnosis_finds_the_first_moment_and_the_sync_and_repeats_are_merged() {
    with_walker(Profile::BTRFS, |walker| {
        let late = next_failure(walker, 4).unwrap();
        let cause = diagnose(walker, &late, &[]).unwrap().unwrap();
        assert_eq!(cause.smallest.crash.to_string(), "3-0n@btrfs");
        assert_eq!(cause.reason, Reason::OneSyncMissing);
        assert_eq!(cause.syncs, [(SyncScope::Dir("".into()), 0)]);
        let mut again = cause.clone();
        again.smallest.message = "other words".to_owned();
        let found = merge::findings(walker.subject(), vec![cause, again]).unwrap();
        assert_eq!((found.len(), &*found[0].also[0]), (1, "other words"));
    });
}

#[test]
fn the_stages_end_with_a_proof_and_only_the_whole_level_completes_a_search() {
    let (options, mut log) = (Options::default(), PassLog::default());
    let stages = stages(options.level);
    assert!(matches!(stages, [.., Stage::Proof, Stage::Alternatives]));
    let pass = Pass {
        profile: options.profile,
        strategy: Strategy::Level(options.level),
        events: 9,
    };
    for caps in [None, Some([states::Cap::Narrow].into()), Some([].into())] {
        assert!(!log.left_out(&options, 9, "").is_complete());
        log.add(pass, caps);
    }
    assert!(log.left_out(&options, 9, "").is_complete());
}
