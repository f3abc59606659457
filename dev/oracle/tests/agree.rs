//! Differential test: `run` gives the same random inputs to the engine's Raft and to tikv's
//! raft-rs, and fails if they diverge. They must agree, unless an engine rule is broken on purpose.

use afterimage_engine::rule::Rule;
use afterimage_oracle::{Seen, run};

const INPUTS_PER_SEED: u64 = 3000;

#[test]
fn the_engine_and_raft_rs_agree() {
    let mut all = Seen::default();
    for seed in 0..600 {
        let seen = run(seed, INPUTS_PER_SEED).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        all.inputs += seen.inputs;
        all.elections_won += seen.elections_won;
        all.step_downs += seen.step_downs;
        all.votes_granted += seen.votes_granted;
        all.votes_refused += seen.votes_refused;
        all.accepted += seen.accepted;
        all.rejected += seen.rejected;
        all.truncations += seen.truncations;
        all.commits += seen.commits;
    }
    println!("{all:?}");
    // Minimum coverage: agreement would prove little if the runs hardly voted or committed.
    assert!(all.elections_won > 1000 && all.step_downs > 600, "{all:?}");
    assert!(
        all.votes_granted > 2500 && all.votes_refused > 120,
        "{all:?}"
    );
    assert!(all.rejected > 5000 && all.truncations > 200, "{all:?}");
    assert!(all.accepted > 30_000 && all.commits > 30_000, "{all:?}");
}

/// Tests the comparison: with any of these rules broken in the engine, the two must diverge.
#[test]
fn a_broken_rule_is_detected() {
    for rule in [
        Rule::OneVoteATerm,
        Rule::OnlyCompleteLogsAreElected,
        Rule::OldTermsAreNotCommittedByCounting,
        Rule::FollowersCommitWhatWasCompared,
        Rule::LeadersStepDownForNewerTerms,
        Rule::VotesAreWritten,
    ] {
        let _broken = rule.broken();
        let diverges = (0..100).any(|seed| run(seed, INPUTS_PER_SEED).is_err());
        assert!(diverges, "{rule:?}: 100 seeds agree");
    }
}
