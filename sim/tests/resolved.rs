//! A run writes its random choices back into its plan. This *resolved* plan must replay the same
//! run.

use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_sim::plan::{Action, Plan};
use afterimage_sim::run::RunOptions;

/// The number of crash steps that record their *fates*: which unsynced changes survived.
fn resolved_cuts(plan: &Plan) -> usize {
    let fates = plan.steps.iter().filter_map(|step| match &step.action {
        Action::Crash { keep, .. } => keep.as_ref(),
        _ => None,
    });
    fates.count()
}

#[test]
fn a_resolved_plan_has_the_fates_of_every_power_cut_and_replays_alike() {
    let mut crashes = 0;
    for seed in 0..12 {
        let plan = plan_of_seed("raft-3", seed, false).unwrap();
        let first = afterimage_engine_sim::runner(None).run_with(&plan, RunOptions::default());
        crashes += first.activity.crashes;
        assert_eq!(
            resolved_cuts(&first.resolved) as u64,
            first.activity.crashes,
            "seed {seed}: a power cut without a step, or a step whose fates are unknown"
        );
        let text = first.resolved.to_string();
        let again = afterimage_engine_sim::runner(None)
            .run_with(&text.parse().unwrap(), RunOptions::default());
        assert_eq!(again.digest, first.digest, "seed {seed} drifts");
        assert_eq!(again.resolved.to_string(), text, "seed {seed}");
    }
    // Without enough power cuts, the loop would prove nothing.
    assert!(crashes > 30, "{crashes}");
}
