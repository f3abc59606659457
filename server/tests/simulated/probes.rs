//! Clients that never give up, and that no partition separates from any server. `availability`
//! checks how long they wait.

use std::sync::Arc;

use afterimage_server::{Error, NodeId};

use crate::availability::{self, Duty, Wait};
use crate::monitor::Seen;
use crate::workload::{self, KEYS};
use crate::world::{ELECTION_TIMEOUT, World, now, pick, sleep_ms};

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
    let mut client = world.patient_client();
    let verb = if duty == Duty::Read { "get" } else { "put" };
    while !world.is_calm() {
        let waiting = Waiting::begin(&world, duty);
        let begun = world
            .history
            .begin(&format!("{duty:?} probe"), verb, pick(&KEYS));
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
        workload::end(&world, &begun, result);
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
        while let Err(error) = client.status(id).await {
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
