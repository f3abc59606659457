//! Runs the hand-written plans for one store in `plans/`, and compares each trace with its snapshot
//! in `snapshots/`.
//!
//! A trace shows every file operation, and is reviewed like code: a fix adds a `sync` line, removes
//! a `lost` line, and turns FAIL into PASS. The trace with a planted bug shows why a rule is
//! needed.

use afterimage_engine_sim::{mutants, single};
use afterimage_sim::plan::{Action, Plan, SeedFile, Step, StoreOp};
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::{Invariant, Verdict};

/// Runs the plan `text`, with the bug `mutant` if given. Checks its trace, replay and verdict.
#[track_caller]
fn check(name: &str, text: &str, mutant: Option<&str>, verdict: Verdict) {
    let plan: Plan = text.parse().expect("a plan");
    let mutant = mutant.map(|name| mutants::find(name).expect("a mutant"));
    let options = RunOptions::with_mutant(mutant).traced(Detail::Story);
    let report = single::run_store(&plan, &options);
    // Each power cut must list the changes that survive (`keep`), so that none is random.
    let lacks_keep = |step: &Step| {
        matches!(
            step.action,
            Action::Store(StoreOp::Crash { keep: None, .. } | StoreOp::Cut { keep: None })
        )
    };
    assert!(
        !plan.steps.iter().any(lacks_keep),
        "{name}: a cut without keep"
    );
    let again = single::run_store(&report.resolved, &options);
    assert_eq!(again.digest, report.digest, "{name} replays differently");

    let about = text.lines().take_while(|line| line.starts_with('#'));
    let mut trace: String = about.map(|line| format!("{line}\n")).collect();
    let mut file = name.to_owned();
    if let Some(mutant) = options.mutant {
        trace += &format!("# With `{}` planted: {}.\n", mutant.name, mutant.what);
        file = format!("{name}@{}", mutant.name);
    }
    trace += &report.trace.expect("asked for");
    let mut settings = insta::Settings::clone_current();
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(file, trace));
    assert_eq!(report.verdict, verdict, "{name}: {trace}");
}

macro_rules! traces {
    ($($test:ident: $name:literal $(with $mutant:literal)? => $verdict:expr;)*) => {
        $(
            #[test]
            fn $test() {
                let mutant: Option<&str> = None;
                $(let mutant = Some($mutant).or(mutant);)? // `or` uses the shadowed variable
                check($name, include_str!(concat!("plans/", $name, ".plan")), mutant, $verdict);
            }
        )*
    };
}

traces! {
    torn_tail: "torn-tail" => Verdict::Pass;
    torn_snapshot: "torn-snapshot" => Verdict::Pass;
    snapshot_before_rename: "snapshot-before-rename" => Verdict::Pass;
    snapshot_before_dir_sync: "snapshot-before-dir-sync" => Verdict::Pass;
    stale_frame: "stale-frame" => Verdict::Pass;
    purge: "purge" => Verdict::Pass;
    purge_early: "purge-early" => Verdict::Pass;
    purge_unsynced: "purge-unsynced" => Verdict::Pass;
    roll: "roll" => Verdict::Pass;
    truncate_across_segments: "truncate-across-segments" => Verdict::Pass;
    recovery_crashes: "recovery-crashes" => Verdict::Pass;
    kill_then_cut: "kill-then-cut" => Verdict::Pass;
    failed_sync: "failed-sync" => Verdict::Pass;
    install_with_gap: "install-with-gap" => Verdict::Pass;
    truncate_below_snapshot: "truncate-below-snapshot" => Verdict::Pass;
    install_dir_sync_full: "install-dir-sync-full" => Verdict::Pass;
    disk_full: "disk-full" => Verdict::Pass;
    vote: "vote" => Verdict::Pass;
    first_open: "first-open" => Verdict::Pass;
    rot_in_the_middle: "rot-in-the-middle" => Verdict::Pass;
    rot_at_the_end: "rot-at-the-end" => Verdict::Pass;
    rot_at_the_end_twice: "rot-at-the-end-twice" => Verdict::Pass;
    rotten_vote: "rotten-vote" => Verdict::Pass;
    rotten_vote_twice: "rotten-vote-twice" => Verdict::Pass;
    unreadable_log: "unreadable-log" => Verdict::Pass;
    read_only: "read-only" => Verdict::Pass;
    commit_hint: "commit-hint" => Verdict::Pass;
    trail: "trail" => Verdict::Pass;
    unsynced_tail: "unsynced-tail" => Verdict::Pass;
    unsynced_sync: "unsynced-sync" => Verdict::Pass;
    unsynced_stall: "unsynced-stall" => Verdict::Pass;
    unsynced_stall_at_roll: "unsynced-stall-at-roll" => Verdict::Pass;
    purge_unsynced_planted: "purge-unsynced" with "snapshot-name-not-synced"
        => Verdict::Fail(Invariant::RecoveryAvailable);
}

/// These bugs are planted in the engine's own code, which needs the feature `mutants`.
mod planted {
    use super::*;

    traces! {
        purge_early: "purge-early" with "clean-before-snapshot"
            => Verdict::Fail(Invariant::RecoveryAvailable);
        rot_in_the_middle: "rot-in-the-middle" with "cut-durable-record"
            => Verdict::Fail(Invariant::CorruptionReported);
        rot_at_the_end: "rot-at-the-end" with "silent-torn-tail"
            => Verdict::Fail(Invariant::CorruptionReported);
    }
}

/// No coverage point shows that the seed file still reaches this order.
#[test]
fn a_short_direct_write_is_completed_to_its_sector_before_the_rest() {
    let plan = include_str!("../../seeds/torn-after-a-short-direct-write.toml");
    let plan = plan.parse::<SeedFile>().unwrap().plan;
    let report = afterimage_engine_sim::runner(None)
        .run_with(&plan, RunOptions::default().traced(Detail::Story));
    assert_eq!(report.verdict, Verdict::Pass);
    let trace = report.trace.unwrap();
    let (_, rest) = trace.split_once("@624+103  short\n").expect(&trace);
    insta::assert_snapshot!(Vec::from_iter(rest.lines().take(5).map(str::trim)).join("\n"), @"
    .31  sync       log-1.1
    .32  write      log-1.1 @727+297
    .33  sync       log-1.1
    .34  write      log-1.1 @1024+2648
    .35  sync       log-1.1  CRASH before
    ");
}
