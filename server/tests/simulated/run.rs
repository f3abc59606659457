//! One run: the workload under faults, the recovery, and the checks at the end.

use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{env, fmt};

use afterimage_madsim::NodeDisk;
use afterimage_server::{Index, Membership, NodeId};
use afterimage_sim::linear::{self, Call, Done, Judgement};
use madsim::time::{TimeHandle, sleep, timeout};

use crate::monitor::{Coverage, Seen};
use crate::workload::{self, KEYS};
use crate::world::{ELECTION_TIMEOUT, World, pick};
use crate::{logs, nemesis};

const FAULTS_LAST: Duration = Duration::from_secs(3);
const RECOVERY_MAX: Duration = Duration::from_secs(6);

pub async fn run() -> Coverage {
    logs::capture(|line| {
        narrate(format_args!("{line}"));
        // All parties are correct, so only a slow one may be turned away.
        let is_refusal = line.starts_with("closed a connection") && !line.contains("timed out");
        assert!(!is_refusal, "{line}");
    });
    let (founders, size) = pick(&[(3, Seen::ThreeServers), (5, Seen::FiveServers)]);
    let world = World::start(founders);
    world.monitor.count(size);
    let founders = Membership::of((1..=founders).map(NodeId));
    world.monitor.state().memberships.insert(Index(0), founders);

    let mut tasks = Vec::new();
    for number in 0..3 {
        let client = workload::call_remotely(world.clone(), number);
        tasks.push(world.add_client_machine().spawn(client));
    }
    if pick(&[true, true, false]) {
        tasks.push(
            world
                .add_client_machine()
                .spawn(workload::operate(world.clone())),
        );
    }
    nemesis::configure(&world);
    nemesis::run(&world, FAULTS_LAST).await;
    world.calm_down();
    narrate(format_args!("the faults have stopped"));

    let recovery = async {
        for task in tasks {
            task.await.unwrap();
        }
        world
            .add_client_machine()
            .spawn(recover(world.clone()))
            .await
            .unwrap();
    };
    let recovered = timeout(RECOVERY_MAX, recovery).await;
    check_history(&world).await;
    assert!(
        recovered.is_ok(),
        "no recovery in {RECOVERY_MAX:?} without faults"
    );
    world.handles.lock().unwrap().clear();
    coverage(&world)
}

fn coverage(world: &World) -> Coverage {
    let mut coverage = world.monitor.state().coverage.clone();
    for id in world.ids() {
        let stats = NodeDisk::of(world.machine(id)).stats();
        for (seen, count) in [
            (Seen::PowerCut, stats.power_cuts),
            (Seen::LostChange, stats.lost_changes),
            (Seen::TornFile, stats.torn_files),
            (Seen::ProcessCrash, stats.process_crashes),
            (Seen::FailedSync, stats.sync_errors),
            (Seen::IoError, stats.io_errors),
            (Seen::FullDisk, stats.full_disk_errors),
        ] {
            *coverage.entry(seen).or_default() += count;
        }
    }
    coverage
}

/// Writes, reads every key, and waits until every member has applied the write.
async fn recover(world: Arc<World>) {
    let mut client = world.client(world.founders + 1, 2 * RECOVERY_MAX);
    let reads = KEYS.map(|key| ("get", key));
    for (verb, key) in [("append", KEYS[0])].into_iter().chain(reads) {
        let begun = world.history.begin("last client", verb, key);
        let answer = workload::send(&mut client, &begun).await.unwrap();
        workload::end(&world, &begun, Ok(answer));
    }
    let goal = *world.monitor.state().writes.values().max().unwrap();
    'all: loop {
        let (_, members) = world
            .monitor
            .state()
            .memberships
            .clone()
            .pop_last()
            .unwrap();
        for id in members.voters.into_iter().chain(members.learners) {
            let status = client.status(id).await;
            if !status.is_ok_and(|status| status.applied_index >= goal) {
                sleep(ELECTION_TIMEOUT / 4).await;
                continue 'all;
            }
        }
        return;
    }
}

async fn check_history(world: &World) {
    let history = world.history.get().clone();
    match linear::check(&history) {
        Judgement::Linearizable => {}
        Judgement::Fails(explanation) => panic!("not linearizable: {explanation}"),
        undecided => panic!("the history was not checked: {undecided:?}"),
    }
    // A later put can hide such a write from every read.
    for operation in &history.operations {
        if let (Call::Write { value } | Call::Append { value }, Some((_, Done::Fail))) =
            (&operation.call, operation.ended)
        {
            let has_effect = world.monitor.state().writes.contains_key(value);
            assert!(!has_effect, "reported as without effect: {operation:?}");
        }
    }
    // The digest covers the disks, and so now the history.
    let text = format!("{:?}", history.operations);
    afterimage_madsim::fs::write("history", text).await.unwrap();
}

/// Prints a line with the simulated time, if one seed is being replayed.
pub fn narrate(line: fmt::Arguments<'_>) {
    static IS_REPLAY: LazyLock<bool> = LazyLock::new(|| {
        env::var_os("MADSIM_TEST_SEED").is_some() && env::var_os("MADSIM_TEST_NUM").is_none()
    });
    if *IS_REPLAY {
        eprintln!("{:>12.6?} {line}", TimeHandle::current().elapsed());
    }
}
