//! The unchanged server under madsim, on simulated disks: `cargo server-sim`.
//!
//! A run (`run`) starts 3 or 5 servers and a spare one (`world`). Clients and an operator use them
//! (`workload`) while faults strike (`nemesis`). It fails if Raft's invariants break (`monitor`),
//! if the history is not linearizable, or if the cluster does not recover afterwards.
#![cfg(madsim)]

mod crowding;
mod founding;
mod kv;
#[path = "../logs.rs"]
mod logs;
mod monitor;
mod nemesis;
mod run;
mod sessions;
mod small;
mod workload;
mod world;

use std::env;
use std::ops::Range;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use afterimage_madsim::{Error, Report, Test};
use afterimage_server::engine::rule::Rule;
use afterimage_server::{Client, ClientConfig};
use madsim::net::NetSim;

use monitor::{Coverage, Seen};
use world::{World, address};

/// Runs the seeds, unless the `MADSIM_TEST_*` variables choose others, and adds up what they meet.
fn simulate(seeds: Range<u64>, bug: Option<Rule>, total: &mut Coverage) -> Result<Report, Error> {
    let total = Mutex::new(total);
    let test = Test::new()
        .first_seed(seeds.start)
        .seeds(seeds.end - seeds.start);
    // `campaign` checks over all its seeds that the faults have fired.
    test.allow_unfired_faults().try_run(|| async {
        let _bug = bug.map(Rule::broken);
        let coverage = run::run().await;
        let mut total = total.lock().unwrap();
        for (seen, count) in coverage {
            *total.entry(seen).or_default() += count;
        }
    })
}

#[track_caller]
fn pass(seeds: Range<u64>, total: &mut Coverage) -> Report {
    simulate(seeds, None, total).unwrap_or_else(|error| panic!("{error}"))
}

fn missing(coverage: &Coverage) -> Vec<&Seen> {
    let is_missing = |seen: &&Seen| coverage.get(seen).is_none_or(|count| *count == 0);
    Seen::ALL.iter().filter(is_missing).collect()
}

/// Eight seeds, and then as many as it takes to meet every kind of fault and outcome.
#[test]
fn campaign() {
    const SEEDS_MAX: u64 = 100;
    let mut coverage = Coverage::default();
    let report = pass(0..8, &mut coverage);
    println!("{report}\ndigest: {:016x}", report.digest);
    let mut seeds = report.seeds;
    let are_chosen = ["MADSIM_TEST_SEED", "MADSIM_TEST_NUM"].map(env::var_os) != [None, None];
    while !are_chosen && seeds < SEEDS_MAX && !missing(&coverage).is_empty() {
        seeds += pass(seeds..seeds + 1, &mut coverage).seeds;
    }
    let missing = missing(&coverage);
    println!("in {seeds} seeds: {coverage:#?}\nnever met: {missing:?}");
    assert!(missing.is_empty() || seeds < SEEDS_MAX, "vacuous");
}

#[test]
fn another_process_gets_the_same_digest() {
    let report = pass(3..5, &mut Coverage::default());
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", "campaign", "--nocapture"])
        .envs([
            ("MADSIM_TEST_SEED", "3"),
            ("MADSIM_TEST_NUM", "2"),
            ("MADSIM_TEST_JOBS", "2"),
        ])
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(
        printed.contains(&format!("digest: {:016x}", report.digest)),
        "{printed}"
    );
}

/// The campaign has found a client that gave up each attempt just before its answer, for ever.
#[test]
fn a_client_outlasts_a_leader_that_is_slower_than_one_attempt() {
    Test::new().seeds(1).run(|| async {
        let world = World::start(3);
        let latency = Duration::from_millis(20)..Duration::from_millis(21);
        NetSim::current().update_config(|net| net.send_latency = latency);
        let mut config =
            ClientConfig::new("sim", world.ids().into_iter().map(|id| (id, address(id))));
        config.attempt_timeout = Duration::from_millis(30);
        let call = async { Client::new(config)?.read("a").await };
        world
            .add_client_machine()
            .spawn(call)
            .await
            .unwrap()
            .unwrap();
    });
}

/// Each seeded bug of the engine, with the regression seed that detects it.
const SEEDED_BUGS: &[(Rule, u64)] = &[
    (Rule::FailedSyncsAreFinal, 87),
    (Rule::SegmentsAreWrittenBeforeTheyAreNamed, 42),
    (Rule::CleaningWaitsForTheSnapshot, 25),
    (Rule::OneVoteATerm, 45),
    (Rule::FollowersAcknowledgeWhatIsDurable, 59),
    (Rule::ReadsAskAQuorum, 30),
    (Rule::InstallsBringTheirMembers, 10),
];

#[test]
fn seeded_bugs_are_detected() {
    for &(bug, seed) in SEEDED_BUGS {
        // A change to the server or the disk changes all runs. A later seed then detects the
        // bug: note the one that is printed, to keep this test quick.
        let Err(Error::Failed(failure)) =
            simulate(seed..seed + 200, Some(bug), &mut Coverage::default())
        else {
            panic!("200 seeds do not detect a broken {bug:?}");
        };
        println!("{bug:?}: seed {}: {}", failure.seed, failure.message);
        if let Err(error) = simulate(
            failure.seed..failure.seed + 1,
            None,
            &mut Coverage::default(),
        ) {
            panic!("the seed fails without {bug:?} too: {error}");
        }
    }
}
