//! Clients that never give up, and that no partition separates from any server. `availability`
//! checks how long they wait.

use std::sync::Arc;
use std::time::Duration;

use super::availability::{self, Duty, Wait};
use super::history::{self, Kind};
use super::monitor::Seen;
use super::workload;
use super::world::{ELECTION_TIMEOUT, World, now, pick, sleep_ms};
use crate::{Error, NodeId, Role, Status};

pub const CALL_TIMEOUT: Duration = ELECTION_TIMEOUT.saturating_mul(10);

/// Records a duty as open, until it is dropped.
pub struct Waiting<'a>(&'a World, Duty);

impl<'a> Waiting<'a> {
    pub fn begin(world: &'a World, duty: Duty) -> Self {
        let wait = Wait {
            since: now(),
            error: None,
        };
        world.monitor.state().waits.insert(duty, wait);
        Waiting(world, duty)
    }

    pub fn failed(&self, error: &Error) {
        if let Some(wait) = self.0.monitor.state().waits.get_mut(&self.1) {
            wait.error = Some(error.to_string());
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.monitor.state().waits.remove(&self.1);
    }
}

pub async fn call(world: Arc<World>, duty: Duty) {
    let config = world.client_config(world.founders + 1, CALL_TIMEOUT, 2 * ELECTION_TIMEOUT);
    let mut client = workload::any_clients(&world, config).remove(0);
    let kind = if duty == Duty::Read {
        pick(&[Kind::Read, Kind::Read, Kind::ReadAnywhere])
    } else {
        Kind::Command
    };
    while !world.is_calm() {
        let waiting = Waiting::begin(&world, duty);
        let begun = history::begin(&world, &format!("{duty:?} probe"), kind);
        let mut result = workload::send(&mut client, &begun).await;
        while let Err(error @ (Error::Unknown(_) | Error::Unavailable(_))) = &result
            && !world.is_calm()
        {
            waiting.failed(error);
            result = match error {
                Error::Unknown(_) => client.retry().await,
                _ => workload::send(&mut client, &begun).await,
            };
        }
        drop(waiting);
        if result.is_ok() {
            availability::count_if_degraded(&world);
        }
        history::end(&world, &begun, result);
        sleep_ms(50..250).await;
    }
}

pub async fn ask_for_status(world: Arc<World>, id: NodeId) {
    let mut client = world.client_with(
        world.founders + 1,
        2 * ELECTION_TIMEOUT,
        2 * ELECTION_TIMEOUT,
    );
    while !world.is_calm() {
        let waiting = Waiting::begin(&world, Duty::Status(id));
        while let Err(error) = client.status(id).await.map(|status| check_members(&status)) {
            if world.is_calm() {
                return;
            }
            waiting.failed(&error);
            sleep_ms(20..60).await;
        }
        drop(waiting);
        world.monitor.count(Seen::StatusDone);
        sleep_ms(100..200).await;
    }
}

fn check_members(status: &Status) {
    let all = status
        .membership
        .voters
        .iter()
        .chain(&status.membership.learners);
    let listed = status.members.iter().map(|member| &member.id);
    let is_right = listed.eq(all.filter(|_| status.role == Role::Leader))
        && status
            .members
            .iter()
            .all(|member| member.match_index <= status.last_index);
    assert!(is_right, "the members of a status are wrong: {status:?}");
}
