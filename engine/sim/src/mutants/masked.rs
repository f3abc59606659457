//! The seeded bugs that do no harm in a cluster. Their scenario is `store`, which has no node.

use afterimage_sim::mutants::MutantInfo;

/// The name of each, and why it is harmless.
const MASKED: [(&str, &str); 1] = [(
    "hint-ahead",
    "a member hints only at a commit that its file `member` has, with durable entries",
)];

/// Why a cluster does not show the bug. `None`: it does.
pub fn why_masked(bug: &MutantInfo) -> Option<&'static str> {
    let masked = MASKED.iter().find(|(name, _)| *name == bug.name);
    masked.map(|(_, why)| *why)
}

#[cfg(test)]
mod tests {

    #[test]
    fn a_hint_that_could_run_ahead_does_no_harm_in_a_cluster() {
        use afterimage_sim::run::RunOptions;
        use afterimage_sim::verdict::Verdict;

        let plan = "plan 3\nscenario raft-3\nseed 2\ncluster commit_hint_every=1 duration_ms=3000\n\
                s1 @500 slow n2 factor=30 for=3000\ns2 @1000 crash n2 op=write:commit point=after\n\
                s3 @1800 crash n2 op=write:commit point=after\n\
                s4 @2600 crash n2 op=write:commit point=after";
        let options = RunOptions::with_mutant(crate::mutants::find(super::MASKED[0].0));
        let run = crate::runner(None).run_with(&plan.parse().unwrap(), options);
        assert_eq!(run.verdict, Verdict::Pass);
    }
}
