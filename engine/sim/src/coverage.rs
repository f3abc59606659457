//! The coverage points that are marked in the engine's code: its *spots* and its defensive branches.
//! The engine counts them for each thread.

pub(crate) use afterimage_engine::sometimes::take_branch;
use afterimage_engine::sometimes::{Spot, take as take_spot_counts};
use afterimage_sim::report::RunReport;

/// Discards what was counted before this run.
pub(crate) fn reset() {
    take_spot_counts().for_each(drop);
    while take_branch().is_some() {}
}

/// Spots that this kind of run can't reach are left out.
pub(crate) fn add_to(mut report: RunReport) -> RunReport {
    let is_unreachable = if report.resolved.is_for_a_store() {
        Spot::is_of_raft
    } else {
        Spot::is_of_a_store_alone
    };
    let reachable = take_spot_counts().filter(|(spot, _)| !is_unreachable(*spot));
    report
        .sometimes
        .extend(reachable.map(|(spot, count)| (spot.name(), count)));
    report.branches = std::iter::from_fn(take_branch).collect();
    report
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use afterimage_sim::plan::Plan;
    use afterimage_sim::run::RunOptions;
    use afterimage_sim::trace::sometimes::LABELS;

    use super::*;
    use crate::single;

    /// The `sometimes!` marks in the engine's code (*spots*) are counted separately for each run.
    #[test]
    fn spots_are_counted_for_each_run() {
        let text = include_str!("../../../sim/tests/plans/torn-tail.plan");
        let plan: Plan = text.parse().unwrap();
        let run = || single::run_store(&plan, &RunOptions::default()).sometimes;
        let counts = run();
        assert_eq!(counts, run(), "on the same thread");
        // Test only for nonzero counts: trial recoveries on a copy of the disk add to them.
        for (label, reached) in [
            ("torn-tail-cut", true),
            ("tail-copied", true),
            ("gap-covered-by-snapshot", false),
        ] {
            assert_eq!(counts[label] > 0, reached, "{label}");
        }
        assert!(
            !counts.contains_key("leader-lost-quorum"),
            "needs a cluster"
        );
    }

    #[test]
    fn labels_and_spots_have_unique_names() {
        let spots = Spot::ALL.iter().map(|spot| spot.name());
        let names: BTreeSet<&str> = LABELS.into_iter().chain(spots).collect();
        assert_eq!(names.len(), LABELS.len() + Spot::ALL.len());
    }
}
