//! Checks the coverage of a finished campaign. Runs count the rare situations that they reach, such
//! as a torn record, each under a label. If a scenario ran enough seeds and none
//! reached a label that it requires, the campaign has proven too little.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use afterimage_disk::shard::Shard;
use afterimage_engine_sim::scenario::ENOUGH_SEEDS;
use afterimage_sim::generate::SEARCH;
use serde::{Deserialize, Serialize};

use super::Campaign;
use crate::subject::SCENARIOS;

/// The required labels that fewer than one seed in ten reaches, in some scenario.
const RARE: [&str; 6] = [
    "change-undone",
    "crash-during-truncation",
    "segment-given-up",
    "torn-record",
    "torn-snapshot",
    "torn-tail-cut",
];
const ENOUGH_SEEDS_IF_RARE: u64 = 5000;

/// Fewer than one campaign in a million misses a label in so many seeds, provided that 7% of the
/// seeds reach it, or 0.3% if it is rare. In the short runs of the search, every label is rare.
fn enough_seeds(scenario: &str, label: &str) -> u64 {
    if scenario == SEARCH || RARE.contains(&label) {
        ENOUGH_SEEDS_IF_RARE
    } else {
        ENOUGH_SEEDS
    }
}

/// The name of a label, a scenario or the like. It is owned only if it was read from a report.
pub type Name = std::borrow::Cow<'static, str>;

/// For each scenario, the labels that its runs have reached.
pub type Reached = BTreeMap<Name, BTreeSet<Name>>;

/// A label that a scenario requires, and that none of its runs reached.
#[derive(Debug, Serialize, Deserialize)]
pub struct Unreached {
    scenario: Name,
    label: Name,
}

impl fmt::Display for Unreached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Unreached { scenario, label } = self;
        write!(
            f,
            "{scenario} never reached the required coverage point {label}"
        )
    }
}

/// Like `unreached`, but empty if no label is required, or for a shard: `merge` judges those.
pub fn missed(campaign: &Campaign, reached: &Reached, runs: u64) -> Vec<Unreached> {
    if campaign.must_reach_labels() && campaign.shard == Shard::ALL {
        unreached(reached, &campaign.scenarios, &campaign.shares.split(runs))
    } else {
        Vec::new()
    }
}

/// The required labels that scenarios with enough seeds missed. `seeds` has the count of each.
pub fn unreached(
    reached: &Reached,
    scenarios: &[impl AsRef<str>],
    seeds: &[u64],
) -> Vec<Unreached> {
    let mut missed = Vec::new();
    for scenario in SCENARIOS.iter().filter(|s| reached.contains_key(s.name)) {
        let turn = scenarios
            .iter()
            .position(|name| name.as_ref() == scenario.name);
        let seeds = turn.map_or(0, |turn| seeds[turn]);
        for &label in &scenario.required {
            if seeds >= enough_seeds(scenario.name, label)
                && !reached[scenario.name].contains(label)
            {
                missed.push(Unreached {
                    scenario: scenario.name.into(),
                    label: label.into(),
                });
            }
        }
    }
    missed
}

#[cfg(test)]
mod tests {
    use afterimage_disk::disk::Profile;

    use super::*;
    use crate::campaign::turns::Shares;

    fn campaign() -> Campaign {
        Campaign {
            scenarios: vec!["raft-3"],
            first_seed: 1,
            shares: Shares::equal(1),
            rounds: Some(ENOUGH_SEEDS),
            time: None,
            jobs: 1,
            profile: Profile::POSIX_WORST,
            mutant: None,
            twice: false,
            unbounded: false,
            shard: Shard::ALL,
            cluster: None,
            known: Vec::new(),
        }
    }

    /// Checks which labels count as missed if `seeds` runs reached all required ones but `without`.
    #[track_caller]
    fn check(seeds: u64, without: Option<&'static str>, campaign: &Campaign, expected: &[&str]) {
        let scenario = SCENARIOS.iter().find(|s| s.name == "raft-3").unwrap();
        let required = scenario.required.clone();
        assert!(required.len() > 10);
        let reached = required.into_iter().filter(|label| Some(*label) != without);
        let reached = Reached::from([("raft-3".into(), reached.map(Name::from).collect())]);
        let missed = missed(campaign, &reached, seeds);
        let labels: Vec<&str> = missed.iter().map(|missed| &*missed.label).collect();
        assert_eq!(labels, expected);
    }

    #[test]
    fn a_rare_label_is_missed_only_in_a_long_campaign() {
        let label = "torn-snapshot";
        check(ENOUGH_SEEDS_IF_RARE - 1, Some(label), &campaign(), &[]);
        check(ENOUGH_SEEDS_IF_RARE, Some(label), &campaign(), &[label]);
    }

    #[test]
    fn the_search_of_the_default_campaign_requires_each_rare_label() {
        let search = SCENARIOS
            .iter()
            .find(|scenario| scenario.name == SEARCH)
            .unwrap();
        assert!(RARE.iter().all(|label| search.required.contains(label)));
    }

    #[test]
    fn a_required_label_is_missed() {
        check(ENOUGH_SEEDS, None, &campaign(), &[]);
        let label = "commit-hint-used";
        check(ENOUGH_SEEDS, Some(label), &campaign(), &[label]);
        check(ENOUGH_SEEDS - 1, Some(label), &campaign(), &[]);
        let unbounded = Campaign {
            unbounded: true,
            ..campaign()
        };
        check(ENOUGH_SEEDS, Some(label), &unbounded, &[]);
    }
}
