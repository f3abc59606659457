//! Callers that give up. An overloaded state machine must spend its time on calls that are answered,
//! however a caller reaches the leader and however it leaves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use afterimage_server::engine::__private::LaterRule;
use afterimage_server::{Client, ClientConfig, Error, Freshness, Server, SharedClient};
use madsim::runtime::Handle;
use madsim::task::spawn;
use madsim::time::{sleep, timeout};

use crate::overload::{Cluster, Kind, LONG, SERVERS, run};
use crate::small::{self, ELECTION_TIMEOUT, Met};

/// How a caller reaches server 1, which leads.
#[derive(Debug, Clone, Copy)]
enum Route {
    OwnConnection,
    SharedConnection,
    ThroughAFollower,
    Handle,
}

#[derive(Debug, Clone, Copy)]
enum Leaving {
    /// The client knows its deadline.
    TimesOut,
    /// Its program drops the call without warning.
    Cancels,
}

enum Caller {
    Client(Box<Client>),
    Handle(Server),
}

impl Route {
    fn callers(self, cluster: &Cluster, count: u32, patience: Duration) -> Vec<Caller> {
        let mut config = match self {
            Route::ThroughAFollower => ClientConfig::through("sim", [small::address(2)]),
            _ => small::client_config(&SERVERS[..1], LONG, LONG),
        };
        (config.timeout, config.attempt_timeout) = (patience, LONG);
        // A connection of madsim carries only one write per millisecond.
        let shared = [(); 8].map(|()| SharedClient::new(config.clone()).unwrap());
        let caller = |number: u32| match self {
            Route::OwnConnection | Route::ThroughAFollower => {
                Caller::Client(Box::new(Client::new(config.clone()).unwrap()))
            }
            Route::SharedConnection => {
                Caller::Client(Box::new(shared[number as usize % shared.len()].session()))
            }
            Route::Handle => Caller::Handle(cluster.server(1)),
        };
        (0..count).map(caller).collect()
    }
}

impl Caller {
    /// Returns whether the call is answered.
    async fn call(&mut self, kind: Kind, cost: Duration) -> bool {
        let body = kind.body(cost);
        let result = match (&mut *self, kind) {
            (Caller::Client(client), Kind::Command) => client.propose(body).await,
            (Caller::Client(client), Kind::Read) => client.read(body).await,
            (Caller::Client(client), Kind::StaleRead) => {
                client.read_any(body, Freshness::Stale).await
            }
            (Caller::Handle(server), Kind::Command) => server.propose(body).await,
            (Caller::Handle(server), Kind::Read) => server.read(body).await,
            (Caller::Handle(server), Kind::StaleRead) => {
                server.read_local(body, Freshness::Stale).await
            }
        };
        match result {
            Ok(_) => true,
            Err(Error::Unavailable(_) | Error::Unknown(_)) => false,
            Err(error) => panic!("an overloaded cluster answers with {error}"),
        }
    }
}

/// The kind of call, its route, how its caller leaves, the cost and the caller's patience in
/// milliseconds, and the load as a multiple of the capacity.
const CROWDS: [(Kind, Route, Leaving, u64, u64, u32); 7] = {
    use {Kind::*, Leaving::*, Route::*};
    [
        (Command, OwnConnection, TimesOut, 20, 400, 3),
        (Command, SharedConnection, Cancels, 20, 600, 2),
        (Command, ThroughAFollower, TimesOut, 40, 200, 10),
        (Command, Handle, Cancels, 10, 400, 2),
        (Read, SharedConnection, TimesOut, 40, 200, 10),
        (Read, OwnConnection, Cancels, 20, 400, 2),
        (StaleRead, OwnConnection, TimesOut, 40, 200, 10),
    ]
};

/// Each caller goes on to its next call when the last one has ended, in whatever way.
async fn press(cluster: Cluster) -> Met {
    const WARM_UP: Duration = ELECTION_TIMEOUT.saturating_mul(6);
    const LENGTH: Duration = ELECTION_TIMEOUT.saturating_mul(10);
    let crowd = CROWDS[Handle::current().seed() as usize % CROWDS.len()];
    let (kind, route, leaving, cost_ms, patience_ms, multiple) = crowd;
    let [cost, patience] = [cost_ms, patience_ms].map(Duration::from_millis);
    let (client_timeout, cancel_after) = match leaving {
        Leaving::TimesOut => (patience, LONG),
        Leaving::Cancels => (LONG, patience),
    };
    cluster.start().await;
    let (term, answers) = (cluster.term(), Arc::new(AtomicU32::new(0)));
    let count = multiple * (patience_ms / cost_ms) as u32;
    for mut caller in route.callers(&cluster, count, client_timeout) {
        let answers = answers.clone();
        spawn(async move {
            loop {
                match timeout(cancel_after, caller.call(kind, cost)).await {
                    Ok(true) => drop(answers.fetch_add(1, Relaxed)),
                    // A handle refuses without a pause.
                    Ok(false) => small::sleep_ms(1..20).await,
                    Err(_) => {}
                }
            }
        });
        sleep(patience / count).await;
    }
    sleep(WARM_UP).await;
    answers.store(0, Relaxed);
    sleep(LENGTH).await;
    let useful = (answers.load(Relaxed) * cost).div_duration_f64(LENGTH);
    println!("{crowd:?}: {useful:.2} of the capacity is answered");
    assert!(useful >= 0.8, "only {useful:.2} is answered: {crowd:?}");
    assert_eq!(cluster.term(), term, "the leadership goes round");
    Met::new()
}

/// The calls wait behind long commands, and their callers leave meanwhile.
async fn leave_the_queue(cluster: Cluster) -> Met {
    const AHEAD: u32 = 10;
    const LONG_COMMAND: Duration = Duration::from_millis(90);
    const COST: Duration = Duration::from_millis(1);
    cluster.start().await;
    let routes = [
        Route::OwnConnection,
        Route::SharedConnection,
        Route::ThroughAFollower,
        Route::Handle,
    ];
    for route in routes {
        let mut callers = route.callers(&cluster, 2, LONG);
        for caller in &mut callers {
            assert!(caller.call(Kind::Command, Duration::ZERO).await);
        }
        // The leader then no longer expects its commands to be quick.
        sleep(2 * ELECTION_TIMEOUT).await;
        let spent = || [Kind::Command, Kind::Read].map(|kind| cluster.spent(1, kind));
        let [commands_before, reads_before] = spent();
        let ahead = Route::Handle.callers(&cluster, AHEAD, LONG).into_iter();
        let ahead = Vec::from_iter(ahead.map(|mut caller| {
            spawn(async move { caller.call(Kind::Command, LONG_COMMAND).await })
        }));
        sleep(LONG_COMMAND / 3).await;
        for (mut caller, kind) in callers.into_iter().zip([Kind::Read, Kind::Command]) {
            let call = timeout(LONG_COMMAND / 2, caller.call(kind, COST)).await;
            assert!(call.is_err(), "a {kind:?} has not waited");
            // A connection that closes would tell the server too.
            spawn(async move {
                sleep(LONG).await;
                drop(caller);
            });
        }
        for call in ahead {
            assert!(call.await.unwrap());
        }
        sleep(ELECTION_TIMEOUT).await;
        let expected = [commands_before + AHEAD * LONG_COMMAND, reads_before];
        assert_eq!(spent(), expected, "a caller has left: {route:?}");
    }
    Met::new()
}

#[test]
fn an_overloaded_state_machine_works_for_callers_that_still_wait() {
    small::campaign(CROWDS.len() as u64, &[], || run(press));
}

#[test]
fn a_call_whose_caller_has_left_never_runs() {
    small::campaign(1, &[], || run(leave_the_queue));
}

#[test]
fn seeded_bugs_are_detected() {
    let bug = LaterRule::AbandonedCallsAreDropped;
    small::detect(bug, 0, "a caller has left", || run(leave_the_queue));
    for (bug, seed) in [
        (LaterRule::OverloadedQueuesAreShort, 3),
        (LaterRule::LateCallsAreRefused, 2),
    ] {
        small::detect(bug, seed, "is answered", || run(press));
    }
}
