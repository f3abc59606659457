//! The proptest strategies that the test modules share: `plan` gives valid plans, and `edit` gives
//! random damage to their text, which `apply` carries out.

mod generate;
mod text;

use afterimage_engine_sim::generate::plan_of_seed;
use afterimage_engine_sim::named::STORIES;
use afterimage_sim::plan::Plan;
use proptest::prelude::*;
use proptest::sample;

const SCENARIOS: [&str; 5] = ["raft-3", "raft-5", "membership-5", "swarm", "storm-5"];

/// A plan for one store, which also has the forms of steps that no seed draws.
const EVERY_STORE_OP: &str = include_str!("../../src/model/plan/tests/every-store-op.plan");

fn drawn(scenario: &str, seed: u64) -> Plan {
    plan_of_seed(scenario, seed, false).unwrap()
}

fn plan() -> impl Strategy<Value = Plan> {
    prop_oneof![
        (sample::select(SCENARIOS.to_vec()), any::<u64>())
            .prop_map(|(scenario, seed)| drawn(scenario, seed)),
        any::<u64>().prop_map(|seed| drawn("store", seed)),
        Just(EVERY_STORE_OP.parse().unwrap()),
        (sample::select(STORIES.to_vec()), any::<u64>())
            .prop_map(|(story, seed)| drawn(story.name, seed)),
    ]
}

/// One edit of a text: the position, the number of characters to remove, and the text to insert.
fn edit() -> impl Strategy<Value = (sample::Index, usize, String)> {
    let piece = prop_oneof![
        Just(String::new()),
        "[ -~\n]{1,3}",
        "\\PC{1,3}",
        Just("\n".to_string()),
        Just("#".to_string()),
        Just(" keep=".to_string()),
        Just("99999999999999999999".to_string()),
        Just("0/0".to_string()),
    ];
    (any::<sample::Index>(), 0usize..4, piece)
}

fn apply(text: &str, edits: &[(sample::Index, usize, String)]) -> String {
    let mut chars: Vec<char> = text.chars().collect();
    for (at, len, piece) in edits {
        let start = at.index(chars.len() + 1);
        let end = (start + len).min(chars.len());
        chars.splice(start..end, piece.chars());
    }
    chars.into_iter().collect()
}
