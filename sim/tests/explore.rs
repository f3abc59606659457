//! Cuts the power at every file operation of the workloads in `WORKLOADS`, also with torn writes.
//! The engine must break no invariant, and planted bugs (mutants) must be found.

use afterimage_engine_sim::explore::{Bounds, Explored, Level, explore};
use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_engine_sim::named::{NamedPlan, WORKLOADS};
use afterimage_engine_sim::{mutants, single};
use afterimage_sim::plan::seed_file::Expectation;
use afterimage_sim::plan::{MEMBER_STORE, Plan, SeedFile};
use afterimage_sim::run::{Detail, RunOptions};
use afterimage_sim::verdict::Verdict;

const JOBS: usize = 2;

fn describe(explored: &Explored) -> String {
    let violations = explored.violations.iter().map(|found| {
        format!(
            "{:?} at {}\nreplayed: {}\n{}\n",
            found.violation,
            found.crash_point(),
            found.replayed,
            found.plan
        )
    });
    violations.collect()
}

/// A part of `exhaustive.rs` that takes a second.
#[test]
fn the_engine_survives_one_crash_of_every_workload() {
    let both_stores = |it: &'static NamedPlan| {
        let plans = [Some(it.plan()), it.plain_plan()].into_iter().flatten();
        plans.map(move |plan| (it, plan))
    };
    for (scenario, plan) in WORKLOADS.iter().flat_map(both_stores) {
        let bounds = Bounds {
            level: Level::Torn.min(scenario.level_max()),
            depth: 1,
            jobs: JOBS,
            violations: 1,
            ..Bounds::default()
        };
        let explored = explore(&plan, None, bounds, &mut |_| true);
        let (name, counts) = (scenario.name, explored.counts);
        assert!(
            explored.violations.is_empty(),
            "{name}: {}",
            describe(&explored)
        );
        assert!(
            explored.complete && counts.recoveries > 30,
            "{name}: {counts:?}"
        );
    }
}

/// Like [`finds_in`], on a plain store.
#[track_caller]
fn finds(scenario: &str, mutant: &str, depth: u32, invariant: &str) {
    let plan = workload(scenario).plain_plan().expect("it has no damage");
    finds_in(&plan, mutant, depth, invariant);
}

fn workload(name: &str) -> &'static NamedPlan {
    NamedPlan::workload(name).expect("a workload")
}

/// Asserts that `mutant` breaks `invariant` within `depth` crashes in a row, and that a replay of
/// the resulting plan does, too.
#[track_caller]
fn finds_in(plan: &Plan, mutant: &str, depth: u32, invariant: &str) {
    let mutant = mutants::find(mutant).expect("a mutant");
    let bounds = Bounds {
        depth,
        violations: 1,
        ..Bounds::default()
    };
    let explored = explore(plan, Some(mutant), bounds, &mut |_| true);
    let found = explored.violations.first();
    let found = found.unwrap_or_else(|| panic!("{} is not found in\n{plan}", mutant.name));
    let verdict = Verdict::Fail(found.violation.rule.invariant());
    assert_eq!(verdict.to_string(), format!("fail({invariant})"));
    assert_eq!(found.replayed, verdict, "{}", describe(&explored));

    // Replay from the text of a seed file, as the command line does.
    let expect = vec![Expectation {
        mutant: Some(mutant.name.to_owned()),
        verdict,
    }];
    let file = SeedFile::new(found.crash_point(), expect, found.plan.clone());
    let read = file.to_string().parse::<SeedFile>().expect("a seed file");
    let run = |mutant| single::run_store(&read.plan, &RunOptions::with_mutant(mutant)).verdict;
    assert_eq!(run(Some(mutant)), verdict);
    // Without the bug, the power cut may find nothing unsynced. The run is vacuous then.
    assert!(matches!(run(None), Verdict::Pass | Verdict::Vacuous));
}

#[test]
fn a_directory_that_is_not_synced_loses_a_segment() {
    finds("roll", "segment-name-not-synced", 1, "acked-durable");
}

#[test]
fn a_commit_hint_ahead_of_what_is_durable_is_found() {
    finds("commit-hint", "hint-ahead", 1, "recovery-available");
}

#[test]
fn a_snapshot_renamed_before_its_sync_is_found() {
    finds(
        "snapshot",
        "snapshot-renamed-before-sync",
        1,
        "recovery-available",
    );
}

#[test]
fn an_append_without_a_sync_is_found() {
    finds("append", "ack-before-sync", 1, "acked-durable");
}

#[test]
fn a_failed_sync_that_is_believed_is_found() {
    finds("failed-sync", "believe-second-sync", 1, "acked-durable");
}

#[test]
fn a_torn_record_that_is_accepted_is_found() {
    finds("append", "accept-torn-record", 1, "no-resurrection");
}

#[test]
fn an_old_log_that_outlives_an_install_is_found() {
    finds("install-gap", "install-keeps-old-log", 1, "no-resurrection");
}

/// Needs depth 2: a kill, and then a power cut.
#[test]
fn a_recovery_that_trusts_the_cache_is_found() {
    finds("append", "recover-without-copy", 2, "acked-durable");
}

/// A fault that misses its place would leave these workloads with nothing to explore.
#[test]
fn the_workloads_with_damage_lose_what_they_say() {
    let expected: [(&str, &[&str]); 3] = [
        (
            "salvage",
            &[
                "saved",
                "died",
                "-> damaged-",
                "-> displaced-",
                "last=2 snapshot=1/2",
            ],
        ),
        (
            "salvage-snapshot",
            &[
                "-> displaced-",
                "snapshot -> damaged-",
                "last=0 snapshot=none",
            ],
        ),
        (
            "salvage-votes",
            &[
                "member.tmp -> member",
                "died",
                "vote=n2 log=",
                "hardstate -> damaged-",
            ],
        ),
    ];
    for (name, parts) in expected {
        let options = RunOptions::default().traced(Detail::Everything);
        let report = single::run_store(&workload(name).plan(), &options);
        let trace = report.trace.expect("a trace");
        let mut rest = trace.split_once("bit-rot").expect(&trace).1;
        for part in parts {
            rest = rest
                .split_once(part)
                .unwrap_or_else(|| panic!("no `{part}`:\n{trace}"))
                .1;
        }
        assert_eq!(report.verdict, Verdict::Pass, "{trace}");
    }
}

#[test]
fn a_salvage_that_forgets_or_destroys_is_found() {
    for (name, mutant) in [
        ("salvage", "moved-before-doubted"),
        ("salvage-snapshot", "moved-before-doubted"),
        ("salvage-votes", "moved-before-doubted"),
        ("salvage", "damaged-file-deleted"),
        ("salvage-votes", "damaged-vote-ignored"),
        ("append", "torn-tail-doubted"),
    ] {
        finds_in(&workload(name).plan(), mutant, 1, "corruption-reported");
    }
}

/// The intact slot has a later term than the log, so nothing else could bring that term back.
#[test]
fn an_interrupted_salvage_keeps_the_term_of_a_damaged_hard_state() {
    for sector in 0..2 {
        let plan = format!(
            "plan 1\nscenario member-store\ns1 append 1/1:24\ns2 hard_state term=2 vote=n2\n\
             s3 hard_state term=3 vote=n3\ns4 rot file=hardstate sector={sector} bit=200\n\
             s5 evict\ns6 restart\n"
        );
        let bounds = Bounds {
            depth: 2,
            violations: 1,
            ..Bounds::default()
        };
        let explored = explore(&plan.parse().unwrap(), None, bounds, &mut |_| true);
        assert_eq!(describe(&explored), "");
        assert!(explored.complete);
    }
}

#[test]
fn a_members_store_survives_generated_faults() {
    let mut salvages = 0;
    for seed in 1..=100 {
        let plan = plan_of_seed(MEMBER_STORE, seed, false).expect("a scenario");
        let options = RunOptions::default().traced(Detail::Everything);
        let report = single::run_store(&plan, &options);
        assert_eq!(report.violation, None, "seed {seed}");
        salvages += u32::from(report.trace.expect("a trace").contains("-> damaged-"));
    }
    assert!(salvages >= 10, "{salvages}");
}

#[test]
fn an_exploration_does_not_depend_on_its_jobs() {
    let plan = NamedPlan::workload("truncate").expect("a scenario").plan();
    let run = |mutant: Option<&str>, jobs| {
        let bounds = Bounds {
            jobs,
            ..Bounds::default()
        };
        let mutant = mutant.map(|name| mutants::find(name).expect("a mutant"));
        let explored = explore(&plan, mutant, bounds, &mut |_| true);
        (explored.counts, describe(&explored))
    };
    assert_eq!(run(None, 1), run(None, 3));
    let mutant = Some("segment-name-not-synced");
    assert_eq!(run(mutant, 1), run(mutant, 3));
    assert_ne!(run(mutant, 1).1, "");
}

#[test]
fn an_exploration_can_be_stopped() {
    let plan = NamedPlan::workload("roll").expect("a scenario").plan();
    let mut calls = 0;
    let explored = explore(&plan, None, Bounds::default(), &mut |_| {
        calls += 1;
        calls < 3
    });
    assert!(!explored.complete);
    assert!(explored.counts.recoveries > 0);
}
