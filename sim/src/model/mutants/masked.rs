//! The seeded bugs that do no harm on the server's nodes. Their scenarios are `store`, which has no
//! node, and `swarm`, in which some seeds have plain nodes.

use super::MutantInfo;

/// The name of each, and why it is harmless.
const MASKED: [(&str, &str); 2] = [
    (
        "hint-ahead",
        "a member hints only at a commit that its file `member` has, with durable entries",
    ),
    (
        "identity-reused",
        "a member that starts on an empty disk is repaired like any wiped one",
    ),
];

/// Why the server's nodes do not show the bug. `None`: they do.
pub fn why_masked(bug: &MutantInfo) -> Option<&'static str> {
    let masked = MASKED.iter().find(|(name, _)| *name == bug.name);
    masked.map(|(_, why)| *why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::plan_of_seed;
    use crate::model::mutants::catalogue;

    #[test]
    fn all_other_bugs_of_a_cluster_are_found_on_the_servers_nodes() {
        for bug in catalogue().filter(|bug| why_masked(bug).is_none()) {
            let plan = plan_of_seed(bug.scenario, bug.seeds, false).unwrap();
            let is_of_a_store = plan.is_for_a_store();
            assert!(is_of_a_store || plan.node.is_server(), "{}", bug.name);
        }
    }

    #[cfg(feature = "mutants")]
    #[test]
    fn a_masked_bug_fails_a_plan_only_on_plain_nodes() {
        use crate::compat::modules::run::RunOptions;
        use crate::execute::Runner;
        use crate::model::Plan;
        use crate::model::verdict::Verdict;

        let steps: [&str; MASKED.len()] = [
            "s1 @500 slow n2 factor=30 for=3000\ns2 @1000 crash n2 op=write:commit point=after\n\
             s3 @1800 crash n2 op=write:commit point=after\n\
             s4 @2600 crash n2 op=write:commit point=after",
            "s1 @1000 lose_disk n2",
        ];
        for ((name, _), steps) in MASKED.into_iter().zip(steps) {
            let verdict = |node: &str| {
                let text = format!(
                    "plan 3\nscenario raft-3\nseed 2\nnode {node}\n\
                     cluster commit_hint_every=1 duration_ms=3000\n{steps}"
                );
                let plan: Plan = text.parse().unwrap();
                let options = RunOptions::with_mutant(crate::model::mutants::find(name));
                let runner = Runner::new(None);
                runner.run_with(&plan, options).verdict
            };
            assert!(matches!(verdict("plain"), Verdict::Fail(_)), "{name}");
            assert_eq!(verdict(""), Verdict::Pass, "{name}");
        }
    }
}
