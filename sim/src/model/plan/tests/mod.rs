//! The proptest strategies that the test modules share: `plan` gives valid plans, and `edit` gives
//! random damage to their text, which `apply` carries out.

mod generate;
mod reference;
mod seed_file;
mod text;

use proptest::prelude::*;
use proptest::sample;

use super::{Plan, STORIES};
use crate::generate::plan_of_seed;

const SCENARIOS: [&str; 5] = ["raft-3", "raft-5", "membership-5", "swarm", "storm-5"];

/// A plan for one store, which also has the forms of steps that no seed draws.
const EVERY_STORE_OP: &str = "plan 1
scenario store
seed 0x7
cluster segment_bytes=1024
s1 append 1/1:8 1/2:8 2/3:700
s2 crash op=* nth=2 point=before
s3 truncate from=3
s4 restart
s5 hard_state term=3 vote=n2
s6 save upto=2 bytes=1500
s7 install last=9 term=3 bytes=1500
s8 clean
s9 prepare
s10 fail op=sync:log-* nth=1 fault=eio
s11 full bytes=512
s12 space
s13 evict
s14 kill
s15 cut
s16 check
s17 save background upto=2 bytes=1500
s18 install background last=9 term=3 bytes=1500
s19 clean background
s20 prepare background
s21 wait
s22 kill_at op=write:log-* nth=1
s23 rot file=log-* sector=3 bit=17
s24 rot file=raft/hardstate
s25 unreadable file=* sector=0
s26 fail op=sync:log-* nth=1 fault=erofs
s27 fail op=rename:snapshot nth=2 fault=eio-done
s28 fail op=sync nth=1 fault=lost
s29 fail op=sync:hardstate nth=1 fault=misdirected
s30 append unsynced 1/1:24 1/2:0
s31 sync
s32 heal
s33 cut keep=none
s34 crash op=sync_dir nth=1 point=mid keep=none";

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
