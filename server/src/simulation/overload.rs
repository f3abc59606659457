//! Crowds that want more of the state machines than those can give. Overload excuses no member from
//! its duties, and deposes no leader. These calls do not reach the user's state machine.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::availability::Duty;
use super::monitor::Seen;
use super::world::{ELECTION_TIMEOUT, World, now, pick, sleep_ms};
use crate::{Error, Freshness, SharedClient};

/// A query for this takes [`CALL_TIME`].
pub const BUSY_KEY: &str = "busy";
pub const CALL_TIME: Duration = Duration::from_millis(15);
/// Well over the time within which a call must be answered. A member that is behind can catch up
/// only afterwards, because it applies no faster than its leader.
const LASTS_UNTIL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crowd {
    Commands,
    Reads,
    ReadsAnywhere,
    StaleReads,
}

/// Each caller makes its next call as soon as the last one has ended.
pub async fn press(world: Arc<World>, crowd: Crowd) {
    sleep_ms(300..600).await;
    let config = world.client_config(world.founders, 5 * ELECTION_TIMEOUT, 2 * ELECTION_TIMEOUT);
    let client = SharedClient::new(config).unwrap();
    let callers = match crowd {
        Crowd::Commands => 24,
        Crowd::Reads => pick(&[24, 48]),
        Crowd::ReadsAnywhere | Crowd::StaleReads => 8 * world.founders,
    };
    join_all((0..callers).map(|number| call(&world, &client, crowd, number))).await;
}

async fn call(world: &World, client: &SharedClient, crowd: Crowd, number: u64) {
    for count in (0..).take_while(|_| !world.is_calm() && now() < LASTS_UNTIL) {
        let result = match crowd {
            Crowd::Commands => {
                let time_us = CALL_TIME.as_micros();
                (client.propose(format!("work {time_us} crowd{number}-{count} "))).await
            }
            Crowd::Reads => client.read(BUSY_KEY).await,
            Crowd::ReadsAnywhere => client.read_any(BUSY_KEY, Freshness::Linearizable).await,
            Crowd::StaleReads => client.read_any(BUSY_KEY, Freshness::Stale).await,
        };
        match result {
            Ok(_) => note_served(world, crowd),
            Err(Error::Unavailable(_) | Error::Unknown(_)) => {}
            Err(error) => panic!("an overloaded cluster answers with {error}"),
        }
    }
}

/// Any one caller may be refused again and again beside a crowd of its own kind. So the duty is then
/// to serve some call of that kind.
fn note_served(world: &World, crowd: Crowd) {
    world.monitor.count(Seen::CrowdServed);
    let duty = match crowd {
        Crowd::Commands => Duty::Write,
        Crowd::Reads | Crowd::ReadsAnywhere => Duty::Read,
        Crowd::StaleReads => return,
    };
    if let Some(wait) = world.monitor.state().waits.get_mut(&duty) {
        wait.since = now();
    }
}
