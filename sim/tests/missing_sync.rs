//! Runs the search for missing syncs on the engine's workloads. Without a planted bug it finds
//! nothing. For a bug that leaves out a sync, it names the file or directory of that sync.

use afterimage_disk::explain::FindingsText;
use afterimage_engine_sim::explore::{Level, explain_workload};
use afterimage_engine_sim::named::WORKLOADS;

#[test]
fn nothing_is_missing_in_the_engine() {
    let (mutant, jobs) = (None, 1);
    // A recording can't express damage, so the workloads that have any are left to `explore.rs`.
    let plans = WORKLOADS
        .iter()
        .filter_map(|it| Some([(it, it.plain_plan()?), (it, it.plan())]));
    for (scenario, plan) in plans.flatten() {
        let (recording, explained) =
            explain_workload(&plan, mutant, Level::Prefixes, jobs).unwrap();
        let findings = &explained.findings;
        let report = FindingsText {
            recording: &recording,
            findings,
        };
        assert!(findings.is_empty(), "{}:\n{report}", scenario.name);
    }
}

#[test]
fn a_planted_bug_that_leaves_out_a_sync_is_explained_with_that_sync() {
    use afterimage_disk::explain::FindingKind;
    use afterimage_disk::recording::role;
    use afterimage_engine_sim::explore::{Bounds, explore};
    use afterimage_engine_sim::mutants;
    use afterimage_engine_sim::named::NamedPlan;

    /// With the bug `mutant` planted, the report must ask for a sync of the path `missing`, in
    /// which `*` replaces numbers. `raft` is the store's directory.
    #[track_caller]
    fn check(mutant: &str, workload: &str, missing: &str) {
        let planted = mutants::find(mutant).expect("a mutant");
        let plan = NamedPlan::workload(workload).and_then(NamedPlan::plain_plan);
        let plan = plan.expect("a workload");
        let bounds = Bounds {
            violations: 1,
            ..Bounds::default()
        };
        // Some bugs need a kill before the power cut. The exploration finds such a plan.
        let explored = explore(&plan, Some(planted), bounds, &mut |_| true);
        let found = explored.violations.first().expect("it is found");
        // `plan_before_crash` is the failing plan without its last crash.
        let plan = found.plan_before_crash.as_ref().expect("one power cut");
        let (recording, explained) =
            explain_workload(plan, Some(planted), Level::TwoFlips, 1).unwrap();
        let findings = &explained.findings;
        let syncs: Vec<String> = findings
            .iter()
            .filter(|found| found.kind == FindingKind::MissingSync)
            .flat_map(|found| &found.missing)
            .map(|missing| role(&missing.path))
            .collect();
        let report = FindingsText {
            recording: &recording,
            findings,
        };
        assert!(
            syncs.iter().any(|sync| sync == missing),
            "{mutant}: {syncs:?}\n{report}"
        );
    }
    check("segment-name-not-synced", "append", "raft");
    check(
        "segment-renamed-before-sync",
        "append",
        "raft/segment-*.tmp",
    );
    check("snapshot-name-not-synced", "snapshot", "raft");
    check(
        "snapshot-renamed-before-sync",
        "snapshot",
        "raft/snapshot-*.tmp",
    );
    check("marker-outlives-rename", "snapshot", "raft");
    check("hard-state-not-synced", "direct", "raft/hardstate");
    check("ack-before-sync", "append", "raft/log-*-*.seg");
    check("roll-skips-sync", "append", "raft/log-*-*.seg");
    check("syncs-last-segment", "unsynced", "raft/log-*-*.seg");
    check("syncs-no-names", "unsynced", "raft");
    check("floor-too-high", "unsynced", "raft/log-*-*.seg");
    check("durable-not-lowered", "truncate", "raft/segment-*.tmp");
    check("truncation-not-durable", "unsynced-cut", "raft");
    check("recover-without-copy", "append", "raft/log-*-*.seg");
    check("limit-before-durable", "truncate-across", "raft");
}
