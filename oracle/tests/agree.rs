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

/// With `rule` broken in the engine, the two must diverge for one of the first `seeds` seeds.
#[track_caller]
fn assert_diverges(rule: Rule, seeds: u64) {
    let _broken = rule.broken();
    let diverged = (0..seeds).find_map(|seed| {
        let run = std::panic::catch_unwind(|| run(seed, INPUTS_PER_SEED));
        // A panic in either implementation counts as a divergence.
        let what = run
            .unwrap_or_else(|_| Err("an assertion".to_owned()))
            .err()?;
        Some((seed, what))
    });
    let (seed, what) = diverged.unwrap_or_else(|| panic!("{rule:?}: {seeds} seeds agree"));
    println!("{rule:?}: seed {seed}: {what}");
}

#[test]
fn a_second_vote_is_seen() {
    assert_diverges(Rule::OneVoteATerm, 100);
}

#[test]
fn a_vote_without_a_look_at_the_log_is_seen() {
    assert_diverges(Rule::OnlyCompleteLogsAreElected, 100);
}

#[test]
fn a_commit_of_an_old_term_is_seen() {
    assert_diverges(Rule::OldTermsAreNotCommittedByCounting, 100);
}

#[test]
fn a_commit_past_the_message_is_seen() {
    assert_diverges(Rule::FollowersCommitWhatWasCompared, 100);
}

#[test]
fn a_leader_that_misses_a_newer_term_is_seen() {
    assert_diverges(Rule::LeadersStepDownForNewerTerms, 100);
}

#[test]
fn a_forgotten_vote_is_seen() {
    assert_diverges(Rule::VotesAreWritten, 100);
}
