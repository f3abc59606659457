//! Gives one server's state a flaw, and demands that all servers end with the right state. Meanwhile
//! members fall behind and restart, so that snapshots can spread the flaw.

use std::time::Duration;

use afterimage_madsim::{Crash, CrashPoint, NodeDisk, fs};
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};

use super::availability::fail;
use super::dice::{draw, pick};
use super::machine_faults::{FLAW, FLAW_KEY, MachineFault};
use super::monitor::Seen;
use super::probes::CALL_TIMEOUT;
use super::repair::{founders, restart_all};
use super::run::narrate;
use super::world::{ELECTION_TIMEOUT, World, now};
use crate::{Client, Error, Freshness, NodeId, Status};

const AGREEMENT_TIMEOUTS_MAX: u32 = 60;
/// An operator decides a dispute that lasts this long.
const DISPUTE_TIMEOUTS: u32 = 12;
/// More than a snapshot's interval and the trail.
const PURGED_WRITES: u64 = 80;

/// Returns once all servers have the right state again. `spreads`: a minority needs a snapshot first.
pub async fn diverge(world: &World, victim: NodeId, spreads: bool) {
    let mut others = founders(world);
    others.retain(|id| *id != victim);
    let (away, present) = others.split_at(if spreads { others.len() / 2 } else { 0 });
    if spreads {
        // Only a leader spreads its state.
        drop(world.patient_client().transfer_leadership(victim).await);
        leave_behind(world, away).await;
    }
    narrate(format_args!(
        "nemesis: the state of node {victim} gets a flaw"
    ));
    world.monitor.state().health.member(victim).machine_fault = Some(MachineFault::Flaw);
    let crash = pick(&[None, Some((pick(&CrashPoint::ALL), draw(1..80)))]);
    let backs_up = draw(0..2) == 0;
    let agreement = async {
        while world
            .monitor
            .state()
            .health
            .member(victim)
            .machine_fault
            .is_some()
        {
            if !spreads {
                restart_all(world);
            }
            sleep(Duration::from_millis(1)).await;
        }
        if spreads {
            spread(world, victim, present[0]).await;
        }
        let backup = async {
            if backs_up {
                back_up(world, victim).await;
            }
        };
        tokio::join!(biased; backup, await_agreement(world, victim, crash, spreads));
    };
    let limit = AGREEMENT_TIMEOUTS_MAX * if spreads { 2 } else { 1 };
    if timeout(limit * ELECTION_TIMEOUT, agreement).await.is_err() {
        fail(
            "the members' states stay different",
            &world.monitor.state().health,
        );
    }
}

/// Cuts the power of these members, and writes until they need a snapshot, or a write fails.
async fn leave_behind(world: &World, ids: &[NodeId]) {
    for id in ids {
        NodeDisk::of(world.machine(*id)).kill(Crash::PowerCut);
    }
    let goal = world.monitor.state().health.commit_index() + PURGED_WRITES;
    let mut client = world.patient_client();
    while world.monitor.state().health.commit_index() < goal {
        let command = format!("work 0 d{} {}", now().as_nanos(), "#".repeat(500));
        if client.propose(command).await.is_err() {
            return;
        }
    }
}

/// The members that were away return to a flawed snapshot. Then a right member falls behind too.
async fn spread(world: &World, victim: NodeId, right: NodeId) {
    // It fails if the victim is not there, which only leaves the flaw where it is.
    drop(world.patient_client().snapshot(victim).await);
    restart_all(world);
    // Without a pause, the right member is gone before the copy asks for a comparison.
    sleep(pick(&[0, 6, 6]) * ELECTION_TIMEOUT).await;
    leave_behind(world, &[right]).await;
}

async fn back_up(world: &World, at: NodeId) {
    let mut config = world.client_config(world.founders, CALL_TIMEOUT, 2 * ELECTION_TIMEOUT);
    config.members.retain(|id, _| *id == at);
    let name = format!("backup-{}", now().as_micros());
    match Client::new(config).unwrap().backup(&name).await {
        Ok(_) => {
            let bytes = fs::read(name).await.unwrap();
            assert!(
                !bytes.windows(FLAW.len()).any(|it| it == FLAW),
                "a backup has a wrong state"
            );
        }
        Err(Error::Unavailable(_)) => world.monitor.count(Seen::FlawedBackupRefused),
        Err(error) => panic!("a backup fails: {error}"),
    }
}

/// `were_away`: the right members may be too few to outvote the victim.
async fn await_agreement(
    world: &World,
    victim: NodeId,
    mut crash: Option<(CrashPoint, u64)>,
    were_away: bool,
) {
    let (mut undisputed_at, mut is_decided) = (now(), false);
    loop {
        sleep(Duration::from_millis(5)).await;
        restart_all(world);
        let mut all = Vec::new();
        for id in founders(world) {
            all.extend(examine(world, id).await);
        }
        for (status, is_flawed) in all.iter().filter(|(status, _)| status.is_rebuilding) {
            assert!(
                *is_flawed != Some(true),
                "node {} serves a state that was outvoted",
                status.id
            );
            if let Some((point, nth)) = crash.take_if(|_| status.id == victim) {
                NodeDisk::of(world.machine(victim)).crash_at_nth(point, "*", nth);
            }
        }
        if all.len() < world.founders as usize {
            continue;
        }
        assert!(
            all.iter().any(|(_, is_flawed)| *is_flawed != Some(true)),
            "a flaw has reached all members"
        );
        if all
            .iter()
            .all(|(status, is_flawed)| status.state_alarm.is_none() && *is_flawed == Some(false))
        {
            for (status, _) in all.iter().filter(|(it, _)| it.metrics.state_rebuilds > 0) {
                check_kept_copy(world, status.id);
                world.monitor.count(Seen::StateRebuilt);
            }
            return;
        }
        let may_last = were_away || world.monitor.state().flawed.len() > 1;
        if is_decided || !may_last || !all.iter().any(|(status, _)| status.is_disputed) {
            undisputed_at = now();
        } else if now() > undisputed_at + DISPUTE_TIMEOUTS * ELECTION_TIMEOUT {
            is_decided = decide(world, &all).await;
            undisputed_at = now();
        }
    }
}

/// The files of an outvoted state must outlast a power cut.
fn check_kept_copy(world: &World, id: NodeId) {
    let disk = NodeDisk::of(world.machine(id));
    let [kept, durable] = [disk.files(), disk.durable_files()].map(|mut files| {
        files.retain(|path, _| path.starts_with("raft/outvoted-"));
        files
    });
    assert!(
        !kept.is_empty() && kept == durable,
        "node {id} has no durable copy of its outvoted state"
    );
}

/// Follows "Deciding a dispute" in `docs/operating.md`. Returns whether all its steps have succeeded.
async fn decide(world: &World, all: &[(Status, Option<bool>)]) -> bool {
    let mut losers = Vec::from_iter(all.iter().filter(|it| it.1 == Some(true)).map(|it| it.0.id));
    let seen_by_leader = all.iter().flat_map(|(status, _)| &status.members);
    losers.extend(
        seen_by_leader
            .filter(|it| it.needs_snapshot)
            .map(|it| it.id),
    );
    let Some((right, _)) = all
        .iter()
        .find(|it| it.1 == Some(false) && !losers.contains(&it.0.id))
    else {
        return false;
    };
    if world
        .patient_client()
        .transfer_leadership(right.id)
        .await
        .is_err()
    {
        return false;
    }
    narrate(format_args!("operator: {losers:?} are outvoted"));
    let mut is_done = true;
    for id in &losers {
        let node = Handle::current().get_node(world.machine(*id)).unwrap();
        is_done &= matches!(node.spawn(fs::write("raft/outvoted", "")).await, Ok(Ok(())));
    }
    for id in losers {
        NodeDisk::of(world.machine(id)).kill(Crash::Process);
    }
    world.monitor.count(Seen::DisputeDecided);
    is_done
}

/// The server's status, and then whether its state is flawed, if it says.
async fn examine(world: &World, id: NodeId) -> Option<(Status, Option<bool>)> {
    let server = world.handles.lock().unwrap().get(&id)?.clone();
    let ask = async {
        let status = server.status().await.ok()?;
        let answer = server.read_local(FLAW_KEY, Freshness::Stale).await;
        Some((status, answer.ok().map(|it| it == FLAW)))
    };
    timeout(ELECTION_TIMEOUT, ask).await.ok()?
}
