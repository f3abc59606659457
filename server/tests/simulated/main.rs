//! The unchanged server under madsim, on simulated disks: `cargo server-sim`.
//!
//! The campaign is the crate's `simulation` with the service in `kv`. It adds a check of the log's
//! lines, and requires that every kind of fault and outcome was met.
#![cfg(madsim)]

mod addresses;
#[path = "../../examples/kv/command.rs"]
mod command;
#[path = "../../examples/counter.rs"]
#[allow(dead_code, reason = "its test runs here, and its `main` does not")]
mod counter;
mod crowding;
mod disaster;
mod durable;
mod forks;
mod founding;
mod founding_calls;
mod impatience;
mod insight;
mod interruptions;
mod kv;
mod lagging;
#[path = "../logs.rs"]
mod logs;
mod machine_faults;
#[path = "../../examples/kv/on_redb.rs"]
mod on_redb;
mod overload;
#[path = "../../examples/kv/redb_file.rs"]
mod redb_file;
mod restores;
mod seeded_bugs;
mod services;
mod sessions;
mod small;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env;
use std::ops::Range;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use afterimage_madsim::{Error, NodeDisk, Report, Test};
use afterimage_server::simulation::parts::{
    Coverage, ELECTION_TIMEOUT, Resources, Seen, Wanted, World, address, narrate, now, run, service,
};
use afterimage_server::{Client, ClientConfig, NodeId};
use madsim::net::NetSim;

use seeded_bugs::Bug;

/// How often a server may log the same line in a second.
const REPEATS_MAX: u32 = 50;

fn check_log() {
    let repeats = RefCell::new(BTreeMap::new());
    let has_damage = Resources::has_damage();
    let new_members = RefCell::new(Vec::new());
    logs::capture(move |line| {
        narrate(format_args!("{line}"));
        let mut repeats = repeats.borrow_mut();
        let count = repeats
            .entry((now().as_secs(), line.to_owned()))
            .or_insert(0);
        *count += 1;
        assert!(*count <= REPEATS_MAX, "the log is flooded: {line}");
        // All parties are correct, so only a slow one may be turned away.
        let is_refusal = line.starts_with("closed a connection") && !line.contains("timed out");
        assert!(!is_refusal, "{line}");
        // Each fault leaves a witness in reach, so no history may fork.
        assert!(!line.contains("has another history"), "{line}");
        // No server here is of an older release, so each knows all its terms.
        assert!(!line.contains("without a check for a fork"), "{line}");
        // Otherwise a repair would hide a bug that loses or corrupts data.
        let signs = ["is corrupt", "is kept as", "repairs itself from its peers"];
        let is_repair = signs.iter().any(|sign| line.contains(sign));
        // A new member that restarts before it has caught up can't tell that it is new.
        let mut new_members = new_members.borrow_mut();
        let node = line.rsplit_once(" node=").map(|(_, id)| id.to_owned());
        if line.contains("has an empty directory") {
            new_members.push(node.clone());
        } else if line.contains("has caught up") || line.contains("is repaired") {
            new_members.retain(|new| *new != node);
        }
        let resumes_joining = line.starts_with("this member may") && new_members.contains(&node);
        assert!(
            has_damage || !is_repair || resumes_joining,
            "a repair without damage: {line}"
        );
    });
}

/// For a scripted test.
fn three_servers() -> Arc<World> {
    World::start(service(&kv::simulation()), 3)
}

fn seeds(seeds: Range<u64>) -> Test {
    Test::new()
        .first_seed(seeds.start)
        .seeds(seeds.end - seeds.start)
}

/// Runs the seeds, unless the `MADSIM_TEST_*` variables choose others, and adds up what they meet.
fn simulate(
    test: Test,
    bug: Option<&Bug>,
    is_wanted: Wanted<'_>,
    total: &mut Coverage,
) -> Result<Report, Error> {
    let total = Mutex::new(total);
    // `campaign` checks over all its seeds that the faults have fired.
    test.allow_unfired_faults().try_run(|| async {
        let _bug = bug.map(|bug| (bug.plant)());
        check_log();
        let coverage = run(service(&kv::simulation()), is_wanted).await;
        let mut total = total.lock().unwrap();
        for (seen, count) in coverage {
            *total.entry(seen).or_default() += count;
        }
    })
}

#[track_caller]
fn pass(seeds: Range<u64>, total: &mut Coverage) -> Report {
    simulate(self::seeds(seeds), seeded_bugs::chosen(), &|_| true, total)
        .unwrap_or_else(|error| panic!("{error}"))
}

fn missing(coverage: &Coverage) -> Vec<&Seen> {
    let is_missing = |seen: &&Seen| coverage.get(seen).is_none_or(|count| *count == 0);
    Seen::ALL.iter().filter(is_missing).collect()
}

/// Eight seeds, and then as many as it takes to meet every kind of fault and outcome.
#[test]
fn campaign() {
    const SEEDS_MAX: u64 = 300;
    let mut coverage = Coverage::default();
    let report = pass(0..8, &mut coverage);
    println!("{report}\ndigest: {:016x}", report.digest);
    let mut seeds = report.seeds;
    let are_chosen = ["MADSIM_TEST_SEED", "MADSIM_TEST_NUM"].map(env::var_os) != [None, None];
    while !are_chosen && seeds < SEEDS_MAX && !missing(&coverage).is_empty() {
        let missing: Vec<Seen> = missing(&coverage).into_iter().copied().collect();
        let may_help = |resources: &Resources| missing.iter().any(|seen| resources.allow(*seen));
        match simulate(
            self::seeds(seeds..seeds + 1),
            None,
            &may_help,
            &mut coverage,
        ) {
            Ok(_) | Err(Error::DiskUnused) => seeds += 1,
            Err(error) => panic!("{error}"),
        }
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

#[test]
fn a_second_run_in_the_same_process_is_the_same() {
    let test = seeds(216..222).check_determinism();
    simulate(test, None, &|_| true, &mut Coverage::default()).unwrap();
}

/// In this seed the leader's state machine is slow, beside crowds of commands, reads and stale reads.
#[test]
fn a_slow_leader_hands_over_under_a_mixed_overload() {
    let mut coverage = Coverage::default();
    pass(94_200_259..94_200_260, &mut coverage);
    let missing = missing(&coverage);
    for seen in [Seen::MachineLimpsForGood, Seen::CrowdServed] {
        assert!(!missing.contains(&&seen), "the seed has no {seen:?}");
    }
}

/// The campaign has found a client that gave up each attempt just before its answer, for ever.
#[test]
fn a_client_outlasts_a_leader_that_is_slower_than_one_attempt() {
    seeds(0..1).allow_unfired_faults().run(|| async {
        let world = three_servers();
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

/// A call that is queued behind a sync which hangs must not cost its client a whole attempt.
#[test]
fn a_leader_whose_disk_hangs_sends_all_its_callers_on() {
    seeds(0..2).allow_unfired_faults().run(|| async {
        let world = three_servers();
        let in_world = world.clone();
        let calls = async move {
            let (world, patience) = (in_world, 100 * ELECTION_TIMEOUT);
            let mut clients = [(); 4].map(|()| world.client_with(3, patience, patience));
            for (number, client) in clients.iter_mut().enumerate() {
                client.propose(format!("work 0 {number} ")).await.unwrap();
            }
            NodeDisk::of(world.machine(clients[3].leader().unwrap())).hang();
            let (hung_at, mut calls) = (now(), Vec::new());
            for (number, mut client) in clients.into_iter().enumerate() {
                let call = async move { client.propose(format!("work 0 late{number} ")).await };
                calls.push(madsim::task::spawn(call));
                madsim::time::sleep(ELECTION_TIMEOUT / 4).await;
            }
            for call in calls {
                call.await.unwrap().unwrap();
            }
            now() - hung_at
        };
        let took = world.add_client_machine().spawn(calls).await.unwrap();
        assert!(took < 4 * ELECTION_TIMEOUT, "{took:?}");
    });
}

/// The campaign has found a client that went back and forth between two removed servers.
#[test]
fn a_client_gets_past_a_server_that_names_a_former_leader() {
    seeds(0..1).allow_unfired_faults().run(|| async {
        let world = three_servers();
        let (former, learner) = (NodeId(3), NodeId(4));
        let in_world = world.clone();
        let calls = async move {
            let (mut operator, world) = (in_world.patient_client(), in_world);
            operator.add_learner(learner, address(learner)).await?;
            operator.transfer_leadership(former).await?;
            // A learner never campaigns, so it goes on naming the leader that it has last heard.
            let mut client = world.patient_client();
            client.read("a").await?;
            while operator.status(learner).await?.leader != Some(former) {}
            for id in [1, 2].map(NodeId) {
                NetSim::current().clog_link(world.machine(id), world.machine(learner));
            }
            NetSim::current().clog_node(world.machine(former));
            client.read("a").await
        };
        world
            .add_client_machine()
            .spawn(calls)
            .await
            .unwrap()
            .unwrap();
    });
}

#[test]
fn a_leader_shows_the_repair_of_a_wiped_member() {
    seeds(0..1).allow_unfired_faults().run(|| async {
        let world = three_servers();
        let machine = world.add_client_machine();
        let calls = async move {
            let (mut client, wiped) = (world.patient_client(), world.machine(NodeId(3)));
            client.transfer_leadership(NodeId(1)).await.unwrap();
            for number in 0..80 {
                client
                    .propose(format!("work 0 {number} {}", "#".repeat(500)))
                    .await
                    .unwrap();
            }
            NodeDisk::of(wiped).wipe();
            madsim::runtime::Handle::current().restart(wiped);
            let leader = world.handles.lock().unwrap()[&NodeId(1)].clone();
            let (mut seen, began) = ([false; 2], now());
            loop {
                let member = leader.status().await.unwrap().members.remove(2);
                let flags = [member.is_repairing, member.needs_snapshot];
                if seen == [true; 2] && flags == [false; 2] && member.lag == 0 {
                    return;
                }
                seen = [0, 1].map(|at| seen[at] || flags[at]);
                assert!(
                    now() < began + 20 * ELECTION_TIMEOUT,
                    "{seen:?}, {member:?}"
                );
                madsim::time::sleep(Duration::from_millis(1)).await;
            }
        };
        machine.spawn(calls).await.unwrap();
    });
}
