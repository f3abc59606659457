//! Changes the members and the leader, with no regard for who is alive, and checks that a change
//! which succeeds was committed.

use std::sync::Arc;
use std::time::Duration;

use madsim::time::timeout;

use super::availability::{self, Duty};
use super::health::Ailment;
use super::monitor::Seen;
use super::probes::Waiting;
use super::world::{ELECTION_TIMEOUT, World, address, draw, now, pick, sleep_ms};
use crate::{Client, Error, Membership, NodeId};

pub async fn run(world: Arc<World>, until: Duration) {
    let mut client = world.client(world.founders + 1, Duration::from_millis(600));
    while now() < until {
        sleep_ms(0..300).await;
        // It may act until the call has ended.
        world.monitor.state().health.operated_at = Some(Duration::from_hours(1));
        operate(&world, &mut client).await;
        world.monitor.state().health.operated_at = Some(now());
    }
}

/// Asks for snapshots and backups, which must have all that was answered before.
pub async fn back_up(world: Arc<World>) {
    let (mut client, limit) = (world.patient_client(), Duration::from_secs(1));
    for number in 0..3 {
        sleep_ms(0..1000).await;
        if let Ok(Ok(_)) = timeout(limit, client.snapshot(pick(&world.ids()))).await {
            world.monitor.count(Seen::SnapshotOnDemand);
        }
        let floor = world.monitor.state().history.floor;
        match timeout(limit, client.backup(format!("backup-{number}"))).await {
            Ok(Ok(backup)) => {
                assert!(
                    backup.index >= floor,
                    "not linearizable: entry {floor} is not in {backup}"
                );
                world.monitor.count(Seen::BackupTaken);
            }
            Ok(Err(Error::Unavailable(_))) | Err(_) => {}
            Ok(Err(error)) => panic!("a backup fails: {error}"),
        }
        if world.is_calm() {
            return;
        }
    }
}

async fn operate(world: &World, client: &mut Client) {
    let (since, members) = world.monitor.state().members();
    let id = pick(&[
        pick(&world.ids()),
        pick(&world.ids()),
        NodeId(world.founders + 1),
    ]);
    let is_down = |id| world.monitor.state().health.has(id, Ailment::Down);
    let has_dead_voter = members.voters.iter().copied().any(is_down);
    let may_remove = members.voters.len() as u64 >= world.founders;
    let live_voters: Vec<_> = (members.voters.iter().copied())
        .filter(|id| !is_down(*id))
        .collect();
    let is_gone = |id: &NodeId| availability::is_long_gone(&world.monitor.state().health, *id);
    let mistakes_the_dead = live_voters.len() > 1 && members.voters.iter().any(is_gone);
    let (seen, result, is_reached): (_, _, fn(&Membership, &NodeId) -> bool) =
        if mistakes_the_dead && draw(0..2) == 0 {
            let id = pick(&live_voters);
            world.monitor.count(Seen::LiveVoterToBeRemoved);
            let result = client.remove(id).await.map(|()| id);
            (Seen::MemberRemoved, result, |m, id| !is_member(m, id))
        } else if let Some(&id) = members.learners.first().filter(|_| draw(0..4) > 0) {
            let result = promote(world, client, id).await.map(|()| id);
            (Seen::LearnerPromoted, result, |m, id| m.voters.contains(id))
        } else if !is_member(&members, &id) {
            let result = client.add_learner(id, address(id)).await.map(|()| id);
            (Seen::LearnerAdded, result, is_member)
        } else if may_remove && draw(0..3) < 1 + u64::from(has_dead_voter) {
            if has_dead_voter && !is_down(id) && members.voters.contains(&id) {
                world.monitor.count(Seen::LiveVoterToBeRemoved);
            }
            let result = client.remove(id).await.map(|()| id);
            (Seen::MemberRemoved, result, |m, id| !is_member(m, id))
        } else {
            if members.voters.contains(&id) && draw(0..3) == 0 {
                restart(world, client, id, pick(&members.voters)).await;
            }
            return transfer(world, client, id).await;
        };
    if let Ok(id) = result {
        let committed = world.monitor.state().memberships.clone();
        let was_reached = committed.range(since..).any(|(_, m)| is_reached(m, &id));
        assert!(
            was_reached,
            "{seen:?} for node {id} is reported, but not committed"
        );
        world.monitor.count(seen);
    }
}

/// Tries for as long as the cluster has the duty to promote the learner.
async fn promote(world: &World, client: &mut Client, id: NodeId) -> Result<(), Error> {
    let duty = Duty::Promote(id);
    let waiting = Waiting::begin(world, duty);
    while let Err(error) = client.promote(id).await {
        let is_duty = availability::group(&world.monitor.state(), duty).is_some();
        // An earlier call may have removed the learner after all.
        let is_learner = world.monitor.state().members().1.learners.contains(&id);
        if !is_duty || !is_learner || world.is_calm() {
            return Err(error);
        }
        waiting.failed(&error);
        sleep_ms(0..50).await;
    }
    let resources = &world.resources;
    if resources.writers > 0 && resources.distant.is_some_and(|(distant, _)| distant == id) {
        world.monitor.count(Seen::DistantLearnerPromotedUnderLoad);
    }
    Ok(())
}

/// One member's step of an upgrade, by `docs/operating.md`. The transfer back to it follows.
async fn restart(world: &World, client: &mut Client, id: NodeId, other: NodeId) {
    transfer(world, client, other).await;
    let server = world.handles.lock().unwrap().get(&id).cloned();
    if let Some(server) = server {
        world.monitor.state().health.member(id).version = 1;
        world.monitor.state().health.trouble(id);
        // The server's own program checks the result, and starts it again.
        drop(timeout(ELECTION_TIMEOUT, server.shutdown()).await);
    }
}

async fn transfer(world: &World, client: &mut Client, id: NodeId) {
    let term = world.monitor.state().leaders.keys().next_back().copied();
    if client.transfer_leadership(id).await.is_err() {
        return;
    }
    let leaders = world.monitor.state().leaders.clone();
    // The newest leader before the call may not have been known to a quorum yet.
    assert!(
        leaders.values().any(|leader| *leader == id),
        "{id} has never led"
    );
    if leaders
        .iter()
        .any(|(t, leader)| Some(*t) > term && *leader == id)
    {
        world.monitor.count(Seen::LeadershipTransferred);
    }
}

fn is_member(members: &Membership, id: &NodeId) -> bool {
    members.voters.contains(id) || members.learners.contains(id)
}
