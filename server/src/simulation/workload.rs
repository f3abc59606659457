//! The ordinary clients of a run.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::history::{self, Begun, Kind};
use super::monitor::Seen;
use super::world::{World, draw, pick, sleep_ms};
use crate::{Client, ClientConfig, Error, Freshness, NodeId, Server, SharedClient};

fn any_kind() -> Kind {
    use Kind::*;
    let read = pick(&[Read, Read, Read, ReadAnywhere, ReadAnywhere, StaleRead]);
    pick(&[read, read, Command, Command, Command])
}

pub async fn send(client: &mut Client, begun: &Begun) -> Result<Vec<u8>, Error> {
    let body = &*begun.body;
    match begun.kind {
        Kind::Command => client.propose(body).await,
        Kind::Read => client.read(body).await,
        Kind::ReadAnywhere => client.read_any(body, Freshness::Linearizable).await,
        Kind::StaleRead => client.read_any(body, Freshness::Stale).await,
    }
}

/// One client, or two that share their connections. They may be behind a load balancer.
pub fn any_clients(world: &World, mut config: ClientConfig) -> Vec<Client> {
    config.is_balanced = draw(0..4) == 0;
    if config.is_balanced {
        world.monitor.count(Seen::BalancedClient);
    }
    if draw(0..3) > 0 {
        return vec![Client::new(config).unwrap()];
    }
    world.monitor.count(Seen::SharedClient);
    let shared = SharedClient::new(config).unwrap();
    vec![shared.session(), shared.session()]
}

pub async fn call_remotely(world: Arc<World>, number: u64) {
    let [timeout, attempt_timeout] =
        [[100, 300, 1000], [40, 150, 400]].map(|ms| Duration::from_millis(pick(&ms)));
    let clients = any_clients(
        &world,
        world.client_config(world.founders, timeout, attempt_timeout),
    );
    let pause_ms_max = pick(&[20, 80, 160]) * clients.len() as u64;
    let call = |(client, letter)| {
        call(
            &world,
            client,
            format!("client {number}{letter}"),
            pause_ms_max,
        )
    };
    join_all(clients.into_iter().zip('a'..).map(call)).await;
}

async fn call(world: &World, mut client: Client, name: String, pause_ms_max: u64) {
    while !world.is_calm() {
        let begun = history::begin(world, &name, any_kind());
        let mut result = send(&mut client, &begun).await;
        while matches!(result, Err(Error::Unknown(_))) && !world.is_calm() && draw(0..3) > 0 {
            result = client.retry().await;
            if result.is_ok() {
                world.monitor.count(Seen::RetryDone);
            }
        }
        history::end(world, &begun, result);
        sleep_ms(0..pause_ms_max).await;
    }
}

/// Uses a server's own handle, which no partition separates from it.
pub async fn call_locally(world: &World, id: NodeId, server: &Server) -> ! {
    while !world.is_calm() {
        let begun = history::begin(world, &format!("server {id}"), any_kind());
        let body = &*begun.body;
        let result = match begun.kind {
            Kind::Command => server.propose(body).await,
            Kind::Read => server.read(body).await,
            Kind::ReadAnywhere => server.read_local(body, Freshness::Linearizable).await,
            Kind::StaleRead => server.read_local(body, Freshness::Stale).await,
        };
        let pause_ms_max = if result.is_ok() {
            world.monitor.count(Seen::LocalCallDone);
            80
        } else {
            400
        };
        history::end(world, &begun, result);
        let seen = *server.leadership().borrow();
        let leader = world.monitor.state().leaders.get(&seen.term).copied();
        assert!(
            seen.leader.is_none() || seen.leader == leader,
            "node {id} announces {seen:?}"
        );
        sleep_ms(0..pause_ms_max).await;
    }
    std::future::pending().await
}
